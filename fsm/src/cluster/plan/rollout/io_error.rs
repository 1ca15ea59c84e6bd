//! Replaces a pod whose broker has met an I/O error, because only a new pod checks the volume.

use chrono::TimeDelta;

use crate::cluster::facts::{GuardedDisk, Pod};
use crate::cluster::plan::facts::Facts;

/// An error of the new pod within this time means that the disk is still broken. Further restarts would
/// only interrupt the readers.
const RECOVERED_AFTER: TimeDelta = TimeDelta::minutes(10);

/// A full disk that the proxy guards does not count, because writes resume there without a restart.
pub fn has_failed_write(facts: &Facts<'_>) -> bool {
    facts.canary.refusal().is_some() || disk_with_error(facts).is_some()
}

/// Returns the uid of the pod to replace now. The check needs free space for its repairs.
pub fn pod_to_replace(facts: &Facts<'_>) -> Option<String> {
    let is_due = disk_with_error(facts).is_some_and(|it| !it.is_full);
    let pod = pod(facts).filter(|_| is_due && !facts.observed.paused && !is_replacement(facts))?;
    Some(pod.uid.clone())
}

/// Whether the pod has replaced one with an I/O error, and has not yet shown that the disk works.
pub fn is_replacement(facts: &Facts<'_>) -> bool {
    let replaced = facts.canary.recorded.replaced_pod.as_ref();
    pod(facts)
        .zip(replaced)
        .is_some_and(|(pod, replaced)| pod.uid != *replaced)
}

/// Returns the uid to record as that of the replaced pod.
pub fn replaced_pod(facts: &Facts<'_>) -> Option<String> {
    let ready_since = pod(facts).and_then(|it| it.ready_changed);
    let has_recovered = facts.observed.is_available(0)
        && !facts.faults.has_failed_write
        && ready_since.is_some_and(|since| facts.observed.seen_at - since >= RECOVERED_AFTER);
    let recorded = facts.canary.recorded.replaced_pod.clone();
    let due = facts.faults.pod_to_replace.clone();
    due.or(recorded.filter(|_| !has_recovered))
}

fn disk_with_error<'a>(facts: &Facts<'a>) -> Option<&'a GuardedDisk> {
    let disk = facts.operations.disk.as_ref();
    disk.filter(|it| it.io_error.is_some())
}

fn pod<'a>(facts: &Facts<'a>) -> Option<&'a Pod> {
    facts.observed.broker(0)?.pod.as_ref()
}
