//! Expands a [`GuardedDisk`] while its broker serves.
//!
//! Kubernetes does not say whether a storage driver needs a detached volume. So an expansion that stalls
//! starts over, once, with the broker stopped.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::claims::{desired_request, usable};
use super::deadlines::GROWS_WITHIN;
use crate::cluster::facts::{Claim, GuardedDisk, Observation, Resize};

/// Chooses between the online and the offline expansion, and presents the claim accordingly. Returns the time
/// until that choice changes.
pub fn choose(seen: &mut Observation, disk: &GuardedDisk) -> Option<Duration> {
    let claim = usable(seen).find(|it| it.capacity < Some(seen.storage_bytes))?;
    let is_stopped = seen
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas == 0);
    let stop_at = stop_at(claim, disk, seen.storage_bytes);
    let is_due = stop_at.is_some_and(|at| at <= seen.seen_at);
    if !is_stopped && !is_due {
        seen.capabilities.online_growth_when_full = true;
        return (stop_at? - seen.seen_at).to_std().ok();
    }
    let claim = seen.brokers.first_mut()?.claim.as_mut()?;
    if stop_at.is_some() {
        start_over(claim);
    } else if disk.stall.as_ref().is_some_and(|it| it.needs_mount) {
        // An error of the node stays on the claim until a pod mounts the volume again.
        claim.resize = Resize::FileSystem;
    }
    None
}

/// Returns when the broker is stopped for a stalled expansion. `None`: that would not help, or was tried.
fn stop_at(claim: &Claim, disk: &GuardedDisk, size: u64) -> Option<DateTime<Utc>> {
    let was_stopped = claim.asked == Some(claim.requested) && !disk.is_asked_online;
    let is_retried = matches!(claim.resize, Resize::Failing { .. } | Resize::FileSystem);
    if was_stopped || !is_retried || claim.requested != desired_request(claim, size) {
        return None;
    }
    // The claim may still have the condition of an earlier request.
    let since = disk
        .stall
        .as_ref()?
        .since
        .max(claim.asked_at.unwrap_or_default());
    since.checked_add_signed(GROWS_WITHIN)
}

/// Hides the request, so that it is repeated once the broker has stopped. That records the stop on the claim,
/// and starts the deadline for the broker's return.
fn start_over(claim: &mut Claim) {
    claim.requested = claim.capacity.unwrap_or(0);
    if claim.resize == Resize::FileSystem {
        let why = "its file system has not grown".to_owned();
        claim.resize = Resize::Failing { why };
    }
}
