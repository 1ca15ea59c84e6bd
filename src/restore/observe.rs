//! Observes a restore into a running cluster: its Job and the results of its pods.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::ContainerStateTerminated;
use kube::ResourceExt;
use rivven_contract::backup::RestoredRecords;
use rivven_fsm::backup::Missed;
use rivven_fsm::cluster::Summary;
use rivven_fsm::facts::{Pod, Prerequisite, Presence};
use rivven_fsm::reconcile::Meta;
use rivven_fsm::restore::{self as fsm, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{render, sinks};
use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::RivvenRestore;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::explain_attempt;
use crate::k8s::jobs::{
    Attempt, add_to_source, compare_correctable, is_complete, jobs_of, outcome, pods_of_jobs,
    read_progress,
};
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::uid_of;
use crate::k8s::{object, pod};
use crate::names;
use crate::observer::Observer;
use crate::reconcile::Context;
use crate::shared::archive::{
    archive_job, archive_prerequisites, archive_unsupported, missing_pod,
};
use crate::shared::archive_job::{confirmed_damage, record_spec, set_confirmed_damage};
use crate::shared::last_backup::sanitized;
use crate::shared::{cluster_client, summary};

/// The observed state of a restore, and the Job that its steps write.
pub(crate) struct RestoreView {
    pub observation: fsm::Observation,
    /// The progress of a running restore, in percent.
    pub progress: Option<u8>,
    /// The desired Job.
    pub desired: Option<Value>,
    /// The records that the last outcome lacks.
    pub missed: Option<Missed>,
}

/// The content of the annotation `rivven.io/last-restore`.
#[derive(Serialize, Deserialize)]
pub(crate) struct LastRestore {
    #[serde(flatten)]
    pub(super) outcome: Outcome,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) missed: Option<Missed>,
}

impl LastRestore {
    pub(super) const ANNOTATION: Annotation<Json<Self>> = annotations::LAST_RESTORE.holding();
}

/// The Job of a restore that is neither finished nor deleted.
#[derive(Default)]
struct Work {
    prerequisites: Vec<Prerequisite>,
    desired: Option<Value>,
    presence: Option<Presence>,
    attempts: Attempts,
}

/// What the pods of that Job have reported.
#[derive(Default)]
struct Attempts {
    success: Option<LastRestore>,
    failed: Option<Pod>,
    running: Option<Pod>,
    progress: Option<u8>,
}

pub(super) async fn observe(
    ctx: &Context,
    restore: &RivvenRestore,
    meta: Meta,
) -> Result<RestoreView, ObserveError> {
    let (observer, key, spec) = (&ctx.observer, ObjectKey::of(restore), &restore.spec);
    let requested = requested(observer, restore);
    let cluster = summary::resolve_cluster_despite(
        &observer.caches,
        key.namespace,
        &spec.cluster_ref,
        Summary::needs_restores,
    );
    let deletion = restore.metadata.deletion_timestamp.is_some();
    let (recorded, recorded_gaps) = split(restore.annotations().load(LastRestore::ANNOTATION));
    let has_ended = deletion || recorded.as_ref().is_some_and(|it| it.finishes(&requested));
    let work = if has_ended {
        Work::default()
    } else {
        observe_work(observer, restore, &requested.what, meta.now).await?
    };
    let (unrecorded, unrecorded_gaps) = split(work.attempts.success);
    let missed = if has_ended {
        recorded_gaps
    } else {
        unrecorded_gaps
    };
    let jobs = jobs_of(&observer.caches, key.namespace, key.uid);
    let missing_pod = missing_pod(observer, restore, names::RESTORE, &jobs).await;
    let settings = (&spec.inherited_metadata, &spec.source);
    let observation = fsm::Observation {
        meta,
        deletion,
        requested,
        cluster,
        prerequisites: work.prerequisites,
        job: work.presence,
        recorded,
        unrecorded,
        incomplete: missed
            .as_ref()
            .map(|it| format!("the backup lacks {}", it.describe())),
        failed: work.attempts.failed,
        running: work.attempts.running,
        archive_job: archive_job(ctx, restore, settings, &jobs, |_| false, missing_pod).await,
        sinks: if has_ended {
            fsm::Sinks::default()
        } else {
            sinks::observe(&observer.caches, restore)
        },
    };
    Ok(RestoreView {
        observation,
        progress: work.attempts.progress,
        desired: work.desired,
        missed,
    })
}

