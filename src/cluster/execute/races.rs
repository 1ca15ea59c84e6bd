//! Reads objects from the API server before a step that a stale cache must not cause.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::cluster::{Object, Step, quantity};
use serde_json::Value;

use crate::api::TlsSpec;
use crate::cluster::observe::ClusterView;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::ReadCache;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::names;
use crate::shared::certificate::read_certificate;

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
            "{size} was already requested for volume claim {claim}"
        )));
    }
    Ok(())
}

/// Closes the race with a Secret that was deleted or damaged: the running proxy has the last valid
/// certificate, and a new pod would have none.
pub(super) async fn ensure_proxy_can_start(
    executor: &Executor,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let set = view.live.get(&Object::StatefulSet).unwrap_or(&Value::Null);
    let tls = set["spec"]["template"]["metadata"]["annotations"][names::TLS_PROXY].as_str();
    let tls = tls
        .and_then(|tls| serde_json::from_str::<TlsSpec>(tls).ok())
        .unwrap_or_default();
    let (Some(secret), Some((_, broker))) = (&tls.cert_secret_name, view.members.first()) else {
        return Ok(());
    };
    if !step.is_disruptive() || view.operations.stopped || !view.observation.is_available(0) {
        return Ok(());
    }
    let reader = Reader {
        client: executor.client.clone(),
        cache: ReadCache::default(),
        plan_only: false,
    };
    let problem = match read_certificate(
        &reader,
        &broker.namespace,
        secret,
        tls.client_ca_secret_name.as_deref(),
    )
    .await
    {
        Ok(certificate) => certificate.problem(&broker.host, view.observation.seen_at),
        Err(error) => Some(error.message()),
    };
    problem.map_or(Ok(()), |why| {
        Err(StepError::Held(format!(
            "a new pod would have no valid certificate: {why}; correct Secret {secret}"
        )))
    })
}
