//! Asks the pod of a continuous backup how far it is.

use std::time::Duration;

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};
use kube::ResourceExt;
use rivven_contract::backup::FollowerStatus;
use rivven_fsm::backup::Follower;
use tokio::time::Instant;

use crate::api::RivvenBackup;
use crate::broker::follower_status;
use crate::k8s::explain::explain_attempt;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::k8s::redact::sanitize;
use crate::memory::FollowerProgress;
use crate::names;
use crate::observer::Observer;
use crate::shared::last_backup::{CLOCK_SKEW, follower_pods, sanitized};

/// `status.recoverableUntil` changes at most this often.
const STATUS_INTERVAL: Duration = Duration::from_mins(1);
/// A follower reports its delay in whole seconds, rounded down.
const ROUNDING: TimeDelta = TimeDelta::seconds(1);

pub(super) async fn observe(
    observer: &Observer,
    backup: &RivvenBackup,
    now: DateTime<Utc>,
) -> Follower {
    let key = ObjectKey::of(backup);
    let pods = follower_pods(&observer.caches, key.namespace, key.name);
    let newest = pods.iter().max_by_key(|pod| {
        (
            pod.metadata.deletion_timestamp.is_none(),
            pod.creation_timestamp(),
        )
    });
    let status = match newest.and_then(|pod| pod::address(pod, names::PROGRESS_PORT)) {
        Some(address) => follower_status(&observer.brokers, &address)
            .await
            .map_err(|_| "its pod does not answer on port 9191"),
        None => Err("no pod of its Deployment runs"),
    };
    let pod = newest.map(AsRef::as_ref);
    let pod = explain_attempt(&observer.reader, &observer.memory, pod).await;
    let (silence, status) = (status.as_ref().err().copied(), status.as_ref().ok());
    let is_past = |it: &_| (DateTime::UNIX_EPOCH..now + CLOCK_SKEW).contains(it);
    let (behind, behind_since, recoverable_until) = observer.memory.update(key.uid, |state| {
        let progress = state.follower.get_or_insert_with(|| {
            Box::new(FollowerProgress {
                behind: (Instant::now(), Duration::ZERO),
                asked_at: now,
                behind_since: None,
                published: None,
            })
        });
        // A new process counts from its start, so a crash loop must not count as progress.
        if let Some(status) = status.filter(|it| it.recoverable_until.is_some()) {
            progress.asked_at = now;
            progress.behind = (
                Instant::now(),
                Duration::from_secs(status.behind_seconds.into()),
            );
        }
        if let Some(until) = status.and_then(|it| it.recoverable_until).filter(is_past)
            && progress
                .published
                .is_none_or(|(at, before)| until != before && at.elapsed() >= STATUS_INTERVAL)
        {
            progress.published = Some((Instant::now(), until));
        }
        let behind = progress.behind.1 + progress.behind.0.elapsed();
        // Both ends of this difference move, so it would otherwise change the status at every poll.
        let since =
            (now - TimeDelta::from_std(behind).unwrap_or_default()).trunc_subsecs(0) - ROUNDING;
        let is_near = |before: &DateTime<Utc>| {
            (since - *before).num_seconds().unsigned_abs() < STATUS_INTERVAL.as_secs()
        };
        let since = progress.behind_since.filter(is_near).unwrap_or(since);
        progress.behind_since = (behind > Follower::BEHIND_AFTER).then_some(since);
        (
            behind,
            progress.behind_since,
            progress.published.map(|(_, until)| until),
        )
    });
    let is_saving = status.is_some_and(|it| it.recoverable_until.is_some() && it.error.is_none());
    let status = status.cloned().unwrap_or_default();
    let clean = |text: Option<String>| text.map(|it| sanitize(&it, &[]));
    let report = FollowerStatus {
        recoverable_until,
        held_back: clean(status.held_back),
        error: clean(status.error).or(silence.map(str::to_owned)),
        diverged: clean(status.diverged),
        saving_since: status.saving_since.filter(|it| is_saving && is_past(it)),
        missed: status.missed.map(sanitized),
        left_out: clean(status.left_out),
        superseded: clean(status.superseded),
        ..status
    };
    Follower {
        pod,
        is_saving,
        behind,
        behind_since,
        report,
    }
}
