//! The guard tables with the released [`Reason`], and the planners that take a caller's guards.

use self::guard::Guard;
use crate::cluster::{Observation, Plan};
use crate::reason::Reason;
use crate::reconcile;

const fn released<O, const N: usize>(table: &[reconcile::Guard<O>]) -> [Guard<O>; N] {
    let mut guards = [const {
        Guard {
            reason: Reason::Accepted,
            refuses: |_| None,
        }
    }; N];
    let mut index = 0;
    while index < N {
        guards[index].reason = Reason::nearest(table[index].reason);
        guards[index].refuses = table[index].refuses;
        index += 1;
    }
    guards
}

pub(super) fn current<O: ?Sized>(guards: &[Guard<O>]) -> Vec<reconcile::Guard<O>> {
    let current = |it: &Guard<O>| reconcile::Guard {
        reason: it.reason.row(),
        refuses: it.refuses,
    };
    guards.iter().map(current).collect()
}

#[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
impl Plan {
    /// Returns a plan that waits if any guard refuses. `None`: all guards pass.
    pub fn blocked_by(guards: &[Guard<Observation>], observed: &Observation) -> Option<Self> {
        Self::refused_by(&current(guards), observed)
    }
}

pub mod guard {
    #[doc(hidden)]
    pub use crate::reason::Cause as Refusal;
    use crate::reason::{Cause, Reason};

    /// A check of an observation `O`.
    #[cfg_attr(any(clippy, doc), deprecated = "use reconcile::Guard")]
    pub struct Guard<O: ?Sized> {
        pub reason: Reason,
        pub refuses: fn(&O) -> Option<String>,
    }

    #[cfg_attr(any(clippy, doc), deprecated = "use reconcile::Guard")]
    impl<O: ?Sized> Guard<O> {
        pub fn check(&self, observed: &O) -> Option<Cause> {
            refusals(std::slice::from_ref(self), observed).pop()
        }
    }

    /// Runs all guards in order, and returns the cause from each one that refuses.
    #[cfg_attr(any(clippy, doc), deprecated = "use reconcile::Guard")]
    pub fn refusals<O: ?Sized>(guards: &[Guard<O>], observed: &O) -> Vec<Cause> {
        crate::reconcile::causes(&super::current(guards), observed)
    }
}

pub mod backup {
    use super::guard::Guard;
    use crate::backup::Observation;
    use crate::backup::guards::GUARD_TABLE;

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Observation>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);
}

pub mod connect {
    use super::guard::Guard;
    use crate::connect::Observation;
    use crate::connect::guards::GUARD_TABLE;

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Observation>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);
}

pub mod restore {
    use super::guard::Guard;
    use crate::restore::Observation;
    use crate::restore::guards::GUARD_TABLE;

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Observation>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);
}

pub mod topic {
    use super::guard::Guard;
    use crate::reason::Reason;
    use crate::topic::Observation;
    use crate::topic::guards::GUARD_TABLE;

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Observation>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub const OF_A_CHANGE: [Reason; 4] = [
        Reason::BrokerCannotReplicate,
        Reason::NotEnoughBrokers,
        Reason::PartitionShrinkRefused,
        Reason::ReplicationChangeRefused,
    ];
}

pub mod admission {
    use super::guard::Guard;
    use crate::cluster::Admission;
    use crate::cluster::Candidate;
    use crate::cluster::admission::GUARD_TABLE;

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Candidate>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn admit_with(guards: &[Guard<Candidate>], candidate: &Candidate) -> Admission {
        crate::cluster::admission::admit_by(&super::current(guards), candidate)
    }
}

pub mod formation {
    use super::guard::Guard;
    use crate::cluster::Observation;
    use crate::cluster::Plan;
    use crate::cluster::plan::formation::GUARD_TABLE;

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Observation>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn plan_with(guards: &[Guard<Observation>], observed: &Observation) -> Plan {
        crate::cluster::plan::formation::plan_by(&super::current(guards), observed)
    }
}

pub mod scaling {
    use super::guard::Guard;
    use crate::cluster::Observation;
    use crate::cluster::Plan;
    use crate::cluster::plan::scaling::GUARD_TABLE;
    use chrono::{DateTime, Utc};

    #[cfg_attr(any(clippy, doc), deprecated = "use GUARD_TABLE")]
    pub const GUARDS: &[Guard<Observation>] =
        &super::released::<_, { GUARD_TABLE.len() }>(GUARD_TABLE);

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn plan_in_with(
        guards: &[Guard<Observation>],
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Plan {
        crate::cluster::plan::scaling::plan_in_by(&super::current(guards), observed, now)
    }

    #[cfg_attr(any(clippy, doc), deprecated = "only for older programs")]
    pub fn plan_out_with(guards: &[Guard<Observation>], observed: &Observation) -> Plan {
        crate::cluster::plan::scaling::plan_out_by(&super::current(guards), observed)
    }
}
