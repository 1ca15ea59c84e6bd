//! Adds brokers.

use super::guards;
use super::leftovers::{belongs, plan_leftovers};
use super::members::plan_promotion;
use super::replicas::{plan_rebalancing, plan_recorded_moves};
use super::writes::{empty_record, plan_replicas};
use crate::cluster::observation::Observation;
use crate::cluster::observation::members::{Members, members};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::objects::ADOPT_OR_DELETE;
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim, Membership, StatefulSet};
use crate::status::Reason;

/// Plans a scale-out, and also finishes the moves of a scale-in. It is done when all desired brokers are
/// members and hold their share of the replicas.
pub fn plan_out(observed: &Observation) -> Plan {
    let Some(set) = &observed.objects.stateful_set else {
        return Plan::Done;
    };
    if let Some(replicas) = replicas_to_restore(observed, set) {
        return start_brokers(observed, set, replicas);
    }
    if !observed.spec.capabilities.clustering || !observed.membership.formed {
        return if set.replicas < observed.spec.replicas {
            start_brokers(observed, set, observed.spec.replicas)
        } else {
            Plan::Done
        };
    }
    // Without a leader, the formation plan reports the problem.
    let Some(members) = members(observed) else {
        return Plan::Done;
    };
    if let Some(claim) = wrongly_recorded_as_empty(observed, &members) {
        let message = format!("{} stays and will receive replicas again", claim.name);
        return Plan::act(empty_record(claim, None), Reason::ScalingOut, message);
    }
    if !observed.membership.moves.is_empty() {
        return plan_recorded_moves(observed, &members);
    }
    // Only the last pod of a StatefulSet can stop, so a broker that has just left does before others start.
    let has_just_left = set.replicas.checked_sub(1).is_some_and(|last| {
        !members.has(last)
            && observed
                .claim(last)
                .is_some_and(|it| it.empty_since.is_some())
    });
    if set.replicas < observed.spec.replicas && !has_just_left {
        return plan_leftovers(observed, set.replicas..observed.spec.replicas)
            .or_else(|| guards::wait(observed))
            .unwrap_or_else(|| plan_replicas(set, observed.spec.replicas, Reason::ScalingOut));
    }
    match (0..observed.spec.replicas).find(|ordinal| !members.voters.contains(ordinal)) {
        Some(ordinal) => plan_joining(observed, set, &members, ordinal),
        None if observed.spec.rebalance => plan_rebalancing(observed),
        None => Plan::Done,
    }
}

fn start_brokers(observed: &Observation, set: &StatefulSet, replicas: u32) -> Plan {
    plan_leftovers(observed, set.replicas..replicas)
        .unwrap_or_else(|| plan_replicas(set, replicas, Reason::ScalingOut))
}

/// The replica count that the StatefulSet needs, if a user scaled it below the brokers that belong to
/// the cluster.
fn replicas_to_restore(observed: &Observation, set: &StatefulSet) -> Option<u32> {
    let can_start = |broker: &Broker| match &broker.claim {
        None => broker.ordinal < observed.spec.replicas,
        Some(claim) => claim.ours && !claim.deleting,
    };
    // A learner must be promoted before it can be removed, and for that it has to run.
    let is_learner =
        |ordinal: u32| members(observed).is_some_and(|members| members.learners.contains(&ordinal));
    let missing = observed
        .brokers
        .iter()
        .filter(|broker| broker.ordinal >= set.replicas);
    let restorable = missing.filter(|broker| can_start(broker) || is_learner(broker.ordinal));
    let belonging = restorable.filter(|broker| belongs(observed, broker.ordinal));
    belonging.map(|broker| broker.ordinal + 1).max()
}

/// Finds a claim that is recorded as empty although its broker stays a voter. That happens when the spec
/// changes during a scale-in.
fn wrongly_recorded_as_empty<'a>(
    observed: &'a Observation,
    members: &Members<'_>,
) -> Option<&'a Claim> {
    let voters = members.voters.range(..observed.spec.replicas);
    let mut claims = voters.filter_map(|it| observed.claim(*it));
    claims.find(|claim| claim.empty_since.is_some())
}

/// Adds one broker to the cluster: as a learner until it has caught up, then as a voter.
///
/// No request is sent twice, even if its reply is lost or late: the leader reports the learner as soon
/// as the request takes effect, and the learner reports itself once it has caught up.
fn plan_joining(
    observed: &Observation,
    set: &StatefulSet,
    members: &Members<'_>,
    ordinal: u32,
) -> Plan {
    let Some(membership) = observed.broker(ordinal).and_then(Broker::membership) else {
        let message = format!("broker {ordinal} is joining and has not answered yet");
        return Plan::wait_for_brokers(Reason::ScalingOut, message);
    };
    if members.learners.contains(&ordinal) {
        return plan_promotion(observed, members, ordinal, Reason::ScalingOut);
    }
    let recorded_as_empty = observed
        .claim(ordinal)
        .filter(|claim| claim.empty_since.is_some());
    let has_left =
        matches!(membership, Membership::Of { .. }) && observed.holds_no_replica(ordinal);
    if has_left && !observed.spec.adopt_volumes {
        return plan_return(observed, set, ordinal, recorded_as_empty.is_some());
    }
    if let Some(claim) = recorded_as_empty {
        let message = format!("{} will receive replicas", claim.name);
        return Plan::act(empty_record(claim, None), Reason::ScalingOut, message);
    }
    let message = format!(
        "broker {ordinal} answers and is joining the cluster of {}",
        members.voters.len()
    );
    guards::wait(observed)
        .unwrap_or_else(|| Plan::act(Step::AddLearner { ordinal }, Reason::ScalingOut, message))
}

/// Handles a removed broker that is desired again and still has its old membership. If it was only just
/// removed, it stops as planned, and then starts with a new volume.
fn plan_return(
    observed: &Observation,
    set: &StatefulSet,
    ordinal: u32,
    left_a_moment_ago: bool,
) -> Plan {
    if left_a_moment_ago && ordinal + 1 == set.replicas {
        return guards::wait(observed)
            .unwrap_or_else(|| plan_replicas(set, ordinal, Reason::ScalingOut));
    }
    let message = format!("broker {ordinal} has the volume of a removed broker; {ADOPT_OR_DELETE}");
    Plan::needs_user_action(Reason::StaleVolume, message)
}
