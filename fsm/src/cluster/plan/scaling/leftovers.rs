//! Handles the volumes that removed brokers left behind.
//!
//! A new broker would start on such a volume. Its records and its view of the members are out of
//! date, or belong to another cluster.

use std::ops::Range;

use super::writes::empty_record;
use crate::cluster::observation::members::members;
use crate::cluster::observation::{Observation, ReclaimPolicy};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::objects::ADOPT_OR_DELETE;
use crate::cluster::step::Step;
use crate::facts::{Broker, Claim};
use crate::status::Reason;

/// Handles leftover volumes before the brokers with these ordinals start.
pub(crate) fn plan_leftovers(observed: &Observation, ordinals: Range<u32>) -> Option<Plan> {
    let has_pod = |ordinal: &u32| observed.pod(*ordinal).is_some();
    if let Some(stopping) = ordinals.clone().find(has_pod) {
        return Some(Plan::wait_for_brokers(
            Reason::ScalingOut,
            format!("broker {stopping} is still stopping"),
        ));
    }
    if let Some(plan) = delete_leftover(observed, Reason::ScalingOut) {
        return Some(plan);
    }
    let claims: Vec<(u32, &Claim)> = ordinals
        .filter_map(|ordinal| Some((ordinal, observed.claim(ordinal)?)))
        .collect();
    if let Some((_, claim)) = claims.iter().find(|(_, claim)| claim.deleting) {
        let message = format!("volume claim {} is still being deleted", claim.name);
        return Some(Plan::wait_for_brokers(Reason::WaitingForDeletion, message));
    }
    let is_leftover = |(ordinal, claim): &(u32, &Claim)| is_leftover(observed, *ordinal, claim);
    let leftovers: Vec<&Claim> = claims
        .into_iter()
        .filter(is_leftover)
        .map(|(_, claim)| claim)
        .collect();
    plan_adoption(observed, &leftovers)
}

/// A member's volume is not a leftover even if its pod is gone, because it holds the member's latest data.
fn is_leftover(observed: &Observation, ordinal: u32, claim: &Claim) -> bool {
    !claim.ours || (claim.empty_since.is_some() && !belongs(observed, ordinal))
}

fn plan_adoption(observed: &Observation, leftovers: &[&Claim]) -> Option<Plan> {
    let names = Claim::names(leftovers.iter().copied())?;
    if !observed.spec.adopt_volumes {
        let message = format!(
            "volume claims {names} belong to removed brokers, or are not marked as this cluster's; {ADOPT_OR_DELETE}"
        );
        return Some(Plan::needs_user_action(Reason::StaleVolume, message));
    }
    let steps = leftovers.iter().map(|claim| adopt(claim)).collect();
    let message = format!("volume claims {names} are adopted");
    Some(Plan::act_all(steps, Reason::ScalingOut, message))
}

fn adopt(claim: &Claim) -> Step {
    if claim.ours {
        return empty_record(claim, None);
    }
    claim.adopt()
}

/// Whether the broker is a member, or is missing although the operator did not remove it.
pub(crate) fn belongs(observed: &Observation, ordinal: u32) -> bool {
    if let Some(members) = members(observed) {
        return members.has(ordinal);
    }
    // Too many brokers are missing to elect a leader. Any broker's report is then enough, because
    // starting a pod does not change the membership.
    let reported = observed
        .brokers
        .iter()
        .filter_map(Broker::membership)
        .any(|membership| membership.has(ordinal));
    let claim = observed.claim(ordinal);
    let was_running = claim.is_some_and(|claim| claim.empty_since.is_none());
    let all_are_stopped = observed.objects.replicas() == Some(0);
    reported
        || (ordinal < observed.spec.replicas
            && (was_running || (all_are_stopped && claim.is_none())))
}

/// Deletes the volume of a removed broker, if the policy requires it. The volume must carry this
/// cluster's uid, and be both recorded and observed as empty.
pub(crate) fn delete_leftover(observed: &Observation, reason: Reason) -> Option<Plan> {
    if observed.spec.scale_in != ReclaimPolicy::Delete {
        return None;
    }
    let members = members(observed)?;
    let set = observed.objects.stateful_set.as_ref()?;
    let has_left = |broker: &&Broker| {
        broker.ordinal >= set.replicas && broker.pod.is_none() && !members.has(broker.ordinal)
    };
    let is_empty = |broker: &Broker, claim: &Claim| {
        claim.ours
            && !claim.deleting
            && claim.empty_since.is_some()
            && observed.holds_no_replica(broker.ordinal)
    };
    let mut left = observed.brokers.iter().filter(has_left);
    let claim = left.find_map(|broker| {
        broker
            .claim
            .as_ref()
            .filter(|claim| is_empty(broker, claim))
    })?;
    let message = "deleting the volume of a removed broker";
    Some(Plan::act(claim.delete(), reason, message))
}
