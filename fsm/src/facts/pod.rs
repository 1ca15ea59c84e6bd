//! The pod of a broker, a worker or a Job, as the kubelet and the scheduler report it.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};

/// How long a pod may take to become ready.
pub(crate) const READY_WITHIN: Duration = Duration::from_mins(10);
/// How long a changed pod may take to start, before the operator returns to the last spec that ran.
pub(crate) const START_DEADLINE: TimeDelta = TimeDelta::minutes(5);
/// How long a pod may outlive the grace period that it was given to stop.
const STOPPED_WITHIN: TimeDelta = TimeDelta::minutes(1);

/// The waiting reason of a container that runs, while another one keeps its pod from being ready.
pub(super) const HELD_UP: &str = "ContainersNotReady";

/// The state of the broker's container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Container {
    /// The kubelet reports nothing yet.
    Unreported,
    /// The container is waiting, for a reason such as `ImagePullBackOff` or `CrashLoopBackOff`.
    Waiting {
        reason: String,
        message: String,
    },
    Running,
    /// The container has exited, and the kubelet has not restarted it.
    Terminated,
}

/// How the container exited the last time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastExit {
    pub code: i32,
    /// The kubelet's reason (`Error`, `OOMKilled`, `Completed`).
    pub reason: String,
    /// The log line that explains the exit, with secrets redacted. Empty if there is none.
    pub log: String,
    /// The command that shows the whole log.
    pub command: String,
}

/// Why a pod that should exist does not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum MissingPod {
    /// The pod has not been created yet, and there is no error.
    #[default]
    Expected,
    /// The pod's creation is delayed. Kubernetes retries, and may succeed.
    Delayed { why: String },
    /// The API server refuses to create the pod.
    Refused { why: String },
}

/// The scheduler found no node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unschedulable {
    /// The scheduler's message.
    pub message: String,
    pub since: DateTime<Utc>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Pod {
    /// Sent as a precondition when the pod is evicted.
    pub uid: String,
    /// The label `controller-revision-hash`.
    pub revision: String,
    /// The condition `Ready`.
    pub ready: bool,
    /// When the `Ready` condition last changed.
    pub ready_changed: Option<DateTime<Utc>>,
    pub created: DateTime<Utc>,
    /// The pod has no controller, because its StatefulSet is being replaced.
    pub orphan: bool,
    /// A user requested a restart with the annotation on the pod.
    pub restart_asked: bool,
    /// What holds back the pod's removal: the API server's message, if it has refused the eviction for longer
    /// than a broker takes to become ready, or the finalizers of a terminating pod that has stopped.
    pub held: Option<String>,
    pub terminating: bool,
    /// When the pod's termination grace period ends.
    pub gone_by: Option<DateTime<Utc>>,
    pub unschedulable: Option<Unschedulable>,
    /// Why the pod failed (evicted, node lost), if it did. A failed pod never runs again.
    pub failed: Option<String>,
    pub container: Container,
    pub restarts: u32,
    pub last_exit: Option<LastExit>,
}

impl Pod {
    /// Records `why` another container keeps the pod from starting or from being ready. A fault of the
    /// pod's own container comes first.
    pub fn hold_up(&mut self, why: String) {
        if let Some(failure) = &mut self.failed {
            if failure.is_empty() {
                *failure = why;
            }
            return;
        }
        let reason = match &self.container {
            Container::Running => HELD_UP,
            Container::Waiting { reason, .. } if is_normal_start(reason) => "ContainerCreating",
            _ => return,
        };
        self.container = Container::Waiting {
            reason: reason.to_owned(),
            message: why,
        };
    }

    /// Whether its own container runs, while another one keeps it from being ready.
    pub(crate) const fn is_held_up(&self) -> bool {
        // `==` on strings is not const, and `has_started` is.
        matches!(&self.container, Container::Waiting { reason, .. } if reason.as_str().eq_ignore_ascii_case(HELD_UP))
    }

    /// Whether the pod is ready and not terminating. A failed pod is not up, even if it still shows
    /// Ready.
    pub const fn is_up(&self) -> bool {
        self.ready && !self.terminating && self.failed.is_none()
    }

    /// Whether the pod has been unready for longer than a start may take. The time counts from the last
    /// change of readiness, so an old pod that is briefly unready is not overdue.
    pub fn is_overdue(&self, now: DateTime<Utc>) -> bool {
        let since = self.ready_changed.unwrap_or(self.created);
        !self.ready
            && now
                .signed_duration_since(since)
                .to_std()
                .unwrap_or_default()
                > READY_WITHIN
    }

    /// Whether the pod still exists well after its grace period ended. Its node may be lost.
    pub(crate) fn is_stuck_terminating(&self, now: DateTime<Utc>) -> bool {
        self.gone_by.is_some_and(|by| now - by > STOPPED_WITHIN)
    }

    /// Returns the time until a terminating pod counts as stuck.
    pub(crate) fn time_to_stop(&self, now: DateTime<Utc>) -> Option<Duration> {
        let left = (STOPPED_WITHIN - (now - self.gone_by?)).to_std().ok()?;
        Some(left + Duration::from_secs(1))
    }

    /// Whether the pod's container has ever started. `None`: the kubelet has not reported yet.
    pub const fn has_started(&self) -> Option<bool> {
        match self.container {
            _ if self.restarts > 0 || self.last_exit.is_some() || self.is_held_up() => Some(true),
            Container::Running | Container::Terminated => Some(true),
            Container::Unreported if self.unschedulable.is_none() => None,
            Container::Unreported | Container::Waiting { .. } => Some(false),
        }
    }

    /// Whether the container was OOM-killed, or is killed at each start, for example while it replays a
    /// long write-ahead log. It serves no clients, so a new pod causes no downtime.
    pub fn is_killed_at_start(&self) -> bool {
        const SIGKILL: i32 = 137;
        let is_killed = self.last_exit.as_ref().is_some_and(|exit| {
            exit.reason == "OOMKilled" || (exit.code == SIGKILL && self.is_backing_off())
        });
        is_killed
            && !self.ready
            && !self.terminating
            && self.container != Container::Running
            && !self.is_held_up()
    }

    /// Whether the pod is starting, with no error so far.
    pub fn is_starting(&self) -> bool {
        let container_starts = match &self.container {
            Container::Unreported | Container::Running => self.last_exit.is_none(),
            Container::Waiting { reason, .. } => is_normal_start(reason),
            Container::Terminated => false,
        };
        container_starts && !self.ready && self.unschedulable.is_none() && self.failed.is_none()
    }

    /// Whether the kubelet backs off. A single exit or a failed pull does not count: it may be
    /// transient, and the kubelet retries at once.
    pub fn is_backing_off(&self) -> bool {
        match &self.container {
            Container::Waiting { reason, .. } => {
                !is_normal_start(reason) && reason != "ErrImagePull"
            }
            Container::Unreported | Container::Running | Container::Terminated => false,
        }
    }
}

/// Whether this waiting reason is part of a normal container start.
fn is_normal_start(reason: &str) -> bool {
    matches!(reason, "" | "ContainerCreating" | "PodInitializing")
}
