//! Observes the restore of a backup to a new volume: for `restoreFrom`, or for a rebuild.

use std::collections::BTreeSet;

use chrono::{DateTime, SecondsFormat, Utc};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::backup::Missed;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::cluster::{self as fsm, Object, Presence};
use serde::Deserialize;
use serde_json::{Value, json};

use super::admission::Chosen;
use super::desired::Desired;
use super::live::{cached_object, live_object};
use super::objects::Separate;
use super::stored::Stored;
use crate::api::backup::RestoreFrom;
use crate::api::quantity::bytes;
use crate::cluster::render;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::jobs::{Attempt, compare_job, is_complete, outcome, pods_of_jobs};
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::names;
use crate::observer::Observer;
use crate::shared::last_backup::sanitized;

/// The termination message that `rivven-backup restore --result` writes.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JobResult {
    point: String,
    records: u64,
    until: Option<DateTime<Utc>>,
    lost: Vec<LostOffsets>,
    /// The number of partitions that did not fit into the message.
    more: u64,
    missed: Option<Missed>,
    /// The topics that the broker had and the volume does not.
    left_out: Option<String>,
}

#[derive(Deserialize)]
struct LostOffsets {
    topic: String,
    partition: u32,
    from: u64,
    to: u64,
}

/// The progress of the restore, and the volume claim to create.
#[derive(Default)]
pub(super) struct Restoring {
    pub(super) restore: Option<fsm::Restore>,
    pub(super) volume: Option<Value>,
    /// What a completed restore or rebuild could not bring back.
    pub(super) lost: Option<String>,
}

