//! Volume claims that were deleted while their broker runs.
//!
//! Kubernetes keeps such a claim while a pod uses it, and deletes it with all records when that pod
//! stops. So no step runs for which [`would_lose_records`] holds.

use super::observation::{Observation, ReclaimPolicy};
use super::step::Step;
use crate::facts::{Broker, Claim};
use crate::reconcile::Group;
use crate::status::{Cause, Reason};

/// Whether the step would stop a broker whose claim is deleted.
pub(crate) fn would_lose_records(step: &Step, observed: &Observation) -> bool {
    at_risk(observed).any(|(broker, _)| step.stops(broker.ordinal))
}

/// Reports the claims whose records will be lost when their broker stops.
pub(crate) fn records_at_risk(observed: &Observation) -> Option<Cause> {
    let claims: Vec<String> = at_risk(observed)
        .map(|(_, claim)| with_volume(claim))
        .collect();
    if claims.is_empty() || !Group::DeletedClaims.is_on(Reason::VolumeClaimDeleted) {
        return None;
    }
    let message = format!(
        "volume claim deleted while its broker runs; all its records are lost when the broker stops: {}; set the reclaim policy of the PersistentVolume to Retain first",
        claims.join(", ")
    );
    Some(Cause::new(Reason::VolumeClaimDeleted, message))
}

fn with_volume(claim: &Claim) -> String {
    format!(
        "{} (PersistentVolume {})",
        claim.name,
        claim.volume.as_deref().unwrap_or("unknown")
    )
}

/// The claim of a running broker, if Kubernetes deletes it when the broker stops.
pub fn claim_deleted_with_pod(broker: &Broker) -> Option<&Claim> {
    let claim = broker.claim.as_ref()?;
    (broker.has_live_pod() && claim.deleting && claim.bound).then_some(claim)
}

/// Brokers that would lose their records by stopping, although the user did not request that.
fn at_risk(observed: &Observation) -> impl Iterator<Item = (&Broker, &Claim)> {
    let deleted_with_cluster = observed
        .deletion
        .is_some_and(|deletion| deletion.reclaim == ReclaimPolicy::Delete);
    let brokers = observed
        .brokers
        .iter()
        .filter(move |_| !deleted_with_cluster);
    let claims = brokers.filter_map(|broker| Some((broker, claim_deleted_with_pod(broker)?)));
    claims.filter(move |(broker, claim)| !was_drained(observed, broker, claim))
}

/// A broker that is being removed was drained first, so its records are on other brokers.
const fn was_drained(observed: &Observation, broker: &Broker, claim: &Claim) -> bool {
    broker.ordinal >= observed.spec.replicas && claim.empty_since.is_some()
}
