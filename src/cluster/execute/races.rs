//! Reads objects from the API server before a step that a stale cache must not cause.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::core::Status;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::cluster::{Object, Step, quantity};

use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, TlsSpec};
use crate::cluster::view::ClusterView;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::ReadCache;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::{dry_run, object, pod, stateful_set};
use crate::names;
use crate::shared::certificate::read_certificate;
use crate::shared::pod_check;

/// Closes two races with a stale cache of volume claims. To stop the broker would release a deleted
/// claim and lose its records, and a volume that has grown needs no stop.
pub(super) async fn ensure_claims_are_current(
    executor: &Executor,
    cluster: ObjectKey<'_>,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let brokers = view.observation.brokers.iter();
    let stopped = brokers.filter(|broker| broker.pod.is_some() && step.stops(broker.ordinal));
    let api = executor.api::<PersistentVolumeClaim>(cluster.namespace);
    for claim in stopped
        .filter_map(|broker| broker.claim.as_ref())
        .filter(|claim| !claim.deleting)
    {
        let live = api.get_opt(&claim.name).await?;
        let live = live.map(|it| pod::claim(&it, cluster.uid));
        if live.is_some_and(|it| it.deleting || it.capacity != claim.capacity) {
            return Err(StepError::conflict(format!(
                "volume claim {} was deleted or expanded",
                claim.name
            )));
        }
    }
    Ok(())
}

/// Closes the races between the caches of the StatefulSet and its pods. Either can be stale alone, and the
/// write of the status checks neither.
pub(super) async fn ensure_workload_is_current(
    executor: &Executor,
    cluster: ObjectKey<'_>,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    match step {
        Step::RestartPod { .. } | Step::ResizePod { .. } => {
            ensure_template_is_current(executor, cluster, view).await?;
        }
        // These are written with the StatefulSet's `resourceVersion`.
        Step::HaltRollout { .. } => {}
        Step::Apply(Object::StatefulSet) if !view.operations.same_template => {}
        _ => return Ok(()),
    }
    ensure_no_pod_has_recovered(executor, cluster, view).await
}

/// A stale pod looks stuck, which would roll back a healthy broker or remove its sidecars.
async fn ensure_no_pod_has_recovered(
    executor: &Executor,
    cluster: ObjectKey<'_>,
    view: &ClusterView,
) -> Result<(), StepError> {
    let api = executor.api::<Pod>(cluster.namespace);
    let brokers = view.observation.brokers.iter();
    for broker in brokers.filter(|it| it.pod.as_ref().is_some_and(|pod| !pod.ready)) {
        let name = names::pod(cluster.name, broker.ordinal);
        let live = api.get_opt(&name).await?;
        if live.is_some_and(|it| pod::facts(&it).ready) {
            return Err(StepError::conflict(format!("pod {name} has become ready")));
        }
    }
    Ok(())
}

/// Beside a stale StatefulSet, a current pod looks outdated, and its broker would restart for nothing.
async fn ensure_template_is_current(
    executor: &Executor,
    cluster: ObjectKey<'_>,
    view: &ClusterView,
) -> Result<(), StepError> {
    // Not the `resourceVersion`, which changes with the status whenever a pod does.
    let state = |set: ObjectMeta| (set.load(annotations::HALTED), set.uid, set.generation);
    let seen = view.live.get(&Object::StatefulSet).map(object::metadata);
    let name = names::stateful_set(cluster.name);
    let api = executor.api::<StatefulSet>(cluster.namespace);
    let live = api.get_metadata_opt(&name).await?.map(|it| it.metadata);
    if seen.map(state) != live.map(state) {
        return Err(StepError::conflict(format!(
            "StatefulSet {name} has changed"
        )));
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
    let asked = live.and_then(|live| live.annotations().load(annotations::ASKED));
    if asked == Some(bytes) {
        let size = quantity(bytes);
        return Err(StepError::conflict(format!(
            "{size} was already requested for volume claim {claim}"
        )));
    }
    Ok(())
}

/// Closes the race with what has changed since the spec was checked, which a maintenance window can
/// make a week: an available broker stops only if its next pod can start.
pub(super) async fn ensure_successor_can_start(
    executor: &Executor,
    cluster: &RivvenCluster,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let (seen, set) = (&view.observation, view.live.get(&Object::StatefulSet));
    let comes_back = !view.operations.stopped && seen.deletion.is_none();
    let is_planned = step.is_disruptive() && comes_back && seen.is_available(0);
    let Some(set) = set.filter(|_| is_planned && seen.replicas == 1) else {
        return Ok(());
    };
    let set: Box<StatefulSet> = object::typed(set);
    let reader = Reader {
        client: executor.client.clone(),
        cache: ReadCache::default(),
        plan_only: false,
    };
    let mut problem = certificate_problem(&reader, view, &set).await;
    if problem.is_none() && !pod_check::is_skipped(cluster) {
        problem = admission_problem(&reader, ObjectKey::of(cluster), &set).await;
    }
    match (problem, step) {
        (None, _) => Ok(()),
        (Some(why), Step::RestartPod { .. }) => Err(StepError::Held(why)),
        // Only a held eviction has a place in the status, so other steps fail.
        (Some(why), _) => {
            let refusal = Status::failure(&why, "Forbidden").with_code(403);
            Err(kube::Error::Api(refusal.boxed()).into())
        }
    }
}

/// The running proxy has the last valid certificate, and a new pod has only that of the Secret.
async fn certificate_problem(
    reader: &Reader,
    view: &ClusterView,
    set: &StatefulSet,
) -> Option<String> {
    let tls = stateful_set::pod_annotations(set).load(TlsSpec::OF_PROXY)?;
    let (secret, (_, broker)) = (tls.cert_secret_name.as_ref()?, view.members.first()?);
    let clients = tls.client_ca_secret_name.as_deref();
    let why = match read_certificate(reader, &broker.namespace, secret, clients).await {
        Ok(certificate) => certificate.problem(&broker.host, view.observation.seen_at)?,
        Err(error) => error.message(),
    };
    Some(format!(
        "a new pod would have no valid certificate: {why}; correct Secret {secret}"
    ))
}

async fn admission_problem(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    set: &StatefulSet,
) -> Option<String> {
    let pod = dry_run::first_pod_of(set, stateful_set::template(set)?.clone());
    let running = names::pod(cluster.name, 0);
    match dry_run::admit(reader, cluster.namespace, &pod, Some(&running)).await {
        DryRun::Refused(why) | DryRun::Failed(why) => Some(format!(
            "Kubernetes would not create its next pod: {why}; to continue anyway, annotate the cluster with {}=true",
            annotations::SKIP_POD_CHECK
        )),
        _ => None,
    }
}
