//! Chooses the [`Policy`]. A [`GuardedDisk`] grows while its broker serves.
//!
//! Kubernetes does not say whether a storage driver needs a detached volume. So an expansion that stalls
//! may start over, once, with the broker stopped.

use chrono::{DateTime, Utc};

use super::claims::{desired_request, usable};
use super::deadlines::{self, GROWS_WITHIN};
use super::mounts::{self, Mounts};
use super::policy::{Growth, NodeFailure, Policy};
use crate::cluster::observation::{GuardedDisk, Observation, ResizeReport};
use crate::facts::{Claim, Resize};
use crate::phase::Phase;

pub(crate) fn choose_policy(observed: &Observation) -> Policy {
    let now = observed.meta.now;
    let mut policy = Policy::of_version(observed);
    let mounts = Mounts::of(observed);
    let mut changes = Vec::new();
    policy.is_urgent = observed.recovery.canary.refusal().is_some();
    if let Some(disk) = &observed.storage.disk {
        policy.is_guarded = true;
        policy.is_urgent |= disk.refusal().is_some();
        policy.full_capacity = disk.figures.filter(|_| disk.is_full).map(|it| it.capacity);
        let too_small = usable(observed).find(|it| it.capacity < Some(observed.spec.storage_bytes));
        if let Some(claim) = too_small.filter(|_| !policy.is_online()) {
            let stop_at = stop_at(
                claim,
                disk,
                observed.storage.expansions.get(&0),
                policy.is_urgent,
            );
            policy.growth = growth(observed, claim, disk, stop_at.is_some_and(|at| at <= now));
            changes.extend(stop_at);
        }
    }
    policy.may_lose_records = mounts.may_lose_records();
    add_reports(&mut policy, &mounts);
    for broker in &observed.brokers {
        let deadline = deadlines::of(broker, observed, &policy);
        match deadline.zip(broker.claim.as_ref()) {
            Some(((at, why), claim)) if at <= now => {
                policy.overdue.insert(claim.name.clone(), why);
            }
            Some(((at, _), _)) => changes.push(at),
            None => {}
        }
    }
    let next = changes.into_iter().filter(|at| *at > now).min();
    policy.changes_in = next.and_then(|at| (at - now).to_std().ok());
    policy
}

fn add_reports(policy: &mut Policy, mounts: &Mounts<'_>) {
    for (broker, claim, report) in mounts.reports() {
        if let Some(warning) = &report.warning {
            policy.warnings.insert(claim.name.clone(), warning.clone());
        }
        let Some(cause) = mounts::node_failure(claim, report) else {
            continue;
        };
        // A retry could grow the disk under this pod. A driver that needs a new mount gets only one.
        let is_exposed = broker.pod.as_ref().is_some_and(|pod| {
            pod.is_up() && (!report.needs_new_mount() || Some(pod.created) < report.pending_since)
        });
        let needs_stop = match policy.growth {
            Growth::Online | Growth::AtNextMount => false,
            Growth::Offline => policy.may_lose_records && is_exposed,
            Growth::OfflineRetry => true,
        };
        policy
            .node_failures
            .insert(claim.name.clone(), NodeFailure { cause, needs_stop });
    }
}

fn growth(observed: &Observation, claim: &Claim, disk: &GuardedDisk, is_stop_due: bool) -> Growth {
    let is_stopped = observed.objects.replicas() == Some(0);
    // A user who ends `spec.stopped` has tried the stop already.
    let was_tried = (claim.asked == Some(claim.requested) && !disk.is_asked_online)
        || observed.meta.last_phase == Some(Phase::Pending);
    let is_stalled = matches!(claim.resize, Resize::Failing { .. } | Resize::FileSystem)
        && claim.requested == desired_request(claim, observed.spec.storage_bytes);
    if is_stalled && !was_tried && (is_stop_due || is_stopped) {
        Growth::OfflineRetry
    } else if !is_stopped {
        Growth::Online
    } else if disk.stall.as_ref().is_some_and(|it| it.needs_mount) {
        Growth::AtNextMount
    } else {
        Growth::Offline
    }
}

/// Returns from when a stall justifies stopping the broker.
fn stop_at(
    claim: &Claim,
    disk: &GuardedDisk,
    report: Option<&ResizeReport>,
    are_writes_refused: bool,
) -> Option<DateTime<Utc>> {
    let asked_at = claim.requested_at();
    let needs_mount =
        claim.resize == Resize::FileSystem || report.is_some_and(ResizeReport::needs_new_mount);
    let since = match claim.resize {
        // `FileSystemResizePending` is set once, when the volume has grown. The claim may still have that of an
        // earlier request.
        _ if needs_mount => asked_at.max(Some(disk.stall.as_ref()?.since)),
        // The resizer renews the error's time at each retry, so the time of our request counts. The stop
        // is a guess, because a cloud's cooldown looks the same.
        Resize::Failing { .. } if are_writes_refused => asked_at,
        _ => None,
    };
    since?.checked_add_signed(GROWS_WITHIN)
}
