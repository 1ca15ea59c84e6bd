//! The StatefulSet of the brokers.

/// The brokers' pods have the template of an earlier pod generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outdated {
    /// What can go wrong until the pods restart.
    pub risks: Vec<&'static str>,
    /// The command that restarts the pods.
    pub restart: String,
}

/// The StatefulSet of the cluster, if it exists and is ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatefulSet {
    /// Sent as a precondition with every write and delete of the StatefulSet.
    pub uid: String,
    pub replicas: u32,
    /// `status.updateRevision`, once `status.observedGeneration` has caught up. Before that the
    /// revision is unknown.
    pub update_revision: Option<String>,
    /// The size in the template of its volume claims.
    pub claim_bytes: u64,
    /// Every broker ran successfully on an earlier template, to which a failed rollout can return.
    pub last_good: bool,
    /// Set if the pods lack a fix that their next restart applies.
    pub outdated: Option<Outdated>,
    pub deleting: bool,
    /// The finalizers of other controllers, which keep it after its deletion.
    pub foreign_finalizers: Vec<String>,
}
