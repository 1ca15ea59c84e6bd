//! Reads the spec that the brokers of a cluster run with, and who deletes their expired records.

use rivven_fsm::cluster::{Capabilities, Object};
use rivven_fsm::retention::Scope;

use crate::api::{DeleteExpired, RivvenClusterSpec};
use crate::cluster::observe::history::History;
use crate::cluster::observe::live::cached_cluster_object;
use crate::k8s::key::ClusterKey;
use crate::observer::Observer;

/// The spec that is in force.
pub(crate) fn accepted_spec(
    observer: &Observer,
    cluster: ClusterKey<'_>,
) -> Option<RivvenClusterSpec> {
    let set = cached_cluster_object(observer, cluster, Object::StatefulSet).ok()??;
    Some(History::of(&set).accepted?.spec)
}

/// Brokers that replicate delete by themselves.
pub(crate) const fn is_ours(able: &Capabilities) -> bool {
    !able.retention && !able.partition_metadata
}

pub(crate) fn scope(spec: &RivvenClusterSpec) -> Option<Scope> {
    spec.storage.delete_expired.map(|of| match of {
        DeleteExpired::ManagedTopics => Scope::Managed,
        DeleteExpired::AllTopics => Scope::All,
    })
}
