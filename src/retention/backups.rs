//! Observes which records the backups of a cluster have saved.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::DateTime;
use kube::{Resource, ResourceExt};
use rivven_fsm::retention::{AwaitedBackup, Backups, Expired, Millis, Progress};

use super::observe::RetentionTarget;
use super::room::has_room;
use crate::api::{RivvenBackup, RivvenCluster, RivvenClusterSpec};
use crate::broker::{self, Brokers, next_record};
use crate::k8s::caches::known::Unknown;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::observer::Observer;
use crate::shared::accepted_spec::accepted_spec;
use crate::shared::last_backup::{LastBackup, follower_pods};

/// A follower reports its delay in whole seconds, rounded down.
const ROUNDING: Duration = Duration::from_secs(1);

pub(super) fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    target: &RetentionTarget,
    now: Millis,
) -> Result<Backups, Unknown> {
    let key = ObjectKey::of(cluster);
    // Nobody has asked for a deletion, so it must not cost a record that any backup is going to save.
    let is_default = |spec: &RivvenClusterSpec| spec.storage.delete_expired.is_none();
    let is_unasked = is_default(&cluster.spec)
        || accepted_spec(&observer.caches, key)
            .as_ref()
            .is_none_or(is_default);
    let awaited = |backup: &RivvenBackup| {
        let spec = &backup.spec;
        let progress = match &spec.continuous {
            _ if spec.cluster_ref.name != key.name || spec.suspend => return None,
            Some(_) => of_follower(observer, backup, now),
            None if is_unasked => of_runs(backup, cluster, now, Progress::Runs)?,
            None if has_room(&observer.brokers, cluster, target) => {
                of_runs(backup, cluster, now, Progress::RunsWhileRoom)?
            }
            None => return None,
        };
        Some(AwaitedBackup {
            name: backup.name_any(),
            include: spec.topics.include.clone(),
            exclude: spec.topics.exclude.clone(),
            progress,
        })
    };
    let found = observer
        .caches
        .all_in(&observer.caches.backups, key.namespace)?;
    let backups = found
        .iter()
        .filter(|found| found.meta().deletion_timestamp.is_none())
        .filter_map(|found| match &found.0 {
            Ok(backup) => awaited(backup),
            Err(_) => Some(malformed(found.name_any())),
        });
    Ok(Backups(backups.collect()))
}

/// Any cluster of its namespace may be the one that it saves, and its next pod gets no voucher. So it counts
/// as a backup of all topics that has saved nothing.
fn malformed(name: String) -> AwaitedBackup {
    AwaitedBackup {
        name,
        ..AwaitedBackup::default()
    }
}

/// `None`: the backup has no schedule and has succeeded, so it will save no further record.
fn of_runs(
    backup: &RivvenBackup,
    cluster: &RivvenCluster,
    now: Millis,
    progress: fn(Option<Millis>) -> Progress,
) -> Option<Progress> {
    let last = LastBackup::of(
        backup,
        DateTime::from_timestamp_millis(now).unwrap_or_default(),
    );
    if backup.spec.schedule.is_none() && last.is_some() {
        return None;
    }
    let complete = last.filter(|it| it.shortfalls.incomplete.is_none() && !it.predates(cluster));
    Some(progress(
        complete.map(|it| it.success.until.timestamp_millis()),
    ))
}

fn of_follower(observer: &Observer, backup: &RivvenBackup, now: Millis) -> Progress {
    let key = ObjectKey::of(backup);
    let pods = follower_pods(&observer.caches, key.namespace, key.name);
    let staying = pods
        .iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let created = staying.filter_map(|pod| pod.creation_timestamp());
    let pod_created = created.map(|at| pod::time(&at).timestamp_millis()).max();
    let until = backup
        .status
        .as_ref()
        .and_then(|status| status.recoverable_until.as_ref());
    let recoverable_until = until.map(|at| pod::time(at).timestamp_millis());
    let caught_up = observer.memory.get(key.uid, |state| {
        // Until a follower has reported a complete round, its delay only counts from our start.
        let follower = state
            .follower
            .as_ref()
            .filter(|it| it.published.is_some())?;
        let (reported_at, behind) = follower.behind;
        // The earlier time of both clocks counts. Otherwise a clock that has jumped since the report, as
        // after a suspended machine, would make unsaved records look saved.
        let reported_at = before(now, reported_at.elapsed())?;
        let reported_at = reported_at.min(follower.asked_at.timestamp_millis());
        before(reported_at, behind + ROUNDING)
    });
    Progress::Continuous {
        pod_created,
        caught_up,
        recoverable_until,
    }
}

fn before(time: Millis, span: Duration) -> Option<Millis> {
    time.checked_sub(span.as_millis().try_into().ok()?)
}

/// Returns an offset before which all records predate `until`, for each partition of `expired`
/// that has such records.
pub(super) async fn saved_offsets(
    brokers: &Brokers,
    target: &RetentionTarget,
    expired: &Expired,
    until: Millis,
) -> Result<BTreeMap<u32, u64>, broker::Error> {
    let mut saved = BTreeMap::new();
    for &(partition, before) in &expired.offsets {
        let of = (expired.topic.as_str(), partition);
        // This settles the usual case without a lookup by time, which blocks publishing.
        let last = next_record(brokers, target.broker(), of, before.saturating_sub(1)).await?;
        if last.is_some_and(|last| (1..until).contains(&last.at)) {
            saved.insert(partition, before);
            continue;
        }
        let aged = brokers.expired_offset(&target.address, &target.container_id, of, until);
        saved.extend(aged.await?.until(until).map(|offset| (partition, offset)));
    }
    Ok(saved)
}
