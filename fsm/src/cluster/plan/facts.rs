//! [`Facts`]: the one argument of a cluster's planners, and of the rollout's guards.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use chrono::{DateTime, Utc};

use super::storage::policy::Policy;
use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::findings::Findings;
use crate::cluster::facts::{Observation, Operations};
use crate::reason::Cause;
use crate::recovery::Request;

/// Everything that is known about a cluster. [`Input::facts`](crate::cluster::Input::facts) collects it.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    pub now: DateTime<Utc>,
    /// The spec in force, the Kubernetes objects, and the brokers with their partitions.
    pub observed: &'a Observation,
    /// Stops, rebuilds, resizes, TLS and the disk.
    pub operations: &'a Operations,
    /// The probes of the canary topic.
    pub canary: &'a Canary,
    /// Retention, losses, limits, and what the sidecars report.
    pub findings: Option<&'a Findings>,
    /// The unfinished work of `kubectl rivven recover`.
    pub recovery: Option<&'a Request>,
    /// The namespace and the name of the cluster.
    pub key: (&'a str, &'a str),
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

impl<'a> Facts<'a> {
    /// The facts if only the observation is known. All others have their defaults.
    pub fn of(observed: &'a Observation) -> Self {
        static DEFAULTS: LazyLock<(Operations, Canary)> = LazyLock::new(Default::default);
        let (operations, canary) = &*DEFAULTS;
        Self {
            now: observed.seen_at,
            observed,
            operations,
            canary,
            findings: None,
            recovery: None,
            key: ("", ""),
            expansion: Policy::of_version(observed),
            faults: Faults::default(),
            is_unblocked: false,
        }
    }

    /// The same facts with another observation, to ask what would be decided then.
    pub(crate) fn with(&self, observed: &'a Observation) -> Self {
        Self {
            observed,
            ..self.clone()
        }
    }

    /// Whether a broker still awaits a restart that its owner has requested with `--now`.
    pub(crate) fn is_requested_now(&self) -> bool {
        !self.operations.urgent_restarts.is_empty()
    }

    /// Whether brokers may stop although no maintenance window is open.
    pub(crate) fn skips_windows(&self) -> bool {
        self.is_requested_now() || self.faults.has_failed_write
    }

    /// The arguments that select the cluster in a command.
    pub(crate) fn arguments(&self) -> String {
        let (namespace, name) = self.key;
        format!("{name} -n {namespace}")
    }
}
