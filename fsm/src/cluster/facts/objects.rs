//! The Kubernetes objects of a cluster, and how each compares with the desired one.

use crate::guard::list;
use crate::reason::{Cause, Reason};

/// One of the objects that the operator keeps for a cluster. They are applied in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Object {
    /// Secret `rivven-{name}-auth`: the token of the admin API, generated once.
    AuthSecret,
    /// cert-manager's Certificate `rivven-{name}`, where the spec names an issuer.
    Certificate,
    /// ConfigMap `rivven-{name}-config`
    ConfigMap,
    /// Service `rivven-{name}-headless`
    HeadlessService,
    /// Service `rivven-{name}`
    ClientService,
    /// `PodDisruptionBudget` `rivven-{name}-pdb`
    PodDisruptionBudget,
    /// `NetworkPolicy` `rivven-{name}`
    NetworkPolicy,
    /// Job `rivven-{name}-restore`, which writes a backup to the volume of a new cluster.
    RestoreJob,
    /// StatefulSet `rivven-{name}`
    StatefulSet,
    /// Service `rivven-{name}-{ordinal}-ext`: external access to one broker. It and the Ingress
    /// come last, as no broker needs them.
    ExternalService(u32),
    /// Ingress `rivven-{name}`
    Ingress,
    /// `ServiceMonitor` `rivven-{name}`, by which Prometheus finds the brokers.
    ServiceMonitor,
    /// Job `rivven-{name}-image`, which runs a new image before the only broker stops for it.
    ImageCheckJob,
}

impl Object {
    /// The objects of every cluster, in the order in which they are applied. The spec decides about
    /// the others.
    pub const ALL: [Self; 7] = [
        Self::AuthSecret,
        Self::ConfigMap,
        Self::HeadlessService,
        Self::ClientService,
        Self::PodDisruptionBudget,
        Self::NetworkPolicy,
        Self::StatefulSet,
    ];

    /// Access for clients from outside, or for Prometheus; also the check of an image. No broker needs
    /// it, so it blocks nothing.
    pub const fn is_external_access(self) -> bool {
        matches!(
            self,
            Self::ExternalService(_) | Self::Ingress | Self::ServiceMonitor | Self::ImageCheckJob
        )
    }

    /// The Kubernetes kind.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::AuthSecret => "Secret",
            Self::Certificate => "Certificate",
            Self::ConfigMap => "ConfigMap",
            Self::HeadlessService | Self::ClientService | Self::ExternalService(_) => "Service",
            Self::PodDisruptionBudget => "PodDisruptionBudget",
            Self::NetworkPolicy => "NetworkPolicy",
            Self::RestoreJob | Self::ImageCheckJob => "Job",
            Self::StatefulSet => "StatefulSet",
            Self::Ingress => "Ingress",
            Self::ServiceMonitor => "ServiceMonitor",
        }
    }
}

/// How a live object compares with the desired one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Presence {
    Missing,
    /// As desired.
    Current,
    Drifted,
    /// As the spec wants it, with contents that are out of date otherwise. It is written, and that
    /// is no change of the cluster.
    Stale,
    Deleting,
    /// Ours, and no longer desired. The uid is the precondition of its deletion.
    Surplus {
        uid: String,
    },
    /// An object of that name is not ours. The owner is named for people.
    Foreign {
        owner: String,
    },
    /// The object could not be read, so nothing is done about it.
    Unknown {
        why: String,
    },
}

impl Presence {
    /// What has to pass before anything can be done about an object of this kind.
    pub fn obstacle(&self, kind: &str) -> Option<Cause> {
        Some(match self {
            Self::Unknown { why } => {
                Cause::new(Reason::Unreadable, format!("{kind} cannot be read: {why}"))
            }
            Self::Deleting => Cause::new(
                Reason::WaitingForDeletion,
                format!("{kind} is being deleted"),
            ),
            _ => return None,
        })
    }
}

/// The pods of the brokers are as an earlier release of the operator made them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outdated {
    /// What can happen until they restart.
    pub risks: Vec<&'static str>,
    /// The command that restarts them.
    pub restart: String,
}

/// The StatefulSet of the cluster, if it exists and is ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatefulSet {
    /// The precondition of every write and of its deletion.
    pub uid: String,
    pub replicas: u32,
    /// `status.updateRevision`, once `status.observedGeneration` has caught up. Before that the
    /// revision is unknown.
    pub update_revision: Option<String>,
    /// The size in the template of its volume claims.
    pub claim_bytes: u64,
    /// Every broker ran well on an earlier template, to which a failed rollout can return.
    pub proven: bool,
    /// Set if the next restart of the brokers brings something that they lack.
    pub outdated: Option<Outdated>,
    pub deleting: bool,
}

/// The certificate of the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Why it was never issued, if it was not.
    pub awaited: Option<String>,
    /// It expires soon, and nothing is known to renew it.
    pub ends_soon: bool,
}

/// An object that the spec refers to and that somebody else creates: a Secret, a ConfigMap, an
/// issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prerequisite {
    /// As `Secret name`.
    pub what: String,
    /// `None`: it could not be looked up.
    pub present: Option<bool>,
}

impl Prerequisite {
    /// Which of these are missing. What could not be looked up counts as missing, and is looked up
    /// again.
    pub fn lacking(all: &[Self]) -> Option<String> {
        let missing = |one: &Self| match one.present {
            Some(true) => None,
            Some(false) => Some(format!("{} does not exist", one.what)),
            None => Some(format!("{} could not be looked up", one.what)),
        };
        list(&all.iter().filter_map(missing).collect::<Vec<_>>())
    }
}
