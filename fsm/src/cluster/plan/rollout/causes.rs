//! The table of why a broker restarts, which guards apply, and whether it waits for a maintenance window.

use chrono::{DateTime, TimeDelta, Utc};

use super::guards::{ROLLOUT_GUARDS, RolloutGuard};
use super::restart::Restart;
use super::silent;
use crate::cluster::observation::{Partitions, Spec};
use crate::facts::{Pod, StatefulSet};
use crate::status::Reason;
use crate::window;

/// The minimum uptime before a broker restarts to free its disk. This allows one restart in each nightly
/// window, however long the window is.
const DISK_FREED_AFTER: TimeDelta = TimeDelta::hours(20);

/// A row of [`RESTART_CAUSES`].
pub struct RestartCause {
    /// Describes the cause, for the generated documentation.
    pub when: &'static str,
    applies: fn(&Restart<'_>) -> bool,
    /// Whether this cause alone restarts a broker. Otherwise it only lets a due restart run sooner.
    pub is_sufficient: bool,
    pub priority: Priority,
    counts_as: State,
    pub waits_for_window: bool,
}

/// Where a restart stands among the other changes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// It outranks every part of a change.
    Emergency,
    /// It belongs to the first part, so it waits for no expansion and no scaling.
    Repair,
    /// It runs after the volumes have grown, and after the steps that add brokers.
    Upgrade,
}

/// The state of the broker, which selects the guards.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Serving,
    Unavailable,
    /// Its pod is ready, but it does not answer the operator. It gets the guards of an unavailable broker.
    /// The row counts only if all of them pass, so that the status reports the silence until then.
    Unreachable,
}

/// Why a broker restarts. The first row that applies counts. `docs/reference/guards.md` shows this table.
pub const RESTART_CAUSES: &[RestartCause] = &[
    RestartCause {
        when: "the broker's certificate has expired, and its next pod has a valid one or needs none",
        applies: has_expired_certificate,
        is_sufficient: false,
        priority: Priority::Emergency,
        counts_as: State::Unreachable,
        waits_for_window: false,
    },
    RestartCause {
        when: "the broker is unavailable",
        applies: |it| it.broker.is_unavailable(),
        is_sufficient: false,
        priority: Priority::Repair,
        counts_as: State::Unavailable,
        waits_for_window: false,
    },
    RestartCause {
        when: "the only broker does not answer, awaits its `restart --now`, and keeps its version",
        applies: silent::may_restart,
        is_sufficient: false,
        priority: Priority::Repair,
        counts_as: State::Unreachable,
        waits_for_window: false,
    },
    RestartCause {
        when: "the broker has met an I/O error, its disk has space, and its pod is not already a replacement",
        applies: |it| it.context.faults.pod_to_replace.as_ref() == Some(&it.pod.uid),
        is_sufficient: true,
        priority: Priority::Upgrade,
        counts_as: State::Serving,
        waits_for_window: false,
    },
    RestartCause {
        when: "a write has failed, or a broker still awaits its `restart --now`",
        applies: |it| it.context.skips_windows(),
        is_sufficient: false,
        priority: Priority::Upgrade,
        counts_as: State::Serving,
        waits_for_window: false,
    },
    RestartCause {
        when: "the pod is outdated, after an edit or a request to restart all brokers",
        applies: |it| is_outdated(it.pod, it.context.observed.objects.stateful_set.as_ref()),
        is_sufficient: true,
        priority: Priority::Upgrade,
        counts_as: State::Serving,
        waits_for_window: true,
    },
    RestartCause {
        when: "the restart of this broker was requested",
        applies: |it| it.pod.restart_asked,
        is_sufficient: true,
        priority: Priority::Upgrade,
        counts_as: State::Serving,
        waits_for_window: true,
    },
    RestartCause {
        when: "an open window frees the disk of a standalone broker that has run for 20 hours",
        applies: frees_disk,
        is_sufficient: true,
        priority: Priority::Upgrade,
        counts_as: State::Serving,
        waits_for_window: true,
    },
];

impl RestartCause {
    /// The guards that must pass before a broker restarts for this cause.
    pub fn guards(&self) -> impl Iterator<Item = &'static RolloutGuard> {
        ROLLOUT_GUARDS.iter().filter(|guard| {
            let is_skipped =
                guard.reason == Reason::OutsideMaintenanceWindow && !self.waits_for_window;
            !is_skipped && guard.applies_to.includes(self.is_serving())
        })
    }

    pub(super) fn is_serving(&self) -> bool {
        self.counts_as == State::Serving
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.counts_as == State::Unreachable
    }
}

impl Restart<'_> {
    pub(super) fn is_due(&self) -> bool {
        let mut sufficient = RESTART_CAUSES.iter().filter(|it| it.is_sufficient);
        sufficient.any(|it| (it.applies)(self))
    }

    /// The first row that applies, apart from those for an unreachable broker.
    pub fn cause(&self) -> Option<&'static RestartCause> {
        let mut regular = RESTART_CAUSES.iter().filter(|it| !it.is_unreachable());
        regular.find(|it| (it.applies)(self))
    }

    pub(super) fn cause_with(&self, priority: Priority) -> Option<&'static RestartCause> {
        let mut rows = RESTART_CAUSES.iter().filter(|it| it.priority == priority);
        rows.find(|it| (it.applies)(self))
    }
}

fn has_expired_certificate(restart: &Restart<'_>) -> bool {
    let tls = &restart.context.observed.security.tls;
    tls.expired_pods.contains(&restart.pod.uid) && tls.next_pod_can_serve
}

fn is_outdated(pod: &Pod, set: Option<&StatefulSet>) -> bool {
    let desired = set.and_then(|it| it.update_revision.as_ref());
    desired.is_some_and(|desired| pod.revision != *desired)
}

/// A standalone broker writes each record to both its write-ahead log and a segment, and empties the log only
/// when it starts.
fn has_log_to_free(pod: &Pod, partitions: &Partitions, now: DateTime<Utc>) -> bool {
    *partitions == Partitions::Unreplicated && now - pod.created >= DISK_FREED_AFTER
}

pub(super) fn frees_disk(Restart { context, pod, .. }: &Restart<'_>) -> bool {
    let observed = context.observed;
    let (windows, now) = (&observed.spec.windows, observed.meta.now);
    // The restart that `--now` has requested frees the disk anyway.
    if !has_log_to_free(pod, &observed.membership.partitions, now) || context.is_requested_now() {
        return false;
    }
    if context.faults.has_failed_write {
        return windows.iter().any(|window| window.frees_disk);
    }
    window::frees_disk(windows, now)
}

/// Whether this pod is to restart even without a fault. The operator asks that before it observes the faults.
pub fn is_restart_planned(
    pod: &Pod,
    spec: &Spec,
    set: Option<&StatefulSet>,
    partitions: &Partitions,
    now: DateTime<Utc>,
) -> bool {
    let frees_disk =
        has_log_to_free(pod, partitions, now) && window::frees_disk(&spec.windows, now);
    is_outdated(pod, set) || pod.restart_asked || frees_disk
}
