//! The guards on every membership change and every new replica move. A change that has already begun
//! finishes without them.

use crate::cluster::observation::members::{members, voters};
use crate::cluster::observation::{ELSEWHERE, Observation, Partitions};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::context::PlanContext;
use crate::cluster::plan::formation;
use crate::cluster::plan::rollout::Restart;
use crate::cluster::retry;
use crate::reconcile::{Group, Guard, refusals};
use crate::status::Reason;

pub const GUARD_TABLE: &[Guard<Observation>] = &[
    Guard {
        reason: Reason::MembershipDiffers,
        refuses: not_one_cluster,
    },
    Guard {
        reason: Reason::AnotherBrokerDown,
        refuses: voter_not_available,
    },
    Guard {
        reason: Reason::RevisionOutdated,
        refuses: upgrading,
    },
    Guard {
        reason: Reason::PartitionsUnknown,
        refuses: partitions_unknown,
    },
    Guard {
        reason: Reason::ReplicaOutOfSync,
        refuses: replicas_out_of_sync,
    },
];

/// Returns a plan that waits if any guard refuses.
pub(super) fn wait(observed: &Observation) -> Option<Plan> {
    let on = refusals(Group::Scaling, GUARD_TABLE, observed);
    (!on.is_empty()).then_some(Plan::Wait {
        on,
        requeue_after: Some(retry::BROKERS),
    })
}

/// The broker that is removed next: the highest surplus ordinal that still has a pod, a membership, a
/// replica or a place in the StatefulSet.
pub(crate) fn leaving(observed: &Observation) -> Option<u32> {
    let last_of_set = observed.objects.replicas().and_then(|it| it.checked_sub(1));
    let members = members(observed)
        .into_iter()
        .flat_map(|members| members.voters.iter().chain(members.learners));
    let pods = observed
        .brokers
        .iter()
        .filter(|broker| broker.pod.is_some())
        .map(|broker| broker.ordinal);
    let partitions = observed.known_partitions().unwrap_or_default();
    let replicas = partitions.iter().flat_map(|partition| &partition.replicas);
    let replicas = replicas.copied().filter(|ordinal| *ordinal != ELSEWHERE);
    let left = last_of_set
        .into_iter()
        .chain(members.copied())
        .chain(pods)
        .chain(replicas);
    left.filter(|ordinal| *ordinal >= observed.spec.replicas)
        .max()
}

fn not_one_cluster(observed: &Observation) -> Option<String> {
    formation::plan(observed).cause().map(|cause| cause.message)
}

/// Prevents a race with a failing broker: a membership change needs a majority both before and after.
///
/// Example: of voters 0 to 4, broker 4 is being removed, and 0 and 1 are down. Three of five are a
/// majority, but two of four are not, so the cluster would stop. If broker 4 itself is down, removing it
/// does no harm.
fn voter_not_available(observed: &Observation) -> Option<String> {
    let leaving = leaving(observed);
    let voters = voters(observed)?.iter().copied();
    observed.not_available(voters.filter(|it| Some(*it) != leaving))
}

/// An available broker is removed after the upgrade. An unavailable one is removed first, because the
/// upgrade may wait for its replicas.
fn upgrading(observed: &Observation) -> Option<String> {
    let leaving = leaving(observed)?;
    let next = Restart::next(&PlanContext::new(observed))?.broker.ordinal;
    observed
        .is_available(leaving)
        .then(|| format!("broker {next} moves to the desired revision first"))
}

fn partitions_unknown(observed: &Observation) -> Option<String> {
    match &observed.membership.partitions {
        Partitions::Unknown { why } | Partitions::AccessDenied { why } => {
            Some(format!("the state of the partitions is not known: {why}"))
        }
        // The broker to remove may hold data that it does not report. Adding a broker is safe.
        Partitions::Unreplicated if leaving(observed).is_some() => {
            Some("the brokers do not report where their partitions are".to_owned())
        }
        Partitions::Unreplicated | Partitions::Known(_) => None,
    }
}

/// Ignores the replicas of the broker that is being removed, because they are dropped anyway.
fn replicas_out_of_sync(observed: &Observation) -> Option<String> {
    let behind = observed
        .membership
        .partitions
        .out_of_sync(leaving(observed))?;
    Some(behind.message)
}
