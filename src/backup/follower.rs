//! Asks the pod of a continuous backup how far it is.

use std::time::Duration;

use chrono::{DateTime, SubsecRound, TimeDelta, Utc};
use kube::ResourceExt;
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
    let mut follower = Follower {
        pod: explain_attempt(
            &observer.reader,
            &observer.memory,
            newest.map(AsRef::as_ref),
        )
        .await,
        ..Follower::default()
    };
    observer.memory.update(key.uid, |state| {
        let progress = state.follower.get_or_insert_with(|| {
            Box::new(FollowerProgress {
                behind: (Instant::now(), Duration::ZERO),
                asked_at: now,
                behind_since: None,
                published: None,
            })
        });
        match status {
            Ok(status) => {
                // A new process counts from its start, so a crash loop must not count as progress.
                if status.recoverable_until.is_some() {
                    progress.asked_at = now;
                    progress.behind = (
                        Instant::now(),
                        Duration::from_secs(status.behind_seconds.into()),
                    );
                }
                let is_past = |it: &_| (DateTime::UNIX_EPOCH..now + CLOCK_SKEW).contains(it);
                let until = status.recoverable_until.filter(is_past);
                if let Some(until) = until
                    && progress.published.is_none_or(|(at, before)| {
                        until != before && at.elapsed() >= STATUS_INTERVAL
                    })
                {
                    progress.published = Some((Instant::now(), until));
                }
                follower.is_saving = status.recoverable_until.is_some() && status.error.is_none();
                follower.error = status.error.map(|error| sanitize(&error, &[]));
                follower.held_back = status.held_back.map(|what| sanitize(&what, &[]));
                follower.diverged = status.diverged.map(|what| sanitize(&what, &[]));
                follower.loss_times = status.loss_times;
                follower.noticed_times = status.noticed_times.unwrap_or_default();
                follower.owner = status.owner;
                follower.saving_since = status
                    .saving_since
                    .filter(|it| follower.is_saving && is_past(it));
                follower.missed = status.missed.map(sanitized);
                follower.superseded = status.superseded.map(|what| sanitize(&what, &[]));
                follower.left_out = status.left_out.map(|names| sanitize(&names, &[]));
            }
            Err(why) => follower.error = Some(why.to_owned()),
        }
        follower.behind = progress.behind.1 + progress.behind.0.elapsed();
        // Both ends of this difference move, so it would otherwise change the status at every poll.
        let behind = TimeDelta::from_std(follower.behind).unwrap_or_default();
        let since = (now - behind).trunc_subsecs(0) - ROUNDING;
        let is_near = |before: &DateTime<Utc>| {
            (since - *before).num_seconds().unsigned_abs() < STATUS_INTERVAL.as_secs()
        };
        progress.behind_since = progress
            .behind_since
            .filter(|it| is_near(it) && follower.is_behind())
            .or(follower.is_behind().then_some(since));
        follower.behind_since = progress.behind_since;
        follower.recoverable_until = progress.published.map(|(_, until)| until);
    });
    follower
}
