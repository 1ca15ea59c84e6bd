//! The planners of earlier releases that expand volumes, and see only the [`Observation`].

use chrono::{DateTime, Utc};

use crate::cluster::decide::Plans;
use crate::cluster::plan::Facts;
use crate::cluster::storage::{Policy, cooldown_end, needs_stop, plan_under, retries_under};
use crate::cluster::{Observation, Plan, Step};

/// Plans the expansion of volumes that no proxy guards.
#[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
pub fn plan(observed: &Observation) -> Plan {
    plan_under(&Facts::of(observed))
}

/// Retries the refused requests for volumes that no proxy guards.
#[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
pub fn retries(observed: &Observation) -> Vec<Step> {
    retries_under(&Facts::of(observed))
}

/// Whether brokers without a proxy are stopped so that their volumes can grow, or will be.
#[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
pub fn stops_brokers(observed: &Observation) -> bool {
    needs_stop(&Facts::of(observed))
}

/// The end of the cooldown of automatic expansion, while the brokers accept writes.
#[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
pub fn rests_until(observed: &Observation) -> Option<DateTime<Utc>> {
    cooldown_end(observed, &Policy::of_version(observed))
}

#[cfg_attr(any(clippy, doc), deprecated = "use Input::decision")]
impl Plans {
    pub fn of(observed: &Observation, now: DateTime<Utc>) -> Self {
        Self::under(&Facts {
            now,
            ..Facts::of(observed)
        })
    }
}
