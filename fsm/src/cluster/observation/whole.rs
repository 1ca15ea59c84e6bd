//! The observed state of a cluster, which is the input of `decide`.

use chrono::{DateTime, Utc};

use super::admission::AdmissionState;
use super::membership::{MembershipState, Partition, Partitions};
use super::objects::Objects;
use super::recovery::Recovery;
use super::retention::Retention;
use super::rollout::Rollout;
use super::security::Security;
use super::sidecars::Sidecars;
use super::spec::{ReclaimPolicy, Spec};
use super::storage::Storage;
use crate::facts::{Broker, Claim, Pod, StatefulSet};
use crate::phase::Phase;
use crate::reconcile::Meta;
use crate::status::{Cause, Reason};

/// The cluster is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub requested_at: DateTime<Utc>,
    pub reclaim: ReclaimPolicy,
}

/// Everything that the decision for a cluster depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub meta: Meta,
    pub deletion: Option<Deletion>,
    /// The operator's finalizer is on the object.
    pub finalizer: bool,
    /// The desired brokers and all others that exist, by ordinal.
    pub brokers: Vec<Broker>,
    pub spec: Spec,
    pub admission: AdmissionState,
    pub objects: Objects,
    pub membership: MembershipState,
    pub rollout: Rollout,
    pub storage: Storage,
    pub security: Security,
    pub sidecars: Sidecars,
    pub retention: Retention,
    pub recovery: Recovery,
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
        (0..self.spec.replicas).filter_map(|ordinal| self.broker(ordinal))
    }

    /// The ordinals of the desired brokers for which `holds` is false, or that were not observed.
    pub(crate) fn desired_brokers_without(
        &self,
        holds: impl Fn(&Broker) -> bool,
    ) -> impl Iterator<Item = u32> {
        (0..self.spec.replicas).filter(move |ordinal| !self.broker(*ordinal).is_some_and(&holds))
    }

    /// The revision of the pod template. `None`: the StatefulSet controller has not computed it yet.
    pub fn desired_revision(&self) -> Option<&str> {
        self.objects
            .stateful_set
            .as_ref()?
            .update_revision
            .as_deref()
    }

    /// Whether this broker is known to serve.
    pub fn is_available(&self, ordinal: u32) -> bool {
        self.broker(ordinal).is_some_and(Broker::is_available)
    }

    pub fn pod(&self, ordinal: u32) -> Option<&Pod> {
        self.broker(ordinal)?.pod.as_ref()
    }

    /// Whether any broker has a pod, even a surplus or a terminating one.
    pub fn has_pods(&self) -> bool {
        self.brokers.iter().any(|it| it.pod.is_some())
    }

    /// Names those of these brokers that are not known to serve. `None` if all do.
    pub(crate) fn not_available(&self, ordinals: impl Iterator<Item = u32>) -> Option<String> {
        let unavailable = ordinals.filter(|it| !self.is_available(*it));
        let names: Vec<String> = unavailable.map(|it| it.to_string()).collect();
        (!names.is_empty())
            .then(|| format!("broker {} is not known to be healthy", names.join(", ")))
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

    /// The size that the volumes last had. A single broker's claim template keeps the size of its first volume.
    pub(crate) fn last_volume_bytes(&self, set: &StatefulSet) -> u64 {
        let recorded = self.recovery.rebuild.recorded_bytes;
        recorded.unwrap_or(set.claim_bytes)
    }

    /// The partitions, if the brokers report them.
    pub fn known_partitions(&self) -> Option<&[Partition]> {
        match &self.membership.partitions {
            Partitions::Known(all) => Some(all),
            Partitions::Unreplicated
            | Partitions::Unknown { .. }
            | Partitions::AccessDenied { .. } => None,
        }
    }

    /// Whether the broker is known to hold no replica.
    pub(crate) fn holds_no_replica(&self, ordinal: u32) -> bool {
        self.known_partitions().is_some_and(|all| {
            all.iter()
                .all(|partition| !partition.replicas.contains(&ordinal))
        })
    }

    /// The cluster was serving when its phase was recorded.
    pub fn has_served(&self) -> bool {
        self.meta.last_phase.is_some_and(Phase::has_served)
    }

    /// The brokers are, or were, stopped so that their volumes can grow.
    pub(crate) fn is_stopped_to_grow(&self) -> bool {
        self.meta.last_phase == Some(Phase::Scaling)
            && !self.spec.capabilities.online_growth_when_full
    }

    /// Why the rollout is halted, if it is.
    pub fn halt(&self) -> Option<&Cause> {
        self.admission
            .refusals()
            .iter()
            .find(|refusal| refusal.reason == Reason::RolloutHalted)
    }
}
