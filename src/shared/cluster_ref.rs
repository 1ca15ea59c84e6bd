//! Resolves a `clusterRef`: whether the cluster exists, allows the reference, and serves requests.

use kube::{Resource, ResourceExt};
use rivven_fsm::{Reason, topic as fsm};

use crate::api::{ClusterRef, Phase, RivvenCluster, RivvenClusterStatus};
use crate::broker::capabilities::ANNOTATION;
use crate::broker::{as_reported, capabilities};
use crate::k8s::caches::Caches;
use crate::k8s::caches::progress::{Scope, describe_scope};
use crate::names;

/// The cluster that an object in `namespace` refers to.
pub(crate) fn resolve_cluster(
    caches: &Caches,
    namespace: &str,
    reference: &ClusterRef,
) -> fsm::Cluster {
    let home = reference.target(namespace).0;
    // What the cache has of it may be outdated.
    if let Some(scope) = caches.progress.stale_in::<RivvenCluster>(home) {
        return fsm::Cluster::Unknown {
            why: format!("the operator cannot read {}", describe_scope(&scope)),
        };
    }
    let Some(found) = caches.clusters.get(home, &reference.name) else {
        return fsm::Cluster::Missing;
    };
    let not_ready = |phase: Phase| fsm::Cluster::NotReady {
        uid: found.meta().uid.clone().unwrap_or_default(),
        phase: phase.into(),
    };
    let Ok(cluster) = &found.0 else {
        return not_ready(Phase::Pending);
    };
    if !allows(cluster, namespace) {
        return fsm::Cluster::NotAllowed;
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return fsm::Cluster::Terminating;
    }
    match &cluster.status {
        Some(status) if serves(status) => {
            // As the brokers report it: the spec's version is what somebody wished for. In a
            // rollout that waits there may be two.
            let versions = status.version.as_deref().unwrap_or_default().split(',');
            let said = cluster.annotations().get(ANNOTATION).map(String::as_str);
            let able = as_reported(capabilities(""), "", versions, said);
            fsm::Cluster::Ready {
                uid: cluster.uid().unwrap_or_default(),
                replicates: able.partition_metadata,
                brokers: status.ready_replicas.unwrap_or(0).min(names::MOST_ORDINALS),
            }
        }
        status => not_ready(
            status
                .as_ref()
                .and_then(|status| status.phase)
                .unwrap_or(Phase::Pending),
        ),
    }
}

/// Where objects of a kind may refer to the cluster of this name and cannot be read: that the
/// caches have none there does not mean that there is none.
pub(crate) fn unreadable_scopes<K: Resource<DynamicType = ()>>(
    caches: &Caches,
    home: &str,
    cluster: &str,
) -> Vec<Scope> {
    let mut unread = caches.progress.stale_scopes::<K>();
    unread.retain(|scope| {
        scope
            .as_ref()
            .is_none_or(|only| may_refer(caches, home, cluster, only))
    });
    unread
}

/// Whether objects of a namespace may refer to the cluster of this name.
pub(crate) fn may_refer(caches: &Caches, home: &str, cluster: &str, namespace: &str) -> bool {
    caches.is_cluster(home, cluster, |cluster| allows(cluster, namespace))
}

/// Whether a cluster does what its topics and connects ask: it is Ready, or all that it waits for
/// is leave to restart a broker, or a volume that may not grow, with every broker well. That may
/// last for days, and none of them is to wait so long: least of all the deletion of old records,
/// while a disk fills.
pub fn serves(status: &RivvenClusterStatus) -> bool {
    let waits_for = |reasons: &[Reason]| {
        // Also a broker that is down may be held back from its restart.
        status.ready_replicas == status.replicas
            && reasons
                .iter()
                .any(|reason| status.reason.as_deref() == Some(reason.as_str()))
    };
    match status.phase {
        Some(Phase::Ready) => true,
        Some(Phase::Upgrading) => {
            waits_for(&[Reason::OutsideMaintenanceWindow, Reason::EvictionHeld])
        }
        Some(Phase::Scaling) => waits_for(&[Reason::OutsideMaintenanceWindow]),
        Some(Phase::Degraded) => waits_for(&[Reason::VolumeCannotExpand, Reason::QuotaExceeded]),
        _ => false,
    }
}

/// Whether objects of a namespace may refer to a cluster.
pub(crate) fn allows(cluster: &RivvenCluster, namespace: &str) -> bool {
    let allowed = |name: &String| name == namespace || name == names::EVERY_NAMESPACE;
    cluster.namespace().as_deref() == Some(namespace)
        || cluster.spec.allowed_namespaces.iter().any(allowed)
}
