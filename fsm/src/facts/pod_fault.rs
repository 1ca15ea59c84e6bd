//! Diagnoses a pod from the reports of the kubelet and the scheduler.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::pod::{Container, HELD_UP, Pod, Unschedulable};
use super::volume::Claim;
use crate::status::Reason;
use crate::text::count;

/// How long a pod may wait for the scheduler before that is a fault. The first attempts fail while
/// a volume is provisioned or an autoscaler adds a node.
pub(crate) const SCHEDULING_GRACE: Duration = Duration::from_secs(10);

/// Returns a pod's fault that waiting does not resolve. `claim` is the pod's volume claim, if any.
pub fn pod_fault(pod: &Pod, claim: Option<&Claim>, now: DateTime<Utc>) -> Option<(Reason, String)> {
    if let Some(why) = &pod.failed {
        return Some((
            Reason::PodFailed,
            format!("its pod failed and is being replaced: {why}"),
        ));
    }
    // A ready pod has been scheduled, even if an older condition disagrees.
    if pod.ready {
        return None;
    }
    if let Some(unschedulable) = &pod.unschedulable {
        return scheduling_failure(unschedulable, claim, now);
    }
    if pod
        .last_exit
        .as_ref()
        .is_some_and(|exit| exit.reason == "OOMKilled")
    {
        let restarts = count(pod.restarts, "restart");
        let message = format!(
            "it was killed for using more memory than resources.limits.memory allows, {restarts} so far"
        );
        return Some((Reason::OutOfMemory, message));
    }
    match &pod.container {
        Container::Waiting { reason, message } => waiting_failure(pod, reason, message),
        Container::Terminated => Some((Reason::BrokerExited, last_exit(pod))),
        Container::Unreported | Container::Running => None,
    }
}

fn scheduling_failure(
    unschedulable: &Unschedulable,
    claim: Option<&Claim>,
    now: DateTime<Utc>,
) -> Option<(Reason, String)> {
    let waited = now
        .signed_duration_since(unschedulable.since)
        .to_std()
        .unwrap_or_default();
    if waited < SCHEDULING_GRACE {
        return None;
    }
    let why = &unschedulable.message;
    // Some storage classes provision a volume only after its pod is scheduled. Then the claim waits for
    // the scheduler, and not the other way round.
    let by_volume = why.contains("olume");
    Some(match claim {
        Some(claim) if !claim.bound && by_volume => (
            Reason::VolumeNotBound,
            format!("volume claim {} is not bound: {why}", claim.name),
        ),
        _ if why.contains("persistentvolumeclaim") && why.contains("not found") => (
            Reason::PrerequisiteMissing,
            format!("its volume claim does not exist; create it: {why}"),
        ),
        _ => (
            Reason::Unschedulable,
            format!("its pod cannot be scheduled: {why}"),
        ),
    })
}

fn waiting_failure(pod: &Pod, reason: &str, message: &str) -> Option<(Reason, String)> {
    let code = match reason {
        "ErrImagePull"
        | "ImagePullBackOff"
        | "InvalidImageName"
        | "ErrImageNeverPull"
        | "RegistryUnavailable" => Reason::ImagePullFailed,
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            Reason::ContainerConfigError
        }
        // The kubelet reports the cause in an Event, which the operator copies into `message`.
        "ContainerCreating" if !message.is_empty() => {
            return Some((
                Reason::PodCannotStart,
                format!("its pod cannot start: {message}"),
            ));
        }
        HELD_UP => {
            return Some((
                Reason::PodCannotStart,
                format!("its pod is not ready: {message}"),
            ));
        }
        "CrashLoopBackOff" => return Some((Reason::CrashLoop, last_exit(pod))),
        _ => return None,
    };
    Some((code, format!("{reason}: {message}")))
}

fn last_exit(pod: &Pod) -> String {
    let Some(exit) = &pod.last_exit else {
        return "it exited".to_owned();
    };
    let words = match exit.log.trim() {
        "" => String::new(),
        log => format!("; its last output: {log}"),
    };
    let full_log = match exit.command.as_str() {
        "" => String::new(),
        command => format!(" (full log: `{command}`)"),
    };
    format!(
        "it exited with code {} ({}){words}{full_log}",
        exit.code, exit.reason
    )
}
