//! The spec fields that decisions depend on. The other fields only affect the rendered objects.

use std::time::Duration;

use crate::window::Window;

/// The values of the spec in force. A pause and a stop apply even if the spec is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent context")]
pub struct Spec {
    pub paused: bool,
    /// Whether the annotation is set that lets a cluster adopt the volumes of an earlier one.
    pub adopt_volumes: bool,
    /// When brokers may be restarted. Empty: always.
    pub windows: Vec<Window>,
    /// How long a broker must have been ready before the next one restarts.
    pub min_ready: Duration,
    /// The desired number of brokers.
    pub replicas: u32,
    /// Whether replicas are moved to brokers that hold fewer replicas.
    pub rebalance: bool,
    /// What happens to the volume of a removed broker.
    pub scale_in: ReclaimPolicy,
    /// The desired size of the volumes, from the spec in force or from automatic expansion
    /// ([`size`](crate::cluster::plan::storage::size)).
    pub storage_bytes: u64,
    pub auto_expand: Option<AutoExpand>,
    /// What the running brokers can do.
    pub capabilities: Capabilities,
    /// `spec.stopped`
    pub stopped: bool,
}

/// The features of a broker version. The operator lists them by version in `src/broker/capabilities.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "a row of the capability table is a set of yes and no"
)]
pub struct Capabilities {
    /// Several brokers form one cluster.
    pub clustering: bool,
    /// The broker accepts host names in its advertised address and in seeds.
    pub dns_addresses: bool,
    pub tls: bool,
    /// Clients can be authenticated.
    pub auth: bool,
    pub acls: bool,
    /// Leader, replicas and in-sync set of each partition can be read.
    pub partition_metadata: bool,
    /// Topic configuration survives a restart.
    pub durable_topic_config: bool,
    /// A volume that was full may grow under the running broker.
    pub online_growth_when_full: bool,
    /// A killed broker recovers every acknowledged record by itself.
    pub crash_safe_records: bool,
    /// `/health/live`, `/health/ready` and `/health/startup` exist.
    pub health_split: bool,
    /// Records are deleted when their retention is over.
    pub retention: bool,
}

impl Capabilities {
    /// Whether a proxy in the pod terminates TLS. It cannot do so for traffic between brokers.
    pub const fn uses_tls_proxy(&self) -> bool {
        !self.tls && !self.clustering
    }
}

/// The settings that a spec requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "each is a switch of the spec"
)]
pub struct RequestedSpec {
    pub replicas: u32,
    /// The version that runs: `spec.version`, or the one that a tag in `spec.image` names.
    pub version: String,
    pub storage_bytes: u64,
    /// Empty for the default class.
    pub storage_class: String,
    pub tls: bool,
    pub auth: bool,
    /// Clients authenticate by a token (`spec.auth.mechanism`).
    pub token: bool,
    /// The spec's validation errors, each as `field: problem and remedy`.
    pub problems: Vec<String>,
    /// What this release of the operator does not support, each as `field: what`.
    pub unsupported: Vec<String>,
}

/// `spec.storage.autoExpand`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoExpand {
    /// All volumes grow when one is this full.
    pub at_percent: u32,
    pub max_bytes: u64,
}

/// What happens to volumes: `spec.storage.reclaimPolicy` when the cluster is deleted,
/// `spec.storage.scaleInPolicy` when a broker is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReclaimPolicy {
    Retain,
    /// Deletes the volumes, but only those that verifiably belong to this cluster.
    Delete,
}
