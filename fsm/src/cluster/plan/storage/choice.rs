//! Chooses the [`Policy`]. A [`GuardedDisk`] grows while its broker serves.
//!
//! Kubernetes does not say whether a storage driver needs a detached volume. So an expansion that stalls
//! may start over, once, with the broker stopped.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::claims::{desired_request, usable};
use super::deadlines::{self, GROWS_WITHIN};
use super::policy::{Growth, Policy};
use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::{Claim, GuardedDisk, Observation, Operations, Resize};
use crate::phase::Phase;

/// Returns the policy, and the time until a deadline changes it.
pub fn choose_policy(
    observed: &Observation,
    operations: &Operations,
    canary: &Canary,
    now: DateTime<Utc>,
) -> (Policy, Option<Duration>) {
    let mut policy = Policy::of_version(observed);
    let mut changes = Vec::new();
    policy.is_urgent = canary.refusal().is_some();
    if let Some(disk) = &operations.disk {
        policy.is_guarded = true;
        policy.is_urgent |= disk.refusal().is_some();
        policy.full_capacity = disk.figures.filter(|_| disk.is_full).map(|it| it.capacity);
        let too_small = usable(observed).find(|it| it.capacity < Some(observed.storage_bytes));
        if let Some(claim) = too_small.filter(|_| !policy.is_online()) {
            let stop_at = stop_at(claim, disk, policy.is_urgent);
            policy.growth = growth(observed, claim, disk, stop_at.is_some_and(|at| at <= now));
            changes.extend(stop_at);
        }
    }
    let may_lose_records = !policy.is_guarded && canary.state().refusal.is_some();
    for broker in &observed.brokers {
        let deadline = deadlines::of(broker, observed, operations, &policy, may_lose_records);
        match deadline.zip(broker.claim.as_ref()) {
            Some(((at, why), claim)) if at <= now => {
                policy.overdue.insert(claim.name.clone(), why);
            }
            Some(((at, _), _)) => changes.push(at),
            None => {}
        }
    }
    let next = changes.into_iter().filter(|at| *at > now).min();
    (policy, next.and_then(|at| (at - now).to_std().ok()))
}

fn growth(observed: &Observation, claim: &Claim, disk: &GuardedDisk, is_stop_due: bool) -> Growth {
    let is_stopped = observed
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas == 0);
    // A user who ends `spec.stopped` has tried the stop already.
    let was_tried = (claim.asked == Some(claim.requested) && !disk.is_asked_online)
        || observed.recorded == Some(Phase::Pending);
    let is_stalled = matches!(claim.resize, Resize::Failing { .. } | Resize::FileSystem)
        && claim.requested == desired_request(claim, observed.storage_bytes);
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
fn stop_at(claim: &Claim, disk: &GuardedDisk, are_writes_refused: bool) -> Option<DateTime<Utc>> {
    let asked_at = claim
        .asked_at
        .filter(|_| claim.asked == Some(claim.requested));
    let since = match claim.resize {
        // The resizer renews the error's time at each retry, so the time of our request counts. The stop
        // is a guess, because a cloud's cooldown looks the same.
        Resize::Failing { .. } if are_writes_refused => asked_at,
        // This condition is set once, when the volume has grown, and asks for a new mount. The claim may
        // still have that of an earlier request.
        Resize::FileSystem => asked_at.max(Some(disk.stall.as_ref()?.since)),
        _ => None,
    };
    since?.checked_add_signed(GROWS_WITHIN)
}
