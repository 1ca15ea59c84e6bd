//! Replaces a pod whose broker has met an I/O error, because only a new pod checks the volume.

use std::borrow::Cow;

use chrono::TimeDelta;

use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::{GuardedDisk, Observation, Pod};
use crate::window::Window;

/// An error of the new pod within this time means that the disk is still broken. Further restarts would
/// only interrupt the readers.
const RECOVERED_AFTER: TimeDelta = TimeDelta::minutes(10);

/// Asks the rollout for the replacement as `kubectl rivven restart --now` would, because the released type of
/// its guards has no other input. After a failed write the clients already have an outage, so no restart
/// waits for a window. A mere pause ends without a restart, and so justifies none.
pub fn request_restart<'a>(
    observed: &'a Observation,
    disk: Option<&GuardedDisk>,
    canary: &Canary,
) -> Cow<'a, Observation> {
    if canary.refusal().is_none() && disk.is_none_or(|it| it.io_error.is_none()) {
        return Cow::Borrowed(observed);
    }
    let mut urgent = observed.clone();
    let frees_disk = observed.windows.iter().any(|window| window.frees_disk);
    urgent.windows = vec![Window::always_open(frees_disk)];
    for pod in urgent.brokers.iter_mut().flat_map(|it| &mut it.pod) {
        pod.restart_asked |= pod_to_replace(observed, disk, canary).is_some();
    }
    Cow::Owned(urgent)
}

/// Returns the pod to replace now. The check needs free space for its repairs.
fn pod_to_replace<'a>(
    observed: &'a Observation,
    disk: Option<&GuardedDisk>,
    canary: &Canary,
) -> Option<&'a Pod> {
    let is_due = disk.is_some_and(|it| it.io_error.is_some() && !it.is_full);
    pod(observed).filter(|_| is_due && !observed.paused && !is_replacement(observed, canary))
}

/// Whether the pod has replaced one with an I/O error, and has not yet shown that the disk works.
pub fn is_replacement(observed: &Observation, canary: &Canary) -> bool {
    let replaced = canary.recorded.replaced_pod.as_ref();
    pod(observed)
        .zip(replaced)
        .is_some_and(|(pod, replaced)| pod.uid != *replaced)
}

/// Returns the uid to record as that of the replaced pod.
pub fn replaced_pod(
    observed: &Observation,
    disk: Option<&GuardedDisk>,
    canary: &Canary,
) -> Option<String> {
    if let Some(pod) = pod_to_replace(observed, disk, canary) {
        return Some(pod.uid.clone());
    }
    let ready_since = pod(observed).and_then(|it| it.ready_changed);
    let has_recovered = observed.is_available(0)
        && disk.is_none_or(|it| it.io_error.is_none())
        && canary.refusal().is_none()
        && ready_since.is_some_and(|since| observed.seen_at - since >= RECOVERED_AFTER);
    canary
        .recorded
        .replaced_pod
        .clone()
        .filter(|_| !has_recovered)
}

fn pod(observed: &Observation) -> Option<&Pod> {
    observed.broker(0)?.pod.as_ref()
}
