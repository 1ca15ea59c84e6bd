//! Observes the restore of a backup to a new volume: for `restoreFrom`, or for a rebuild.

mod result;

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{self as fsm, Object};
use rivven_fsm::facts::attempts::may_pass;
use rivven_fsm::facts::{self, Presence};
use serde_json::{Value, json};

use self::result::JobResult;
use super::cluster::LiveCluster;
use super::live::{cached_object, live_object};
use super::objects::ObjectState;
use super::rebuild::Source;
use crate::annotations::{self, Annotations};
use crate::cluster::render;
use crate::cluster::render::restore::Purpose;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::{explain_attempt, why_no_pod_of_job};
use crate::k8s::jobs::{
    Attempt, compare_job, has_ended, is_complete, is_waiting, outcome, pods_of_jobs,
};
use crate::k8s::merge::is_template_written;
use crate::k8s::ownership::uid_of;
use crate::k8s::{compare, object};
use crate::names;
use crate::observer::Observer;
use crate::shared::archive_job::confirmed_damage;
use crate::shared::rebuild;

/// The progress of the restore, and the volume claim to create.
#[derive(Default)]
pub(crate) struct Restoring {
    pub(crate) restore: Option<fsm::Restore>,
    pub(crate) volume: Option<Box<PersistentVolumeClaim>>,
    /// What a completed restore or rebuild could not bring back.
    pub(crate) lost: Option<String>,
    pub(crate) missing_pod: Option<facts::MissingPod>,
}

/// Observes the restore while no StatefulSet exists, and compares its Job.
pub(crate) async fn observe_restore_job(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    rebuild_from: Option<&Source>,
    input: &render::Input<'_>,
    desired_set: Option<&Value>,
    storage_bytes: u64,
) -> Result<(Restoring, ObjectState), ObserveError> {
    let key = owner.key;
    let name = names::claim(key.name, 0);
    let cached = observer.caches.claims.get(key.namespace, &name);
    let is_lost = owner.rebuild != Stage::Off
        && cached
            .as_ref()
            .is_some_and(|claim| claim.metadata.deletion_timestamp.is_some());
    if (owner.stateful_set.is_some() && !is_lost) || !owner.has_finalizer() {
        return Ok(Default::default());
    }
    let Some(set) = desired_set.filter(|_| !is_lost) else {
        // The Job keeps its volume in use, which would also block the cluster's deletion.
        let live = cached_object(&observer.caches, key, Object::RestoreJob);
        let presence = live
            .as_ref()
            .and_then(|job| compare_job(None, Some(job), key.uid));
        let job = ObjectState {
            desired: None,
            presence,
            live,
        };
        return Ok((Restoring::default(), job));
    };
    let claim = match cached {
        Some(cached) => Some(cached.as_ref().clone()),
        // Nothing is restored, and a foreign claim makes the creation of ours fail.
        None if owner.is_first_attempt => None,
        None => {
            observer
                .reader
                .get::<PersistentVolumeClaim>(key.namespace, &name)
                .await?
        }
    };
    let set: Box<StatefulSet> = object::typed(set);
    let spec = input.spec;
    let first = spec.restore_from.as_ref();
    let first = first.filter(|_| !rebuild::recorded(owner.cluster).has_started_empty);
    let from = owner.rebuild.source(first, rebuild_from.map(|it| &it.from));
    let purpose = match owner.rebuild {
        Stage::Rebuilding { .. } => Purpose::Rebuild {
            take_over: rebuild_from.and_then(|it| it.take_over.as_deref()),
        },
        _ => Purpose::NewCluster,
    };
    let hash = from.map(|from| render::restore::fingerprint(purpose, from, &set));
    let mut volume = render::claim::claim(input, &set, storage_bytes);
    match &hash {
        Some(hash) => volume.metadata.store(annotations::RESTORING, hash),
        None => (volume.metadata).store(annotations::SOURCE, &render::claim::fingerprint(spec)),
    }
    let volume = Some(Box::new(volume));
    let recorded = claim
        .as_ref()
        .and_then(|claim| claim.annotations().load(annotations::RESTORING));
    let Some(restore) = fsm::Restore::of(hash.as_ref(), claim.is_some(), recorded) else {
        let restoring = Restoring {
            volume,
            ..Restoring::default()
        };
        return Ok((restoring, ObjectState::default()));
    };
    let is_writing = matches!(restore, fsm::Restore::Writing { .. });
    let image = observer
        .settings
        .backup_image
        .as_deref()
        .unwrap_or_default();
    let job = from.zip(claim.filter(|_| is_writing)).map(|(from, claim)| {
        let uid = claim.uid().unwrap_or_default();
        let damage = confirmed_damage(&owner.cluster.metadata);
        let job = render::restore::job(purpose, input, from, &set, &uid, image, damage);
        json!(job)
    });
    let live = live_object(&observer.caches, &observer.reader, key, Object::RestoreJob).await?;
    let presence = compare(&observer.caches, job.as_ref(), live.as_ref(), key.uid);
    let (restore, result) = match (&presence, &live) {
        (Some(Presence::Current), Some(live)) => {
            restore_progress(observer, key.namespace, live).await
        }
        _ => (restore, None),
    };
    let restore = with_earlier_failure(observer, key.uid, restore, job.as_ref(), live.as_ref());
    let mut missing_pod = None;
    if let (
        fsm::Restore::Writing {
            done: None,
            failed: None,
            running: None,
        },
        Some(live),
    ) = (&restore, &live)
    {
        let why = why_no_pod_of_job(
            &observer.reader,
            &observer.memory,
            key.namespace,
            &uid_of(live),
        )
        .await;
        missing_pod = Some(why.map_or(facts::MissingPod::Expected, |why| {
            facts::MissingPod::Refused { why }
        }));
    }
    let restoring = Restoring {
        missing_pod,
        restore: Some(restore),
        volume,
        lost: result.and_then(|result| result.describe_missing(owner.cluster)),
    };
    Ok((
        restoring,
        ObjectState {
            desired: job,
            presence,
            live,
        },
    ))
}

