//! What the first stages of an observation have found. Each of its groups is observed from this.

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::{Partitions, Restore, Spec};
use rivven_fsm::facts::{Broker, Claim};

use super::cluster::LiveCluster;
use crate::observer::Observer;

pub(crate) struct Basis<'a> {
    pub observer: &'a Observer,
    pub live: &'a LiveCluster<'a>,
    pub now: DateTime<Utc>,
    /// The values in force.
    pub spec: &'a Spec,
    pub brokers: &'a [Broker],
    pub partitions: &'a Partitions,
    pub restore: Option<&'a Restore>,
}

impl Basis<'_> {
    pub(crate) fn first_broker(&self) -> Option<&Broker> {
        self.brokers.first().filter(|it| it.ordinal == 0)
    }

    pub(crate) fn first_claim(&self) -> Option<&Claim> {
        self.first_broker()?.claim.as_ref()
    }

    pub(crate) fn desired_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers
            .iter()
            .filter(|it| it.ordinal < self.spec.replicas)
    }
}
