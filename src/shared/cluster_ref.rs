//! Resolves a `clusterRef`: whether the cluster exists, allows the reference, and serves requests.

use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::Summary;
use rivven_fsm::status::ConditionType;
use rivven_fsm::{Reason, topic as fsm};

use super::access::tenants::is_withheld;
use crate::annotations::{self, Annotations};
use crate::api::{ClusterRef, Phase, RivvenCluster, RivvenClusterStatus};
use crate::broker::capabilities::capabilities_of;
use crate::broker::{as_reported, capabilities};
use crate::k8s::caches::Caches;
use crate::k8s::caches::progress::{Scope, describe_scope};
use crate::names;

/// Resolves the cluster that an object in `namespace` refers to.
pub(crate) fn resolve_cluster(
    caches: &Caches,
    namespace: &str,
    reference: &ClusterRef,
) -> fsm::Cluster {
    let cluster_ns = reference.target(namespace).0;
    // The cached cluster may be stale.
    if let Some(scope) = caches.progress.stale_in::<RivvenCluster>(cluster_ns) {
        return fsm::Cluster::Unknown {
            why: format!("the operator cannot read {}", describe_scope(&scope)),
        };
    }
    let Some(found) = caches.clusters.get(cluster_ns, &reference.name) else {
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
        Some(status) if status.reason.as_deref() == Some(Reason::Stopped.as_str()) => {
            fsm::Cluster::Stopped {
                uid: cluster.uid().unwrap_or_default(),
            }
        }
        Some(status) if serves(status) => {
            // Use the reported versions, not the desired one. A waiting rollout may have two.
            let versions = status.version.as_deref().unwrap_or_default().split(',');
            let declared = cluster
                .annotations()
                .load(annotations::CAPABILITIES)
                .map(String::as_str);
            let supports = as_reported(capabilities(""), "", versions, declared);
            fsm::Cluster::Ready {
                uid: cluster.uid().unwrap_or_default(),
                replicates: supports.partition_metadata,
                brokers: status.usable_brokers().min(names::MAX_ORDINALS),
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

/// Returns the unreadable scopes in which uncached objects of a kind may refer to the cluster.
pub(crate) fn unreadable_scopes<K: Resource<DynamicType = ()>>(
    caches: &Caches,
    cluster_ns: &str,
    cluster: &str,
) -> Vec<Scope> {
    let mut unread = caches.progress.stale_scopes::<K>();
    unread.retain(|scope| {
        scope
            .as_ref()
            .is_none_or(|only| may_refer(caches, cluster_ns, cluster, only))
    });
    unread
}

/// Returns whether the named cluster exists and allows references from `namespace`.
pub(crate) fn may_refer(caches: &Caches, cluster_ns: &str, cluster: &str, namespace: &str) -> bool {
    caches.is_cluster(cluster_ns, cluster, |cluster| allows(cluster, namespace))
}

/// Returns whether a cluster serves its topics and connects.
pub fn serves(status: &RivvenClusterStatus) -> bool {
    status_summary(status).serves()
}

/// Returns the part of the summary that the status has.
pub(super) fn status_summary(status: &RivvenClusterStatus) -> Summary {
    let (mut summary, code) = (Summary::default(), status.reason.as_deref());
    summary.phase = status.phase.map(Into::into);
    summary.reason = Reason::ALL
        .iter()
        .copied()
        .find(|it| code == Some(it.as_str()));
    summary.all_ready = status.ready_replicas == status.replicas && status.replicas != Some(0);
    summary.members_serve = status.serving_members > Some(0);
    summary.proxy_refuses_records = status
        .conditions
        .iter()
        .any(|it| it.type_ == ConditionType::RecordsAccepted.as_str());
    summary
}

/// Returns whether objects in `namespace` may refer to a cluster.
pub(crate) fn allows(cluster: &RivvenCluster, namespace: &str) -> bool {
    let allowed = |name: &String| name == namespace || name == names::EVERY_NAMESPACE;
    cluster.namespace().as_deref() == Some(namespace)
        || cluster.spec.allowed_namespaces.iter().any(allowed)
}

/// Returns whether a `RivvenTopic` in `namespace` may manage this topic of a cluster.
pub(crate) fn may_manage(
    caches: &Caches,
    cluster: &RivvenCluster,
    namespace: &str,
    topic: &str,
) -> bool {
    allows(cluster, namespace) && !is_withheld(caches, cluster, namespace, topic)
}

/// Returns whether the brokers themselves check logins, so that the operator cannot generate one.
pub(crate) fn has_own_users(cluster: &RivvenCluster) -> bool {
    let (spec, declared) = (
        &cluster.spec,
        cluster.annotations().load(annotations::CAPABILITIES),
    );
    let broker = capabilities_of(spec.release(), spec.replicas, declared.map(String::as_str));
    spec.users().is_some() && broker.is_ok_and(|broker| broker.auth)
}
