//! Decides which evictions the disruption budget allows, and which restarts bypass it.

use super::deleted_claims::claim_deleted_with_pod;
use super::observation::{Observation, Partitions};
use super::plan::storage::Mounts;
use crate::facts::Broker;

/// The desired disruption budget of the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub max_unavailable: u32,
    /// The budget also refuses the eviction of a pod that is not ready.
    pub protects_unready_pods: bool,
}

impl Budget {
    /// `requested` is `maxUnavailable` of the spec, or `None` if the spec disables the budget.
    pub fn desired(
        requested: Option<u32>,
        brokers: &[Broker],
        partitions: &Partitions,
    ) -> Option<Self> {
        // Stopping such a broker would delete its volume. A pod without its trimmer runs, but is not ready.
        if brokers
            .iter()
            .any(|it| claim_deleted_with_pod(it).is_some())
        {
            return Some(Self {
                max_unavailable: 0,
                protects_unready_pods: true,
            });
        }
        // Kubernetes counts such a broker as healthy, and would let a drain take a second replica of its partitions.
        let has_lagging_ready_broker = brokers.iter().any(|broker| {
            broker.pod.as_ref().is_some_and(|pod| pod.ready)
                && partitions.is_lagging(broker.ordinal)
        });
        requested.map(|requested| Self {
            max_unavailable: if has_lagging_ready_broker {
                0
            } else {
                requested
            },
            protects_unready_pods: false,
        })
    }
}

/// The disruption budget that exists. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LiveBudget {
    /// It allows no eviction now.
    pub is_closed: bool,
    /// The accepted spec allows no eviction at any time, so no drain can take a second broker during a restart.
    pub blocks_drains: bool,
}

impl LiveBudget {
    /// Whether the restart of this broker deletes its pod, because an eviction would never be allowed.
    pub fn is_bypassed(self, observed: &Observation, ordinal: u32) -> bool {
        let pod = observed.pod(ordinal);
        // A budget counts such a pod as healthy, while the restarted ones cannot become ready beside it.
        let has_expired =
            pod.is_some_and(|it| observed.security.tls.expired_pods.contains(&it.uid));
        // The budget is closed because of this broker, and its restart may be what repairs it.
        let is_repair = observed.membership.partitions.is_lagging(ordinal);
        // The mount guard has allowed this restart: it was requested with `--now`, or is that of another broker.
        let has_passed_guard = Mounts::of(observed).close_budget();
        self.blocks_drains || has_expired || self.is_closed && (is_repair || has_passed_guard)
    }
}
