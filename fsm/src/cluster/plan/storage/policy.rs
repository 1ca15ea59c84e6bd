//! How the volumes are expanded, given the broker's version and the state of its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::observation::Observation;
use crate::status::Cause;

/// Whether the brokers run while their volumes grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Growth {
    Online,
    /// The brokers are stopped first.
    #[default]
    Offline,
    /// An online expansion has stalled, so the broker is stopped and the request is repeated. That records
    /// the stop on the claim, and starts the deadline for the broker's return.
    OfflineRetry,
    /// The broker is stopped, and only the file system is left, which grows when a pod mounts it.
    AtNextMount,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    pub growth: Growth,
    /// A proxy guards the disk, so the user may choose between an online and an offline expansion.
    pub is_guarded: bool,
    /// Writes are refused, so an expansion waits for no window and no cooldown.
    pub is_urgent: bool,
    /// The capacity that the proxy found full. It counts instead of `atPercent`, which the reserve may keep
    /// a small volume from reaching.
    pub full_capacity: Option<u64>,
    /// The expansions that are no longer awaited, and why, by the name of their claim.
    pub overdue: BTreeMap<String, String>,
    /// A disk that no proxy guards has refused a write, so it must not grow under its broker.
    pub may_lose_records: bool,
    /// The resizer's errors that only Events report, by the name of their claim.
    pub warnings: BTreeMap<String, String>,
    /// The file systems that a node has failed to grow, by the name of their claim.
    pub node_failures: BTreeMap<String, NodeFailure>,
    /// The time until a deadline changes this policy.
    pub changes_in: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(crate) struct NodeFailure {
    pub cause: Cause,
    /// The broker has to stop. Otherwise it needs a pod, because the node retries only for a pod.
    pub needs_stop: bool,
}

impl Policy {
    /// The policy if nothing is known of the disk.
    pub(crate) fn of_version(observed: &Observation) -> Self {
        Self::new(if observed.spec.capabilities.online_growth_when_full {
            Growth::Online
        } else {
            Growth::Offline
        })
    }

    /// The policy for a forecast, in which every expansion succeeds.
    pub(crate) fn without_faults(&self) -> Self {
        Self::new(self.growth)
    }

    fn new(growth: Growth) -> Self {
        Self {
            growth,
            ..Self::default()
        }
    }

    pub(crate) fn is_online(&self) -> bool {
        self.growth == Growth::Online
    }
}
