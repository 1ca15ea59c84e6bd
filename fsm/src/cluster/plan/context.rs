//! [`PlanContext`]: the one argument of a cluster's planners, and of the rollout's guards.

use std::collections::BTreeMap;

use super::rollout::io_error;
use super::storage::choice::choose_policy;
use super::storage::mounts::Mounts;
use super::storage::policy::Policy;
use crate::cluster::observation::Observation;
use crate::facts::Answer;
use crate::status::Cause;

/// An observation, with what several planners derive from it.
#[derive(Clone, Debug)]
pub struct PlanContext<'a> {
    pub observed: &'a Observation,
    /// How the volumes grow.
    pub(crate) expansion: Policy,
    pub(crate) faults: Faults,
    /// This is the forecast for `status.plan`, which lists the restarts that guards hold.
    pub(crate) is_unblocked: bool,
}

/// The faults that cause a restart, or forbid one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    /// The broker has failed a write, so its clients already have an outage.
    pub has_failed_write: bool,
    /// The uid of the pod that must be replaced after an I/O error.
    pub pod_to_replace: Option<String>,
    /// The only broker runs, but does not answer the operator.
    pub is_silent: bool,
    /// The brokers that must not stop because their volume may not mount again, and why, by ordinal.
    pub held_mounts: BTreeMap<u32, Cause>,
}

impl<'a> PlanContext<'a> {
    pub fn new(observed: &'a Observation) -> Self {
        Self {
            observed,
            expansion: choose_policy(observed),
            faults: Faults {
                has_failed_write: io_error::has_failed_write(observed),
                pod_to_replace: io_error::pod_to_replace(observed),
                is_silent: is_silent(observed),
                held_mounts: Mounts::of(observed).held_brokers(),
            },
            is_unblocked: false,
        }
    }

    /// The same policy and faults with another observation, to ask what would be decided then.
    pub(crate) fn with(&self, observed: &'a Observation) -> Self {
        Self {
            observed,
            ..self.clone()
        }
    }

    /// Whether a broker still awaits a restart that its owner has requested with `--now`.
    pub(crate) fn is_requested_now(&self) -> bool {
        !self.observed.rollout.urgent_restarts.is_empty()
    }

    /// Whether brokers may stop although no maintenance window is open.
    pub(crate) fn skips_windows(&self) -> bool {
        self.is_requested_now() || self.faults.has_failed_write
    }
}

fn is_silent(observed: &Observation) -> bool {
    let is_single = observed.spec.replicas == 1 && observed.objects.replicas() == Some(1);
    let broker = observed.broker(0).filter(|it| !it.is_unavailable());
    is_single && broker.is_some_and(|it| matches!(it.answer, Answer::Missing { .. }))
}
