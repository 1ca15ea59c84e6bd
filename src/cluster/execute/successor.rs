//! Observes the next pod of the only broker just before that stops, for the guard in `rivven_fsm`.

use k8s_openapi::api::apps::v1::StatefulSet;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::cluster::successor::NextPod;
use rivven_fsm::cluster::{Object, Step};

use crate::annotations::Annotations;
use crate::api::{RivvenCluster, TlsSpec};
use crate::cluster::rejections;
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

pub(super) async fn ensure_successor_can_start(
    executor: &Executor,
    cluster: &RivvenCluster,
    view: &ClusterView,
    step: &Step,
) -> Result<(), StepError> {
    let (observed, set) = (&view.observation, view.live.get(&Object::StatefulSet));
    let Some(set) = set.filter(|_| NextPod::is_needed(observed, step)) else {
        return Ok(());
    };
    let set: Box<StatefulSet> = object::typed(set);
    let reader = Reader {
        client: executor.client.clone(),
        cache: ReadCache::default(),
        plan_only: false,
    };
    let mut successor = NextPod {
        certificate_problem: certificate_problem(&reader, view, &set).await,
        ..NextPod::default()
    };
    if !pod_check::is_skipped(cluster) {
        successor.dry_run = admission(&reader, ObjectKey::of(cluster), &set).await;
    }
    let Some(why) = successor.refusal() else {
        return Ok(());
    };
    if let Some(pod) = observed.pod(0) {
        rejections::record_eviction(&executor.memory, &pod.uid, why.clone());
    }
    Err(StepError::Held(why))
}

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
            .problem_alone(&broker.host, view.observation.meta.now)?,
        Err(error) => error.message(),
    };
    Some(format!("{why}; correct Secret {secret}"))
}

async fn admission(reader: &Reader, cluster: ObjectKey<'_>, set: &StatefulSet) -> DryRun {
    let Some(template) = stateful_set::template(set) else {
        return DryRun::Passed;
    };
    let pod = dry_run::first_pod_of(set, template.clone());
    let running = names::pod(cluster.name, 0);
    dry_run::admit(reader, cluster.namespace, &pod, Some(&running)).await
}