fn split(last: Option<LastRestore>) -> (Option<Outcome>, Option<Missed>) {
    last.map_or((None, None), |it| {
        (Some(it.outcome), it.missed.map(sanitized))
    })
}

fn requested(observer: &Observer, restore: &RivvenRestore) -> fsm::RequestedSpec {
    let (key, spec) = (ObjectKey::of(restore), &restore.spec);
    fsm::RequestedSpec {
        what: render::fingerprint(spec),
        problems: spec.problems(key.name),
        unsupported: archive_unsupported(
            observer,
            (key.namespace, &spec.cluster_ref.name),
            &spec.scheduling,
            spec.pod_template.as_ref(),
            spec.service_account_name.as_deref(),
        ),
    }
}

async fn observe_work(
    observer: &Observer,
    restore: &RivvenRestore,
    what: &str,
    now: DateTime<Utc>,
) -> Result<Work, ObserveError> {
    let (caches, key) = (&observer.caches, ObjectKey::of(restore));
    let prerequisites = archive_prerequisites(
        &observer.reader,
        key.namespace,
        "source",
        &restore.spec.source,
    )
    .await?;
    let desired = desired_job(observer, restore);
    let name = names::publish(key.name);
    let live = observer
        .reader
        .owned(caches, "Job", key.namespace, &name)
        .await?;
    let presence = compare_correctable(caches, &desired, live.as_ref(), key.uid);
    let attempts = match &live {
        Some(job) if presence == Presence::Current => {
            attempts(observer, restore, job, what, now).await
        }
        _ => Attempts::default(),
    };
    Ok(Work {
        prerequisites,
        desired: Some(desired),
        presence: Some(presence),
        attempts,
    })
}

fn desired_job(observer: &Observer, restore: &RivvenRestore) -> Value {
    let (key, spec) = (ObjectKey::of(restore), &restore.spec);
    let image = observer.settings.backup_image.as_deref();
    let mut template = render::pod(key.name, spec, image.unwrap_or_default());
    cluster_client::add_to_pod(
        observer,
        restore,
        &spec.scheduling,
        &spec.source,
        &mut template,
    );
    let damage = confirmed_damage(&restore.metadata);
    set_confirmed_damage(&mut template, damage);
    let mut job = render::job(&template, key, spec);
    if let Some(id) = damage {
        // The restore that has failed for these files starts again.
        add_to_source(&mut job, id);
    }
    cluster_client::replace_with_login(&mut job, &template);
    record_spec(&mut job.metadata, spec);
    json!(job)
}

async fn attempts(
    observer: &Observer,
    restore: &RivvenRestore,
    job: &Value,
    what: &str,
    now: DateTime<Utc>,
) -> Attempts {
    let result_of = |end: Option<&ContainerStateTerminated>| {
        let result = end.and_then(|end| serde_json::from_str(end.message.as_deref()?).ok());
        let result: RestoredRecords = result.unwrap_or_default();
        let outcome = Outcome {
            at: end
                .and_then(|end| end.finished_at.as_ref())
                .map_or(now, pod::time),
            written: result.written,
            there: result.there,
            headers_lost: result.headers_lost,
            deleted: result.deleted.filter(|it| *it > 0),
            dry_run: restore.spec.dry_run,
            what: what.to_owned(),
        };
        LastRestore {
            outcome,
            missed: result.missed,
        }
    };
    let (namespace, uid) = (ObjectKey::of(restore).namespace, uid_of(job));
    let (mut success, mut failed, mut running) = (None, None, None);
    for attempt in pods_of_jobs(&observer.caches, namespace, &BTreeSet::from([uid.as_str()])) {
        match outcome(&attempt) {
            Attempt::Succeeded(end) => success = Some(result_of(Some(end))),
            Attempt::Failed(_) => failed = Some(attempt),
            Attempt::Running => running = Some(attempt),
            Attempt::Disrupted => {}
        }
    }
    Attempts {
        // The pod of a completed Job may have been deleted.
        success: success.or_else(|| is_complete(&object::typed(job)).then(|| result_of(None))),
        failed: explain_attempt(&observer.reader, &observer.memory, failed.as_deref()).await,
        running: explain_attempt(&observer.reader, &observer.memory, running.as_deref()).await,
        progress: read_progress(&observer.brokers, running.as_deref()).await,
    }
}
