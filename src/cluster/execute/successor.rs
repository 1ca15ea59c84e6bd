//! Checks that the only broker can start again, just before it stops.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::core::Status;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::cluster::{Object, Step};

use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, TlsSpec};
use crate::cluster::view::ClusterView;
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::read_cache::ReadCache;
use crate::k8s::write::error::StepError;
use crate::k8s::write::executor::Executor;
use crate::k8s::{dry_run, object, stateful_set};
use crate::names;
use crate::shared::certificate::read_certificate;
use crate::shared::pod_check;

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
    // With an expired certificate, the broker still serves the clients that are connected.
    let has_clients = seen.is_available(0) || !view.operations.tls.expired_pods.is_empty();
    let is_planned = step.is_disruptive() && comes_back && has_clients;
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
        Ok(certificate) => certificate
            .public()
            .problem_alone(&broker.host, view.observation.seen_at)?,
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
