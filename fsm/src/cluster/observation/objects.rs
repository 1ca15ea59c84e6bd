//! The Kubernetes objects of a cluster, and how each compares with the desired one.

use std::collections::BTreeSet;

use crate::facts::{Presence, StatefulSet};

/// What Kubernetes has of a cluster, besides its pods and claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Objects {
    /// The objects that the operator manages, compared with the desired ones. Empty if the cluster has
    /// never had a valid spec.
    pub compared: Vec<(Object, Presence)>,
    pub stateful_set: Option<StatefulSet>,
    /// Topics and connects that refer to this cluster, as `Kind namespace/name`.
    pub dependents: Vec<String>,
    pub namespaces: Namespaces,
}

impl Objects {
    /// The replicas of the StatefulSet. `None` if there is none.
    pub(crate) fn replicas(&self) -> Option<u32> {
        Some(self.stateful_set.as_ref()?.replicas)
    }

    /// Whether the StatefulSet asks for any pod.
    pub fn is_scaled_up(&self) -> bool {
        self.replicas().is_some_and(|it| it > 0)
    }

    /// The StatefulSet, unless it is being deleted.
    pub(crate) fn lasting_set(&self) -> Option<&StatefulSet> {
        self.stateful_set.as_ref().filter(|it| !it.deleting)
    }

    pub(crate) fn presence(&self, object: Object) -> Option<&Presence> {
        let found = self.compared.iter().find(|it| it.0 == object);
        found.map(|(_, presence)| presence)
    }
}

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

/// The namespaces that a cluster is shared with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// Those that had objects on the cluster, as it has recorded.
    pub recorded: BTreeSet<String>,
    /// Those that have objects on it now, and the recorded ones that are unknown.
    pub using: BTreeSet<String>,
    /// The recorded ones that are still allowed, and are not watched.
    pub unwatched: BTreeSet<String>,
    /// The entries of `allowedNamespaces` that are not watched.
    pub unwatched_entries: BTreeSet<String>,
}
