//! [`Restart`]: what the rollout's causes and guards check.

use crate::cluster::plan::context::PlanContext;
use crate::facts::{Broker, Pod};

/// The restart of one broker, with all facts of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct Restart<'a> {
    pub context: &'a PlanContext<'a>,
    pub broker: &'a Broker,
    pub pod: &'a Pod,
}

impl<'a> Restart<'a> {
    /// `None`: the broker has no pod.
    pub(super) fn of(context: &'a PlanContext<'a>, broker: &'a Broker) -> Option<Self> {
        let pod = broker.pod.as_ref()?;
        Some(Self {
            context,
            broker,
            pod,
        })
    }

    /// The ordinals of the other desired brokers.
    pub(crate) fn others(&self) -> impl Iterator<Item = u32> + use<> {
        let own = self.broker.ordinal;
        (0..self.context.observed.spec.replicas).filter(move |ordinal| *ordinal != own)
    }

    /// Whether the owner has requested the restart of this broker with `--now`.
    pub(super) fn is_urgent(&self) -> bool {
        let urgent = &self.context.observed.rollout.urgent_restarts;
        urgent.contains(&self.broker.ordinal)
    }
}
