//! Diagnoses a Job from its pods. Each pod is one attempt.

use chrono::{DateTime, Utc};
use rivven_contract::backup::exit::{FOREIGN_ARCHIVE, VOLUME_FULL};

use super::pod::{Container, Pod};
use super::pod_fault::pod_fault;
use crate::status::{Cause, Reason};

/// Whether another attempt may succeed although nobody acts, as when the archive can be reached again.
pub fn may_pass(failed: &Pod) -> bool {
    failed.last_exit.as_ref().is_none_or(|exit| {
        exit.reason != "OOMKilled" && !(FOREIGN_ARCHIVE..=VOLUME_FULL).contains(&exit.code)
    })
}

/// Diagnoses the last failed attempt, or else the running one. `what` has the name of the Job's task for
/// the message, and the reason to report if it failed.
pub fn trouble(
    what: (&str, Reason),
    failed: Option<&Pod>,
    running: Option<&Pod>,
    now: DateTime<Utc>,
) -> Option<Cause> {
    let of_next = || {
        let pod = running?;
        // The kubelet reports the container's exit shortly before it marks the pod Succeeded or Failed.
        match &pod.last_exit {
            Some(exit) if exit.code == 0 => return None,
            Some(_) if pod.container == Container::Terminated => return Some(failure(what, pod)),
            _ => {}
        }
        let (reason, message) = pod_fault(pod, None, now)?;
        Some(Cause::new(reason, format!("the {}: {message}", what.0)))
    };
    failed.map(|pod| failure(what, pod)).or_else(of_next)
}

fn failure((what, reason): (&str, Reason), pod: &Pod) -> Cause {
    let Some(exit) = &pod.last_exit else {
        let why = pod.failed.as_deref().unwrap_or_default();
        return Cause::new(reason, format!("the {what} did not finish: {why}"));
    };
    if exit.reason == "OOMKilled" {
        let message = format!("the {what} was killed for using more memory than its limit");
        return Cause::new(Reason::OutOfMemory, message);
    }
    let words = match exit.log.as_str() {
        "" => format!("it exited with code {} ({})", exit.code, exit.reason),
        log => log.to_owned(),
    };
    let reason = if reason == Reason::BackupFailed && exit.code == FOREIGN_ARCHIVE {
        Reason::ArchiveOwnedByAnotherCluster
    } else {
        reason
    };
    // Each attempt has its own pod, so there is no previous container for `-p`.
    let command = exit.command.trim_end_matches(" -p");
    let message = format!("the {what} failed: {words} (full log: `{command}`)");
    Cause::new(reason, message)
}