/// The pods of a Job that has used up its attempts are deleted with it. So its last failure is remembered, until an
/// attempt of the next Job for the same volume has ended.
fn with_earlier_failure(
    observer: &Observer,
    cluster_uid: &str,
    mut restore: fsm::Restore,
    desired: Option<&Value>,
    live: Option<&Value>,
) -> fsm::Restore {
    let (fsm::Restore::Writing { done, failed, .. }, Some(desired)) = (&mut restore, desired)
    else {
        return restore;
    };
    let task = compare::hash(desired);
    let is_exhausted = live.is_some_and(|it| has_ended(&object::typed(it)));
    observer.memory.update(cluster_uid, |state| {
        let earlier = state.restore_failure.take();
        state.restore_failure = match failed {
            _ if done.is_some() => None,
            Some(pod) => (is_exhausted && may_pass(pod)).then(|| (task, pod.clone())),
            None => {
                let earlier = earlier.filter(|it| it.0 == task);
                *failed = earlier.clone().map(|it| it.1);
                earlier
            }
        };
    });
    restore
}

/// A Job that waits or has failed starts again with a correction of its pod, such as a higher memory limit.
fn compare(
    caches: &Caches,
    desired: Option<&Value>,
    live: Option<&Value>,
    uid: &str,
) -> Option<Presence> {
    let presence = compare_job(desired, live, uid);
    if let (Some(Presence::Current), Some(desired), Some(live)) = (&presence, desired, live)
        && !is_template_written(desired, live)
    {
        let job: Box<Job> = object::typed(live);
        if is_waiting(caches, &job) || has_ended(&job) && !is_complete(&job) {
            return Some(Presence::Surplus { uid: uid_of(live) });
        }
    }
    presence
}

async fn restore_progress(
    observer: &Observer,
    namespace: &str,
    job: &Value,
) -> (fsm::Restore, Option<JobResult>) {
    let uid = uid_of(job);
    let (mut done, mut failed, mut running) = (None, None, None);
    for attempt in pods_of_jobs(&observer.caches, namespace, &BTreeSet::from([uid.as_str()])) {
        match outcome(&attempt) {
            Attempt::Succeeded(end) => {
                done = Some(JobResult::parse(end.message.as_deref().unwrap_or_default()));
            }
            Attempt::Failed(_) => failed = Some(attempt),
            Attempt::Running => running = Some(attempt),
            Attempt::Disrupted => {}
        }
    }
    let failed = explain_attempt(&observer.reader, &observer.memory, failed.as_deref())
        .await
        .map(Box::new);
    let running = explain_attempt(&observer.reader, &observer.memory, running.as_deref())
        .await
        .map(Box::new);
    // Somebody may have deleted its pod.
    let result = done.or_else(|| is_complete(&object::typed(job)).then(JobResult::default));
    let done = result.as_ref().map(JobResult::restored);
    (
        fsm::Restore::Writing {
            done,
            failed,
            running,
        },
        result,
    )
}
