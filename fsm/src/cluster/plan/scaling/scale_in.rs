//! Removes brokers.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::guards::{self, leaving};
use super::leftovers::delete_leftover;
use super::members::plan_removal;
use super::replicas::plan_drain;
use super::writes::{empty_record, plan_replicas};
use crate::cluster::observation::Observation;
use crate::cluster::observation::members::members;
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::formation;
use crate::facts::{Broker, Claim, Membership, StatefulSet};
use crate::status::Reason;

/// How long a broker must be empty before it is removed. A topic that is being created may have replicas
/// on the broker that are not visible yet.
pub(crate) const EMPTY_FOR: Duration = Duration::from_secs(3);

/// Plans a scale-in. It is done when nothing is left of any surplus broker.
pub fn plan_in(observed: &Observation, now: DateTime<Utc>) -> Plan {
    let Some(set) = &observed.objects.stateful_set else {
        return Plan::Done;
    };
    if !observed.spec.capabilities.clustering || !observed.membership.formed {
        return plan_in_unformed(observed, set);
    }
    let Some(members) = members(observed) else {
        // The formation plan checks only the desired brokers, but a surplus broker may also claim to lead.
        let is_surplus =
            |broker: &Broker| broker.ordinal >= observed.spec.replicas && broker.pod.is_some();
        if observed.brokers.iter().any(is_surplus) {
            return Plan::wait_for_brokers(
                Reason::MembershipDiffers,
                "the brokers do not agree on a leader",
            );
        }
        return Plan::Done;
    };
    if let Some(plan) = delete_leftover(observed, Reason::ScalingIn) {
        return plan;
    }
    let Some(ordinal) = leaving(observed) else {
        return Plan::Done;
    };
    if !observed.membership.moves.is_empty() {
        return Plan::wait_for_brokers(Reason::ReplicasMoving, "replicas are moving");
    }
    if let Some(blocked) = guards::wait(observed) {
        return blocked;
    }
    let Some(partitions) = observed.known_partitions() else {
        return Plan::wait_for_brokers(
            Reason::PartitionsUnknown,
            "the placement of replicas is not known",
        );
    };
    let claim = observed.claim(ordinal);
    if !observed.holds_no_replica(ordinal) {
        return match claim.filter(|claim| claim.empty_since.is_some()) {
            Some(claim) => {
                let message = format!("broker {ordinal} holds replicas again");
                Plan::act(empty_record(claim, None), Reason::ScalingIn, message)
            }
            None => plan_drain(observed, partitions, &members, ordinal),
        };
    }
    let is_member = members.has(ordinal);
    if let Some(plan) = claim.and_then(|claim| plan_second_look(claim, ordinal, is_member, now)) {
        return plan;
    }
    if is_member {
        return plan_removal(observed, &members, ordinal);
    }
    if ordinal < set.replicas {
        return plan_replicas(set, ordinal, Reason::ScalingIn);
    }
    Plan::wait_for_brokers(
        Reason::ScalingIn,
        format!("broker {ordinal} has left and is stopping"),
    )
}

/// Brokers that have not formed a cluster just stop. Their volumes stay, because the contents are
/// unknown.
fn plan_in_unformed(observed: &Observation, set: &StatefulSet) -> Plan {
    if set.replicas <= observed.spec.replicas {
        return Plan::Done;
    }
    // Broker 0 is bootstrapped first, so if it knows no members, no broker does.
    let founder = observed
        .broker(formation::FOUNDER)
        .and_then(Broker::membership);
    let is_unformed = matches!(founder, Some(Membership::Unknown | Membership::Alone));
    if !observed.spec.capabilities.clustering || is_unformed {
        return plan_replicas(set, observed.spec.replicas, Reason::ScalingIn);
    }
    let message = "brokers must be removed, but their cluster membership is not known";
    Plan::wait_for_brokers(Reason::ScalingIn, message)
}

/// Records that a broker is empty, and waits for [`EMPTY_FOR`]. `None`: the wait is over.
fn plan_second_look(
    claim: &Claim,
    ordinal: u32,
    is_member: bool,
    now: DateTime<Utc>,
) -> Option<Plan> {
    if claim.deleting {
        return None;
    }
    // A time in the future is overwritten: a clock was set back, or a user edited the annotation.
    let empty_for = claim
        .empty_since
        .and_then(|since| now.signed_duration_since(since).to_std().ok());
    let Some(empty_for) = empty_for else {
        let message = format!("recording that broker {ordinal} is empty");
        let step = empty_record(claim, Some(now));
        return Some(Plan::act(step, Reason::ScalingIn, message));
    };
    // Topics are placed on members only.
    let remaining = EMPTY_FOR
        .checked_sub(empty_for)
        .filter(|remaining| is_member && !remaining.is_zero())?;
    let message = format!("broker {ordinal} is empty and is checked once more before it leaves");
    Some(Plan::wait(Reason::ScalingIn, message, Some(remaining)))
}
