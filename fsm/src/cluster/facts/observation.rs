//! The observed state of a cluster, which is the input of `decide`.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::objects::{Certificate, Object, Presence, StatefulSet};
use super::partitions::{Move, Partition, Partitions};
use super::restore::Restore;
use super::spec::{Admission, AutoExpand, Capabilities, Exposure, ReclaimPolicy};
use crate::facts::broker::Broker;
use crate::facts::volume::Claim;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};
use crate::window::Window;

/// The cluster is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub requested_at: DateTime<Utc>,
    pub reclaim: ReclaimPolicy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Observation {
    pub seen_at: DateTime<Utc>,
    /// `status.phase`, from which the next phase transition starts.
    pub recorded: Option<Phase>,
    pub deletion: Option<Deletion>,
    /// The operator's finalizer is on the object.
    pub finalizer: bool,
    pub paused: bool,
    /// Whether the annotation is set that lets a cluster adopt the volumes of an earlier one.
    pub adopt_volumes: bool,
    /// When brokers may be restarted. Empty: always.
    pub windows: Vec<Window>,
    /// How long a broker must have been ready before the next one restarts.
    pub min_ready: Duration,
    pub admission: Admission,
    /// Set if the brokers serve TLS.
    pub certificate: Option<Certificate>,
    /// The objects that the operator manages, compared with the desired ones. Empty if the cluster has
    /// never had a valid spec.
    pub objects: Vec<(Object, Presence)>,
    pub stateful_set: Option<StatefulSet>,
    /// Set until the initial backup of a new cluster is restored to its volume.
    pub restore: Option<Restore>,
    /// The desired brokers and all others that exist, by ordinal.
    pub brokers: Vec<Broker>,
    /// Whether the resource records that its brokers formed a cluster. A record from an earlier resource
    /// with the same name does not count.
    pub formed: bool,
    pub partitions: Partitions,
    /// The replica moves that are recorded on the cluster resource.
    pub moves: Vec<Move>,
    /// The desired number of brokers.
    pub replicas: u32,
    /// Set if the brokers have no authentication, and the user has not confirmed who may reach them.
    pub exposure: Option<Exposure>,
    /// Whether replicas are moved to brokers that hold fewer replicas.
    pub rebalance: bool,
    /// What happens to the volume of a removed broker.
    pub scale_in: ReclaimPolicy,
    /// The desired size of the volumes, from the spec in force or from automatic expansion
    /// ([`size`](crate::cluster::storage::size)).
    pub storage_bytes: u64,
    pub auto_expand: Option<AutoExpand>,
    /// What the running brokers can do.
    pub capabilities: Capabilities,
    /// Topics and connects that refer to this cluster, as `Kind namespace/name`.
    pub dependents: Vec<String>,
}

impl Observation {
    /// The broker of this ordinal, if it was observed.
    pub fn broker(&self, ordinal: u32) -> Option<&Broker> {
        let in_order = self
            .brokers
            .get(ordinal as usize)
            .filter(|broker| broker.ordinal == ordinal);
        in_order.or_else(|| self.brokers.iter().find(|broker| broker.ordinal == ordinal))
    }

    /// The desired brokers, except those that were not observed.
    pub fn desired_brokers(&self) -> impl Iterator<Item = &Broker> {
        (0..self.replicas).filter_map(|ordinal| self.broker(ordinal))
    }

    /// The ordinals of the desired brokers for which `holds` is false, or that were not observed.
    pub fn desired_brokers_without(
        &self,
        holds: impl Fn(&Broker) -> bool,
    ) -> impl Iterator<Item = u32> {
        (0..self.replicas).filter(move |ordinal| !self.broker(*ordinal).is_some_and(&holds))
    }

    /// The revision of the pod template. `None`: the StatefulSet controller has not computed it yet.
    pub(crate) fn desired_revision(&self) -> Option<&str> {
        self.stateful_set.as_ref()?.update_revision.as_deref()
    }

    /// Whether this broker is known to serve.
    pub fn is_available(&self, ordinal: u32) -> bool {
        self.broker(ordinal).is_some_and(Broker::is_available)
    }

    pub fn claim(&self, ordinal: u32) -> Option<&Claim> {
        self.broker(ordinal)?.claim.as_ref()
    }

    /// The volume claims of all brokers, including surplus ones.
    pub fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.brokers
            .iter()
            .filter_map(|broker| broker.claim.as_ref())
    }

    /// The partitions, if the brokers report them.
    pub fn known_partitions(&self) -> Option<&[Partition]> {
        match &self.partitions {
            Partitions::Known(all) => Some(all),
            Partitions::Unreplicated
            | Partitions::Unknown { .. }
            | Partitions::AccessDenied { .. } => None,
        }
    }

    /// Whether the broker is known to hold no replica.
    pub fn holds_no_replica(&self, ordinal: u32) -> bool {
        self.known_partitions().is_some_and(|all| {
            all.iter()
                .all(|partition| !partition.replicas.contains(&ordinal))
        })
    }

    /// The cluster was serving when its phase was recorded.
    pub fn has_served(&self) -> bool {
        self.recorded.is_some_and(Phase::has_served)
    }

    /// The brokers are, or were, stopped so that their volumes can grow.
    pub fn is_stopped_to_grow(&self) -> bool {
        self.recorded == Some(Phase::Scaling) && !self.capabilities.online_growth_when_full
    }

    /// Why the rollout is halted, if it is.
    pub fn halt(&self) -> Option<&Cause> {
        self.admission
            .refusals()
            .iter()
            .find(|refusal| refusal.reason == Reason::RolloutHalted)
    }
}
