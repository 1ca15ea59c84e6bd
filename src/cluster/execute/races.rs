//! Reads volume claims from the API server before a step that a stale cache must not cause.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::cluster::{Step, quantity};

use crate::cluster::observe::ClusterView;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::names;

/// Closes the race between the deletion of a volume claim and a stale cache: stopping the broker
/// would release the claim and lose its records.
pub(super) async fn ensure_claims_not_deleted(
    executor: &Executor,
    namespace: &str,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let brokers = view.observation.brokers.iter();
    let stopped = brokers.filter(|broker| broker.pod.is_some() && step.stops(broker.ordinal));
    let api = executor.api::<PersistentVolumeClaim>(namespace);
    for claim in stopped
        .filter_map(|broker| broker.claim.as_ref())
        .filter(|claim| !claim.deleting)
    {
        let live = api.get_metadata_opt(&claim.name).await?;
        if live.is_some_and(|live| live.metadata.deletion_timestamp.is_some()) {
            return Err(StepError::conflict(format!(
                "volume claim {} was deleted",
                claim.name
            )));
        }
    }
    Ok(())
}

/// Closes the race between a resize request and a stale cache: the request would be repeated with a
/// later timestamp.
pub(super) async fn ensure_size_not_requested(
    executor: &Executor,
    namespace: &str,
    view: &ClusterView,
    claim: &str,
    bytes: u64,
) -> Result<(), StepError> {
    let mut seen = view.observation.claims();
    if seen.any(|seen| seen.name == claim && seen.asked == Some(bytes)) {
        // The repeat is deliberate: a user changed the request, or it was rejected.
        return Ok(());
    }
    let api = executor.api::<PersistentVolumeClaim>(namespace);
    let live = api.get_metadata_opt(claim).await?;
    let asked = live.and_then(|live| live.annotations().get(names::ASKED).cloned());
    if asked == Some(bytes.to_string()) {
        let size = quantity(bytes);
        return Err(StepError::conflict(format!(
            "{size} was asked for of volume claim {claim} already"
        )));
    }
    Ok(())
}
