//! Handles the volumes that removed brokers left behind.
//!
//! A new broker would start on such a volume. Its records and its view of the members are out of
//! date, or belong to another cluster.

use std::ops::Range;

use super::writes::empty_record;
use crate::cluster::facts::members::members;
use crate::cluster::facts::{Broker, Claim, Observation, ReclaimPolicy};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::objects::ADOPT_OR_DELETE;
use crate::cluster::step::Step;
use crate::reason::Reason;

/// Handles leftover volumes before the brokers with these ordinals start.
pub fn plan_leftovers(observed: &Observation, ordinals: Range<u32>) -> Option<Plan> {
    let has_pod = |ordinal: &u32| {
        observed
            .broker(*ordinal)
            .is_some_and(|broker| broker.pod.is_some())
    };
    if let Some(stopping) = ordinals.clone().find(has_pod) {
        return Some(Plan::wait_for_brokers(
            Reason::ScalingOut,
            format!("broker {stopping} is still stopping"),
        ));
    }
    if let Some(step) = delete_leftover(observed) {
        return Some(Plan::act(
            step,
            Reason::ScalingOut,
            "deleting the volume of a removed broker",
        ));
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
    (!leftovers.is_empty()).then(|| plan_adoption(observed, &leftovers))
}

/// A member's volume is not a leftover even if its pod is gone, because it holds the member's latest data.
fn is_leftover(observed: &Observation, ordinal: u32, claim: &Claim) -> bool {
    !claim.ours || (claim.empty_since.is_some() && !belongs(observed, ordinal))
}

fn plan_adoption(observed: &Observation, leftovers: &[&Claim]) -> Plan {
    let names: Vec<&str> = leftovers.iter().map(|claim| claim.name.as_str()).collect();
    let names = names.join(", ");
    if !observed.adopt_volumes {
        let message = format!(
            "volume claims {names} belong to removed brokers, or are not marked as this cluster's; {ADOPT_OR_DELETE}"
        );
        return Plan::needs_person(Reason::StaleVolume, message);
    }
    let steps = leftovers.iter().map(|claim| adopt(claim)).collect();
    Plan::act_all(
        steps,
        Reason::ScalingOut,
        format!("volume claims {names} are adopted"),
    )
}

fn adopt(claim: &Claim) -> Step {
    if claim.ours {
        return empty_record(claim, None);
    }
    Step::AdoptVolume {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
    }
}

/// Whether the broker is a member, or is missing although the operator did not remove it.
pub fn belongs(observed: &Observation, ordinal: u32) -> bool {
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
    let all_are_stopped = observed
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas == 0);
    reported
        || (ordinal < observed.replicas && (was_running || (all_are_stopped && claim.is_none())))
}

/// Deletes the volume of a removed broker, if the policy requires it. The volume must carry this
/// cluster's uid, and be both recorded and observed as empty.
pub fn delete_leftover(observed: &Observation) -> Option<Step> {
    if observed.scale_in != ReclaimPolicy::Delete {
        return None;
    }
    let members = members(observed)?;
    let set = observed.stateful_set.as_ref()?;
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
    Some(Step::DeleteVolume {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
    })
}
