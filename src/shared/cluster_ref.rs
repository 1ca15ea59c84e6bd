//! Resolves a `clusterRef`: whether the cluster exists, allows the reference, and serves requests.

use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::{Capabilities, Summary};
use rivven_fsm::facts;

use super::access::tenants::is_withheld;
use crate::annotations::{self, Annotations};
use crate::api::{
    ClusterRef, Phase, RivvenCluster, RivvenClusterStatus, RivvenConnect, RivvenTopic,
};
use crate::broker::capabilities::capabilities_of;
use crate::broker::{as_reported, capabilities};
use crate::k8s::caches::Caches;
pub(crate) use crate::k8s::caches::known::allows;
use crate::k8s::key::ObjectKey;
use crate::k8s::status::permissions;
use crate::names;

/// Resolves the cluster that an object in `namespace` refers to.
pub(crate) fn resolve_cluster(
    caches: &Caches,
    namespace: &str,
    reference: &ClusterRef,
) -> facts::Cluster {
    let cluster_ns = reference.target(namespace).0;
    let found = match caches.cluster(cluster_ns, &reference.name) {
        Ok(Some(found)) => found,
        Ok(None) => return facts::Cluster::Missing,
        Err(unknown) => {
            return facts::Cluster::Unknown {
                why: unknown.to_string(),
            };
        }
    };
    let not_ready = |phase: Phase| facts::Cluster::NotReady {
        uid: found.meta().uid.clone().unwrap_or_default(),
        phase,
    };
    let Ok(cluster) = &found.0 else {
        return not_ready(Phase::Pending);
    };
    if !allows(cluster, namespace) {
        return facts::Cluster::NotAllowed;
    }
    if cluster.metadata.deletion_timestamp.is_some() {
        return facts::Cluster::Terminating;
    }
    match &cluster.status {
        Some(status) if status_summary(status).is_stopped() => facts::Cluster::Stopped {
            uid: cluster.uid().unwrap_or_default(),
        },
        Some(status) if serves(status) => facts::Cluster::Ready {
            uid: cluster.uid().unwrap_or_default(),
            replicates: running_capabilities(cluster).partition_metadata,
            brokers: status.usable_brokers().min(names::MAX_ORDINALS),
        },
        status => not_ready(
            status
                .as_ref()
                .and_then(|status| status.phase)
                .unwrap_or(Phase::Pending),
        ),
    }
}

/// Returns a namespace in which a `RivvenTopic` may refer to the cluster without being seen, for a message.
pub(crate) fn place_of_unknown_topics(
    caches: &Caches,
    cluster_ns: &str,
    cluster: &str,
) -> Option<String> {
    let found = caches.clusters.get(cluster_ns, cluster)?;
    let unknown = caches.unknown_on::<RivvenTopic>(found.0.as_ref().ok()?);
    Some(unknown.first()?.place())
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
    Summary {
        permissions: permissions(&status.conditions),
        ..Summary::default()
    }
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

/// Returns the annotation that overrides what a version is known to support.
pub(crate) fn declared_capabilities(cluster: &RivvenCluster) -> Option<&str> {
    let declared = cluster.annotations().load(annotations::CAPABILITIES);
    declared.map(String::as_str)
}

/// Uses the reported versions, not the desired one. A waiting rollout may have two.
pub(super) fn running_capabilities(cluster: &RivvenCluster) -> Capabilities {
    let versions = cluster.status.as_ref().and_then(|it| it.version.as_deref());
    let versions = versions.unwrap_or_default().split(',');
    let declared = declared_capabilities(cluster);
    as_reported(capabilities(""), "", versions, declared)
}

/// Returns whether the brokers themselves check logins, so that the operator cannot generate one.
pub(crate) fn has_own_users(cluster: &RivvenCluster) -> bool {
    let spec = &cluster.spec;
    let broker = capabilities_of(
        spec.release(),
        spec.replicas,
        declared_capabilities(cluster),
    );
    spec.users().is_some() && broker.is_ok_and(|broker| broker.auth)
}

impl RivvenTopic {
    /// The namespace and the name of its cluster.
    pub(crate) fn target(&self) -> (&str, &str) {
        self.spec.cluster_ref.target(ObjectKey::of(self).namespace)
    }
}

impl RivvenConnect {
    /// The namespace and the name of its cluster.
    pub(crate) fn target(&self) -> (&str, &str) {
        self.spec.cluster_ref.target(ObjectKey::of(self).namespace)
    }
}
