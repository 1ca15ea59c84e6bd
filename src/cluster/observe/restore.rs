//! Observes the restore of a backup to the volume of a new cluster.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ContainerStateTerminated, PersistentVolumeClaim};
use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Object, Presence};
use serde::Deserialize;
use serde_json::Value;

use super::admission::Chosen;
use super::desired::Desired;
use super::live::{cached_object, live_object};
use super::objects::Compared;
use super::stored::Stored;
use crate::api::backup::RestoreFrom;
use crate::cluster::render;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::{Attempt, compare_job, is_complete, outcome, pods_of_jobs};
use crate::k8s::pod;
use crate::names;
use crate::observer::{Observer, Settings};

/// The termination message that `rivven-backup restore --result` writes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct JobResult {
    point: String,
    records: u64,
}

/// The progress of the restore, and the volume claim to create.
#[derive(Default)]
pub(super) struct Restoring {
    pub(super) restore: Option<fsm::Restore>,
    pub(super) volume: Option<Value>,
}

/// Observes the restore while no StatefulSet exists, and adds its Job to the desired objects.
pub(super) async fn observe_restore_job(
    observer: &Observer,
    stored: &Stored<'_>,
    chosen: &Chosen,
    input: &render::Input<'_>,
    desired: &mut Desired,
    compared: &mut Compared,
) -> Result<Restoring, ObserveError> {
    let key = stored.key;
    if stored.stateful_set.is_some() || !stored.has_finalizer() {
        return Ok(Restoring::default());
    }
    let Some(set) = desired.objects.get(&Object::StatefulSet) else {
        // The Job keeps its volume in use, which would also block the cluster's deletion.
        if let Some(job) = cached_object(&observer.caches, key, Object::RestoreJob) {
            let presence = compare_job(None, Some(&job), key.uid);
            compared.add(Object::RestoreJob, presence.map(|is| (is, Some(job))));
        }
        return Ok(Restoring::default());
    };
    let name = names::claim(key.name, 0);
    let claim = match observer.caches.claims.get(key.namespace, &name) {
        Some(cached) => Some(cached.as_ref().clone()),
        None => {
            observer
                .reader
                .get::<PersistentVolumeClaim>(key.namespace, &name)
                .await?
        }
    };
    let from = chosen.spec(stored).restore_from.as_ref();
    let hash = from.map(|from| render::restore::fingerprint(from, set));
    let recorded = claim
        .as_ref()
        .and_then(|claim| claim.annotations().get(names::RESTORING));
    let restore = match (&hash, &claim, recorded) {
        // An existing volume holds either the backup or newer data.
        (None, _, None) | (Some(_), Some(_), None) => return Ok(Restoring::default()),
        (None, _, Some(_)) => fsm::Restore::Abandoned,
        (Some(_), None, _) => fsm::Restore::Wanted,
        (Some(hash), Some(_), Some(recorded)) if hash != recorded => fsm::Restore::Outdated,
        _ => fsm::Restore::Writing {
            done: None,
            failed: None,
            running: None,
        },
    };
    let input = render::Input {
        spec: chosen.spec(stored),
        ..*input
    };
    let is_writing = matches!(restore, fsm::Restore::Writing { .. });
    let job = from
        .zip(claim.as_ref().filter(|_| is_writing))
        .map(|(from, claim)| restore_job(&observer.settings, &input, from, set, claim));
    let volume = hash.map(|hash| render::restore::volume(&input, set, &hash));
    let live = live_object(&observer.caches, &observer.reader, key, Object::RestoreJob).await?;
    let presence = compare_job(job.as_ref(), live.as_ref(), key.uid);
    let restore = match (&presence, &live) {
        (Some(Presence::Current), Some(live)) => {
            restore_progress(&observer.caches, key.namespace, live)
        }
        _ => restore,
    };
    compared.add(Object::RestoreJob, presence.map(|is| (is, live)));
    desired
        .objects
        .extend(job.map(|job| (Object::RestoreJob, job)));
    Ok(Restoring {
        restore: Some(restore),
        volume,
    })
}

fn restore_job(
    settings: &Settings,
    input: &render::Input<'_>,
    from: &RestoreFrom,
    set: &Value,
    claim: &PersistentVolumeClaim,
) -> Value {
    let (uid, image) = (
        claim.uid().unwrap_or_default(),
        settings.backup_image.as_deref(),
    );
    render::restore::job(input, from, set, &uid, image.unwrap_or_default())
}

fn restore_progress(caches: &Caches, namespace: &str, job: &Value) -> fsm::Restore {
    let uid = job["metadata"]["uid"].as_str().unwrap_or_default();
    let (mut done, mut failed, mut running) = (None, None, None);
    for attempt in pods_of_jobs(caches, namespace, &BTreeSet::from([uid])) {
        match outcome(&attempt) {
            Attempt::Succeeded(end) => done = Some(restored(Some(end))),
            Attempt::Failed(_) => failed = Some(Box::new(pod::facts(&attempt))),
            Attempt::Running => running = Some(Box::new(pod::facts(&attempt))),
            Attempt::Disrupted => {}
        }
    }
    // Somebody may have deleted its pod.
    let done = done.or_else(|| is_complete(job).then(|| restored(None)));
    fsm::Restore::Writing {
        done,
        failed,
        running,
    }
}

fn restored(end: Option<&ContainerStateTerminated>) -> fsm::Restored {
    let result = end.and_then(|end| serde_json::from_str(end.message.as_deref()?).ok());
    let JobResult { point, records } = result.unwrap_or_default();
    fsm::Restored { point, records }
}
