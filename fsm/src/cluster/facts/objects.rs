//! The Kubernetes objects of a cluster, and how each compares with the desired one.

pub use crate::facts::presence::{Prerequisite, Presence};
pub use crate::facts::stateful_set::{Outdated, StatefulSet};

/// An object that the operator manages for a cluster. Objects are applied in this order.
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
    /// Service `rivven-{name}-{ordinal}-ext`: external access to one broker. It and the Ingress come
    /// last, because no broker needs them.
    ExternalService(u32),
    /// Ingress `rivven-{name}`
    Ingress,
    /// `ServiceMonitor` `rivven-{name}`, through which Prometheus discovers the brokers.
    ServiceMonitor,
    /// Job `rivven-{name}-image`, which tests a new image before the only broker restarts onto it.
    ImageCheckJob,
}

impl Object {
    /// The objects that every cluster has, in the order in which they are applied. The other objects
    /// depend on the spec.
    pub const ALL: [Self; 7] = [
        Self::AuthSecret,
        Self::ConfigMap,
        Self::HeadlessService,
        Self::ClientService,
        Self::PodDisruptionBudget,
        Self::NetworkPolicy,
        Self::StatefulSet,
    ];

    /// Whether the object serves external clients, Prometheus or the image check. No broker needs such
    /// an object, so it blocks nothing.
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

/// The certificate of the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Why the certificate has not been issued yet. `None` if it has.
    pub awaited: Option<String>,
    /// The certificate expires soon, and no automatic renewal is known.
    pub ends_soon: bool,
}
