//! The failure of the node that a single broker depends on.

/// A node that has the broker's pod or its local volume, and does not report to Kubernetes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailedNode {
    pub name: String,
    /// The node is deleted, or tainted as out of service. Silence alone never makes it dead.
    pub is_dead: bool,
    /// The broker's `PersistentVolume`, if only this node can reach it.
    pub local_volume: Option<String>,
    /// That volume was read with the reclaim policy `Retain`, and the cluster records its name.
    pub is_volume_retained: bool,
}