/// Observes the restore while no StatefulSet exists, and compares its Job.
pub(super) async fn observe_restore_job(
    observer: &Observer,
    stored: &Stored<'_>,
    chosen: &Chosen,
    rebuild_from: Option<&RestoreFrom>,
    input: &render::Input<'_>,
    desired: &Desired,
) -> Result<(Restoring, Separate), ObserveError> {
    let key = stored.key;
    let name = names::claim(key.name, 0);
    let cached = observer.caches.claims.get(key.namespace, &name);
    let is_lost = stored.rebuild != Stage::Off
        && cached
            .as_ref()
            .is_some_and(|claim| claim.metadata.deletion_timestamp.is_some());
    if (stored.stateful_set.is_some() && !is_lost) || !stored.has_finalizer() {
        return Ok(Default::default());
    }
    let Some(set) = desired
        .objects
        .get(&Object::StatefulSet)
        .filter(|_| !is_lost)
    else {
        // The Job keeps its volume in use, which would also block the cluster's deletion.
        let live = cached_object(&observer.caches, key, Object::RestoreJob);
        let presence = live
            .as_ref()
            .and_then(|job| compare_job(None, Some(job), key.uid));
        let job = Separate {
            desired: None,
            presence,
            live,
        };
        return Ok((Restoring::default(), job));
    };
    let claim = match cached {
        Some(cached) => Some(cached.as_ref().clone()),
        // Nothing is restored, and `volumes` looks for a foreign claim.
        None if stored.is_first_attempt => None,
        None => {
            observer
                .reader
                .get::<PersistentVolumeClaim>(key.namespace, &name)
                .await?
        }
    };
    let from = match stored.rebuild {
        Stage::Off => chosen.spec(stored).restore_from.as_ref(),
        Stage::Rebuilding { .. } => rebuild_from,
        Stage::Protected | Stage::Lost { .. } => None,
    };
    let hash = from.map(|from| render::restore::fingerprint(from, set));
    let recorded = claim
        .as_ref()
        .and_then(|claim| claim.annotations().get(names::RESTORING));
    let restore = match (&hash, &claim, recorded) {
        // An existing volume holds either the backup or newer data.
        (None, _, None) | (Some(_), Some(_), None) => return Ok(Default::default()),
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
    let image = observer
        .settings
        .backup_image
        .as_deref()
        .unwrap_or_default();
    let job = from.zip(claim.filter(|_| is_writing)).map(|(from, claim)| {
        let uid = claim.uid().unwrap_or_default();
        render::restore::job_at(stored.rebuild, &input, from, set, &uid, image)
    });
    let mut volume = hash.map(|hash| render::restore::volume(&input, set, &hash));
    if let Some(volume) = volume
        .as_mut()
        .filter(|_| bytes(&input.spec.storage.size) < Some(chosen.storage_bytes))
    {
        volume["metadata"]["annotations"][names::GROWS_TO] =
            json!(chosen.storage_bytes.to_string());
    }
    let live = live_object(&observer.caches, &observer.reader, key, Object::RestoreJob).await?;
    let presence = compare_job(job.as_ref(), live.as_ref(), key.uid);
    let (restore, result) = match (&presence, &live) {
        (Some(Presence::Current), Some(live)) => {
            restore_progress(&observer.caches, key.namespace, live)
        }
        _ => (restore, None),
    };
    let lost = match stored.rebuild {
        Stage::Rebuilding { since, .. } => result.map(|result| result.describe_loss(since)),
        _ => result.and_then(|result| result.describe_unsaved()),
    };
    let restoring = Restoring {
        restore: Some(restore),
        volume,
        lost,
    };
    Ok((
        restoring,
        Separate {
            desired: job,
            presence,
            live,
        },
    ))
}

fn restore_progress(
    caches: &Caches,
    namespace: &str,
    job: &Value,
) -> (fsm::Restore, Option<JobResult>) {
    let uid = job["metadata"]["uid"].as_str().unwrap_or_default();
    let (mut done, mut failed, mut running) = (None, None, None);
    for attempt in pods_of_jobs(caches, namespace, &BTreeSet::from([uid])) {
        match outcome(&attempt) {
            Attempt::Succeeded(end) => {
                done = Some(
                    serde_json::from_str(end.message.as_deref().unwrap_or_default())
                        .unwrap_or_default(),
                );
            }
            Attempt::Failed(_) => failed = Some(Box::new(pod::facts(&attempt))),
            Attempt::Running => running = Some(Box::new(pod::facts(&attempt))),
            Attempt::Disrupted => {}
        }
    }
    // Somebody may have deleted its pod.
    let result = done.or_else(|| is_complete(job).then(JobResult::default));
    let done = result.as_ref().map(|result| fsm::Restored {
        point: result.point.clone(),
        records: result.records,
    });
    (
        fsm::Restore::Writing {
            done,
            failed,
            running,
        },
        result,
    )
}

impl JobResult {
    /// What the backup lacked.
    fn describe_unsaved(&self) -> Option<String> {
        let topics = self.left_out.as_ref().map(|names| {
            format!(
                "all records of the topics that it left out ({})",
                sanitize(names, &[])
            )
        });
        let missed = self.missed.clone().map(|it| sanitized(it).describe());
        let parts: Vec<_> = topics.into_iter().chain(missed).collect();
        (!parts.is_empty()).then(|| parts.join(", and "))
    }

    /// Nobody knows how many records the lost volume had, so these are upper bounds.
    fn describe_loss(&self, noticed: DateTime<Utc>) -> String {
        let time = |time: DateTime<Utc>| time.to_rfc3339_opts(SecondsFormat::Secs, true);
        let saved = self
            .until
            .map_or_else(|| "the last backup".to_owned(), time);
        let offsets = |lost: &LostOffsets| {
            format!(
                "{}/{} from offset {} (continues at {})",
                sanitize(&lost.topic, &[]),
                lost.partition,
                lost.from,
                lost.to
            )
        };
        let mut parts = vec![format!(
            "any records that were published between {saved} and {} are missing",
            time(noticed)
        )];
        parts.extend(self.lost.iter().map(offsets));
        parts.extend((self.more > 0).then(|| {
            format!(
                "and {} more partitions, which the log of the Job lists",
                self.more
            )
        }));
        // It comes first, because a status shows only the beginning of a long message.
        let unsaved = self.describe_unsaved();
        let unsaved = unsaved.map(|what| format!("the backup lacked {what}; "));
        unsaved.unwrap_or_default() + &parts.join(", ")
    }
}
