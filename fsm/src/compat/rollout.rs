//! The rollout of earlier releases, which sees only the [`Observation`].

use crate::cluster::plan::Facts;
use crate::cluster::plan::rollout::{
    AppliesTo, ROLLOUT_GUARDS, Restart, await_revision, plan_after_guards, plan_halt,
};
use crate::cluster::{Broker, Observation, Plan, Pod};
use crate::guard::is_on;
use crate::reason::{Cause, Reason};
use crate::status::{self, Finding};

/// The broker that restarts next.
#[cfg_attr(any(clippy, doc), deprecated = "use rollout::Restart")]
pub struct NextRestart<'a> {
    pub observed: &'a Observation,
    pub broker: &'a Broker,
    pub pod: &'a Pod,
}

#[cfg_attr(any(clippy, doc), deprecated = "use rollout::Restart")]
impl<'a> NextRestart<'a> {
    pub fn of(observed: &'a Observation) -> Option<Self> {
        let ordinal = Restart::next(&Facts::of(observed))?.broker.ordinal;
        let broker = observed.broker(ordinal)?;
        Some(Self {
            observed,
            broker,
            pod: broker.pod.as_ref()?,
        })
    }

    /// The ordinals of the other desired brokers.
    pub fn others(&self) -> impl Iterator<Item = u32> {
        self.as_restart(&Facts::of(self.observed)).others()
    }

    const fn as_restart<'b>(&'b self, facts: &'b Facts<'b>) -> Restart<'b> {
        Restart {
            facts,
            broker: self.broker,
            pod: self.pod,
        }
    }
}

/// A check of the next restart.
#[derive(Clone, Copy)]
#[non_exhaustive]
#[cfg_attr(any(clippy, doc), deprecated = "use rollout::RolloutGuard")]
pub struct Guard {
    pub reason: status::Reason,
    pub applies_to: AppliesTo,
    pub refuses: fn(&NextRestart<'_>) -> Option<String>,
}

#[cfg_attr(any(clippy, doc), deprecated = "use rollout::RolloutGuard")]
impl Guard {
    pub fn check(&self, next: &NextRestart<'_>) -> Option<Finding> {
        let applies = self.applies_to.includes(!next.broker.is_unavailable());
        if !applies || !is_on::<NextRestart<'_>>(self.reason) {
            return None;
        }
        Some(Finding::new(self.reason, (self.refuses)(next)?))
    }

    /// Forwards to the current guard at this index.
    const fn at<const INDEX: usize>() -> Self {
        Self {
            reason: ROLLOUT_GUARDS[INDEX].reason,
            applies_to: ROLLOUT_GUARDS[INDEX].applies_to,
            refuses: |next| {
                (ROLLOUT_GUARDS[INDEX].refuses)(&next.as_restart(&Facts::of(next.observed)))
            },
        }
    }
}

const fn index_of(reason: status::Reason) -> usize {
    let mut index = 0;
    while ROLLOUT_GUARDS[index].reason as usize != reason as usize {
        index += 1;
    }
    index
}

macro_rules! released_guards {
    ($($reason:ident)+) => { &[$(Guard::at::<{ index_of(status::Reason::$reason) }>()),+] };
}

/// The released guards. A new guard is not listed here, because it may need other facts.
#[cfg_attr(any(clippy, doc), deprecated = "use rollout::ROLLOUT_GUARDS")]
pub const GUARD_TABLE: &[Guard] = released_guards! {
    Paused RolloutHalted BrokerRestarting TokenRefused BrokerSilent BrokerNotReady AnotherBrokerDown
    BrokersStarting PartitionsUnknown LoginRefused ReplicaOutOfSync BrokerSettling
    OutsideMaintenanceWindow
};

/// A check of the next restart.
#[derive(Clone, Copy)]
#[cfg_attr(any(clippy, doc), deprecated = "use rollout::RolloutGuard")]
pub struct RestartGuard {
    pub reason: Reason,
    pub applies_to: AppliesTo,
    pub refuses: fn(&NextRestart<'_>) -> Option<String>,
}

#[cfg_attr(any(clippy, doc), deprecated = "use rollout::RolloutGuard")]
impl RestartGuard {
    pub fn check(&self, next: &NextRestart<'_>) -> Option<Cause> {
        let guard = Guard {
            reason: self.reason.row(),
            applies_to: self.applies_to,
            refuses: self.refuses,
        };
        guard.check(next).map(Cause::from)
    }

    const fn of(guard: Guard) -> Self {
        Self {
            reason: Reason::nearest(guard.reason),
            applies_to: guard.applies_to,
            refuses: guard.refuses,
        }
    }
}

#[cfg_attr(any(clippy, doc), deprecated = "use rollout::ROLLOUT_GUARDS")]
pub const GUARDS: &[RestartGuard] = &{
    let mut guards = [RestartGuard::of(GUARD_TABLE[0]); GUARD_TABLE.len()];
    let mut index = 1;
    while index < guards.len() {
        guards[index] = RestartGuard::of(GUARD_TABLE[index]);
        index += 1;
    }
    guards
};

#[cfg_attr(any(clippy, doc), deprecated = "use rollout::plan_restart")]
pub fn plan(observed: &Observation) -> Plan {
    plan_with(GUARDS, observed)
}

#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
pub fn plan_with(guards: &[RestartGuard], observed: &Observation) -> Plan {
    let restart = || {
        let (next, facts) = (NextRestart::of(observed)?, Facts::of(observed));
        let refusals = guards.iter().filter_map(|it| it.check(&next)).collect();
        let restart = next.as_restart(&facts);
        Some(plan_after_guards(&restart, restart.cause()?, refusals))
    };
    await_revision(observed)
        .or_else(|| plan_halt(observed))
        .or_else(restart)
        .unwrap_or(Plan::Done)
}

/// Whether the next restart is only a repair, because its broker is already unavailable.
#[cfg_attr(any(clippy, doc), deprecated = "use rollout::Restart::cause")]
pub fn repairs(observed: &Observation) -> bool {
    NextRestart::of(observed).is_some_and(|next| next.broker.is_unavailable())
}
