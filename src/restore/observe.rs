//! Observes a restore into a running cluster: its Job and the results of its pods.

use std::collections::BTreeSet;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube::ResourceExt;
use rivven_fsm::backup::Missed;
use rivven_fsm::cluster::Presence;
use rivven_fsm::cluster::Summary;
use rivven_fsm::restore::{self as fsm, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::render;
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::RivvenRestore;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_attempt;
use crate::k8s::jobs::{
    Attempt, add_to_source, compare_correctable, is_complete, outcome, pods_of_jobs, read_progress,
};
use crate::k8s::key::identity;
use crate::k8s::ownership::uid_of;
use crate::k8s::status::CommonStatus;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;
use crate::shared::access::logins::Client;
use crate::shared::archive::{archive_prerequisites, archive_unsupported};
use crate::shared::archive_job::{confirmed_damage, record_spec, set_confirmed_damage};
use crate::shared::last_backup::sanitized;
use crate::shared::{cluster_client, summary};

/// The observed state of a restore, and the Job that its steps write.
pub struct RestoreView {
    /// The input of the decision.
    pub observation: fsm::Observation,
    /// The progress of a running restore, in percent.
    pub progress: Option<u8>,
    /// The desired Job.
    pub desired: Option<Value>,
}

/// The termination message that `rivven-backup restore --result` writes.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunResult {
    written: u64,
    there: u64,
    headers_lost: u64,
    missed: Option<Missed>,
}

/// The content of the annotation `rivven.io/last-restore`.
#[derive(Serialize, Deserialize)]
pub(super) struct LastRestore {
    #[serde(flatten)]
    pub(super) outcome: Outcome,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) missed: Option<Missed>,
}

impl LastRestore {
    pub(super) const ANNOTATION: Annotation<Json<Self>> = annotations::LAST_RESTORE.holding();
}

/// Returns the view of a restore, and the records that its last outcome lacks.
pub(crate) async fn observe_restore(
    observer: &Observer,
    restore: &RivvenRestore,
    now: DateTime<Utc>,
) -> Result<(RestoreView, Option<Missed>), ObserveError> {
    let ([namespace, name, uid], spec) = (identity(&restore.metadata), &restore.spec);
    let noted = restore.annotations().load(LastRestore::ANNOTATION);
    let (noted, missed) = noted.map(|last| (last.outcome, last.missed)).unzip();
    let mut observation = fsm::Observation {
        recorded: restore.phase(),
        deletion: restore.metadata.deletion_timestamp.is_some(),
        requested: fsm::RequestedSpec {
            what: render::fingerprint(spec),
            problems: spec.problems(name),
            unsupported: [
                archive_unsupported(
                    &observer.caches,
                    &observer.settings,
                    namespace,
                    &spec.cluster_ref.name,
                    &spec.scheduling,
                ),
                observer.settings.refused_of_template(
                    spec.pod_template.as_ref(),
                    namespace,
                    spec.service_account_name.as_deref(),
                ),
            ]
            .concat(),
        },
        cluster: summary::resolve_cluster_despite(
            &observer.caches,
            namespace,
            &spec.cluster_ref,
            Summary::needs_restores,
        ),
        prerequisites: Vec::new(),
        job: None,
        noted,
        unnoted: None,
        failed: None,
        running: None,
    };
    if observation.deletion || observation.done().is_some() {
        let view = RestoreView {
            observation,
            progress: None,
            desired: None,
        };
        return Ok((view, missed.flatten().map(sanitized)));
    }
    observation.prerequisites =
        archive_prerequisites(&observer.reader, namespace, "source", &spec.source).await?;
    let image = observer
        .settings
        .backup_image
        .as_deref()
        .unwrap_or_default();
    let mut template = render::pod(name, spec, image);
    cluster_client::add_to_pod(
        observer,
        (namespace, &spec.cluster_ref.name),
        &restore.login(),
        &spec.scheduling,
        &spec.source,
        &mut template,
    );
    let damage = confirmed_damage(&restore.metadata);
    set_confirmed_damage(&mut template, damage);
    let desired = {
        let mut job = render::job_with(&template, [namespace, name, uid], spec);
        if let Some(id) = damage {
            // The restore that has failed for these files starts again.
            add_to_source(&mut job, id);
        }
        cluster_client::replace_with_login(&mut job, &template);
        record_spec(&mut job.metadata, spec);
        json!(job)
    };
    let live = observer
        .reader
        .owned(&observer.caches, "Job", namespace, &names::publish(name))
        .await?;
    observation.job = Some(compare_correctable(
        &observer.caches,
        &desired,
        live.as_ref(),
        uid,
    ));
    let (mut running, mut missed) = (None, None);
    if let (Some(Presence::Current), Some(live)) = (&observation.job, &live) {
        (running, missed) = add_attempts(
            observer,
            &mut observation,
            namespace,
            live,
            (spec.dry_run, now),
        )
        .await;
    }
    let view = RestoreView {
        progress: read_progress(&observer.brokers, running.as_deref()).await,
        observation,
        desired: Some(desired),
    };
    Ok((view, missed))
}

/// Adds the outcomes of the Job's pods to the observation, and returns the running pod and the
/// records that a successful one lacked.
async fn add_attempts(
    observer: &Observer,
    observation: &mut fsm::Observation,
    namespace: &str,
    job: &Value,
    (dry_run, now): (bool, DateTime<Utc>),
) -> (Option<Arc<Pod>>, Option<Missed>) {
    let what = observation.requested.what.clone();
    let mut lacked = None;
    let mut done = |end: Option<&ContainerStateTerminated>| {
        let result = end.and_then(|end| serde_json::from_str(end.message.as_deref()?).ok());
        let RunResult {
            written,
            there,
            headers_lost,
            missed,
        } = result.unwrap_or_default();
        lacked = missed.map(sanitized);
        Outcome {
            at: end
                .and_then(|end| end.finished_at.as_ref())
                .map_or(now, pod::time),
            written,
            there,
            headers_lost,
            dry_run,
            what: what.clone(),
        }
    };
    let uid = uid_of(job);
    let mut failed = None;
    let mut running = None;
    for attempt in pods_of_jobs(&observer.caches, namespace, &BTreeSet::from([uid.as_str()])) {
        match outcome(&attempt) {
            Attempt::Succeeded(end) => observation.unnoted = Some(done(Some(end))),
            Attempt::Failed(_) => failed = Some(Arc::clone(&attempt)),
            Attempt::Running => running = Some(Arc::clone(&attempt)),
            Attempt::Disrupted => {}
        }
    }
    observation.failed =
        explain_attempt(&observer.reader, &observer.memory, failed.as_deref()).await;
    observation.running =
        explain_attempt(&observer.reader, &observer.memory, running.as_deref()).await;
    // The pod of a completed Job may have been deleted.
    if observation.unnoted.is_none() && is_complete(&object::typed(job)) {
        observation.unnoted = Some(done(None));
    }
    (running, lacked)
}
