//! The safety checks that must pass before a broker restarts.

use std::time::Duration;

use super::restart::Restart;
use crate::cluster::observation::Observation;
use crate::facts::{Answer, Broker};
use crate::reconcile::Group;
use crate::status::{Cause, Reason};
use crate::window;

/// The brokers to which a guard applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppliesTo {
    Every,
    /// Brokers that may be serving, so that a restart affects clients. A broker that is known to be
    /// unavailable skips these guards; otherwise several broken brokers could never heal.
    Serving,
    Unavailable,
}

impl AppliesTo {
    pub(crate) const fn includes(self, is_serving: bool) -> bool {
        match self {
            Self::Every => true,
            Self::Serving => is_serving,
            Self::Unavailable => !is_serving,
        }
    }
}

/// A row of [`ROLLOUT_GUARDS`].
pub struct RolloutGuard {
    pub reason: Reason,
    pub applies_to: AppliesTo,
    pub(crate) refuses: fn(&Restart<'_>) -> Option<String>,
}

impl RolloutGuard {
    /// Returns the refusal of this guard. The restart's cause says whether the guard applies.
    pub fn check(&self, next: &Restart<'_>) -> Option<Cause> {
        let message = (self.refuses)(next).filter(|_| Group::Restart.is_on(self.reason))?;
        Some(Cause::new(self.reason, message))
    }
}

pub const ROLLOUT_GUARDS: &[RolloutGuard] = &[
    RolloutGuard {
        reason: Reason::Paused,
        applies_to: AppliesTo::Every,
        refuses: paused,
    },
    RolloutGuard {
        reason: Reason::RolloutHalted,
        applies_to: AppliesTo::Every,
        refuses: halted,
    },
    RolloutGuard {
        reason: Reason::BrokerRestarting,
        applies_to: AppliesTo::Every,
        refuses: already_restarting,
    },
    RolloutGuard {
        reason: Reason::TokenRefused,
        applies_to: AppliesTo::Serving,
        refuses: token_refused,
    },
    RolloutGuard {
        reason: Reason::BrokerSilent,
        applies_to: AppliesTo::Serving,
        refuses: silent,
    },
    RolloutGuard {
        reason: Reason::BrokerNotReady,
        applies_to: AppliesTo::Serving,
        refuses: briefly_unhealthy,
    },
    RolloutGuard {
        reason: Reason::AnotherBrokerDown,
        applies_to: AppliesTo::Serving,
        refuses: another_not_available,
    },
    RolloutGuard {
        reason: Reason::BrokersStarting,
        applies_to: AppliesTo::Unavailable,
        refuses: another_restarting,
    },
    RolloutGuard {
        reason: Reason::PartitionsUnknown,
        applies_to: AppliesTo::Serving,
        refuses: partitions_unknown,
    },
    RolloutGuard {
        reason: Reason::LoginRefused,
        applies_to: AppliesTo::Serving,
        refuses: login_refused,
    },
    RolloutGuard {
        reason: Reason::ReplicaOutOfSync,
        applies_to: AppliesTo::Serving,
        refuses: replicas_out_of_sync,
    },
    RolloutGuard {
        reason: Reason::BrokerSettling,
        applies_to: AppliesTo::Serving,
        refuses: another_settling,
    },
    RolloutGuard {
        reason: Reason::OutsideMaintenanceWindow,
        applies_to: AppliesTo::Serving,
        refuses: no_window,
    },
];

fn paused(next: &Restart<'_>) -> Option<String> {
    let is_paused = next.context.observed.spec.paused;
    is_paused.then(|| "reconciliation is paused".to_owned())
}

/// A halted rollout leaves the broken broker for the user to inspect, and restarts no other. A single
/// broker returns to the last spec that ran, because nothing else can serve.
fn halted(next: &Restart<'_>) -> Option<String> {
    let observed = next.context.observed;
    let halt = observed.halt().filter(|_| observed.spec.replicas > 1)?;
    (!next.pod.restart_asked).then(|| halt.message.clone())
}

fn already_restarting(next: &Restart<'_>) -> Option<String> {
    next.pod
        .terminating
        .then(|| format!("broker {} is stopping", next.broker.ordinal))
}

/// A restarted broker gets the new token, and the brokers with the old token reject it. Restarting them
/// one by one would lose the majority.
fn token_refused(next: &Restart<'_>) -> Option<String> {
    let Answer::TokenRefused { remedy } = &next.broker.answer else {
        return None;
    };
    Some(format!(
        "broker {} rejects the operator's token; {remedy}",
        next.broker.ordinal
    ))
}

fn silent(next: &Restart<'_>) -> Option<String> {
    let ordinal = next.broker.ordinal;
    let is_silent = matches!(
        next.broker.answer,
        Answer::NotAsked | Answer::Missing { .. }
    );
    is_silent
        .then(|| format!("broker {ordinal} has not answered the operator, so the impact of its restart is not known"))
}

/// Prevents a race with an election, during which every broker reports that it is unhealthy.
///
/// Example: broker 2 was restarted and is catching up, so only 0 and 1 are in sync. The leader is lost,
/// and all three report that they are unhealthy. If broker 1 counted as unavailable, it would skip the
/// other guards, and its restart would leave one replica in sync.
fn briefly_unhealthy(next: &Restart<'_>) -> Option<String> {
    let ordinal = next.broker.ordinal;
    matches!(next.broker.answer, Answer::Reported { healthy: false, .. })
        .then(|| format!("broker {ordinal} reports that it is not healthy, which may be temporary"))
}

/// Only one broker may be unavailable at a time.
fn another_not_available(next: &Restart<'_>) -> Option<String> {
    next.context.observed.not_available(next.others())
}

/// Unavailable brokers also restart one at a time, because another broker's restart may be why they are
/// unavailable.
///
/// Example: broker 0 crashes, and broker 1 restarts. Broker 2 is fine, but has no majority, so it
/// reports that it is unhealthy. It recovers when broker 1 is back. Restarting it would only prolong the
/// outage.
fn another_restarting(next: &Restart<'_>) -> Option<String> {
    let observed = next.context.observed;
    let is_restarting = |ordinal: &u32| {
        observed
            .broker(*ordinal)
            .is_none_or(|it| it.is_restarting() && !needs_repair(it, observed))
    };
    // A broker that has yet to be added is not restarting: the scale-out waits for this repair.
    let created = observed.objects.replicas().unwrap_or(0);
    let restarting = next
        .others()
        .filter(|it| *it < created)
        .find(is_restarting)?;
    Some(format!("broker {restarting} is restarting"))
}

/// An outdated pod that has been unready and silent for too long may never answer, for example because its
/// certificate has expired. Two such brokers would wait for each other for ever.
fn needs_repair(broker: &Broker, observed: &Observation) -> bool {
    let desired = observed.desired_revision();
    broker.pod.as_ref().is_some_and(|pod| {
        !pod.terminating && Some(&*pod.revision) != desired && pod.is_overdue(observed.meta.now)
    })
}

fn partitions_unknown(next: &Restart<'_>) -> Option<String> {
    unknown_because(next, Reason::PartitionsUnknown)
}

/// The brokers reject the operator's login, so the in-sync replicas are unknown. If the last restart
/// caused that, the next one would do the same.
fn login_refused(next: &Restart<'_>) -> Option<String> {
    unknown_because(next, Reason::LoginRefused)
}

fn unknown_because(next: &Restart<'_>, reason: Reason) -> Option<String> {
    let unknown = next.context.observed.membership.partitions.unknown()?;
    (reason == unknown.reason).then_some(unknown.message)
}

/// Refuses while another broker, usually the last one restarted, is missing from an in-sync set.
///
/// While all others are in sync, a partition that can spare a replica keeps at least
/// `min.insync.replicas` without this broker. The broker's own replicas may be out of sync: its restart
/// may be what repairs them.
fn replicas_out_of_sync(next: &Restart<'_>) -> Option<String> {
    let observed = next.context.observed;
    let behind = observed
        .membership
        .partitions
        .out_of_sync(Some(next.broker.ordinal))?;
    Some(behind.message)
}

fn another_settling(next: &Restart<'_>) -> Option<String> {
    let (ordinal, _) = settling(next)?;
    Some(format!(
        "broker {ordinal} has not been ready for {} s yet",
        next.context.observed.spec.min_ready.as_secs()
    ))
}

/// Returns the other broker that became ready last, and its remaining `minReadySeconds`.
pub(crate) fn settling(next: &Restart<'_>) -> Option<(u32, Duration)> {
    let settling = next
        .others()
        .filter_map(|ordinal| Some((ordinal, remaining(next, ordinal)?)));
    settling.max_by_key(|(_, remaining)| *remaining)
}

fn remaining(next: &Restart<'_>, ordinal: u32) -> Option<Duration> {
    let observed = next.context.observed;
    let pod = observed.pod(ordinal).filter(|pod| pod.ready)?;
    let ready_for = observed
        .meta
        .now
        .signed_duration_since(pod.ready_changed?)
        .to_std()
        .unwrap_or_default();
    observed
        .spec
        .min_ready
        .checked_sub(ready_for)
        .filter(|remaining| !remaining.is_zero())
}

fn no_window(next: &Restart<'_>) -> Option<String> {
    let observed = next.context.observed;
    window::next_opening(&observed.spec.windows, observed.meta.now)
}
