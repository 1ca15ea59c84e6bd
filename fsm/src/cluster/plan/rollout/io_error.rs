//! Replaces a pod whose broker has met an I/O error, because only a new pod checks the volume.

use chrono::TimeDelta;

use crate::cluster::observation::{GuardedDisk, Observation};

/// An error of the new pod within this time means that the disk is still broken. Further restarts would
/// only interrupt the readers.
const RECOVERED_AFTER: TimeDelta = TimeDelta::minutes(10);

/// A full disk that the proxy guards does not count, because writes resume there without a restart.
pub(crate) fn has_failed_write(observed: &Observation) -> bool {
    observed.recovery.canary.refusal().is_some() || disk_with_error(observed).is_some()
}

/// Returns the uid of the pod to replace now. The check needs free space for its repairs.
pub(crate) fn pod_to_replace(observed: &Observation) -> Option<String> {
    let is_due = disk_with_error(observed).is_some_and(|it| !it.is_full);
    let pod = observed
        .pod(0)
        .filter(|_| is_due && !observed.spec.paused && !is_replacement(observed))?;
    Some(pod.uid.clone())
}

/// Whether the pod has replaced one with an I/O error, and has not yet shown that the disk works.
pub(crate) fn is_replacement(observed: &Observation) -> bool {
    let replaced = observed.recovery.canary.recorded.replaced_pod.as_ref();
    observed
        .pod(0)
        .zip(replaced)
        .is_some_and(|(pod, replaced)| pod.uid != *replaced)
}

/// Returns the uid to record as that of the replaced pod.
pub(crate) fn replaced_pod(observed: &Observation) -> Option<String> {
    let ready_since = observed.pod(0).and_then(|it| it.ready_changed);
    let has_recovered = observed.is_available(0)
        && !has_failed_write(observed)
        && ready_since.is_some_and(|since| observed.meta.now - since >= RECOVERED_AFTER);
    let recorded = observed.recovery.canary.recorded.replaced_pod.clone();
    let due = pod_to_replace(observed);
    due.or(recorded.filter(|_| !has_recovered))
}

fn disk_with_error(observed: &Observation) -> Option<&GuardedDisk> {
    let disk = observed.storage.disk.as_ref();
    disk.filter(|it| it.io_error.is_some())
}
