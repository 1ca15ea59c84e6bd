//! What the canary topic of a cluster shows, and what that means for objects that refer to it.

use kube::{Resource, ResourceExt};
use rivven_fsm::Reason;
use rivven_fsm::cluster::canary::{self, Canary, Probe, State, Topic};
use rivven_fsm::cluster::{Observation, Partitions};
use rivven_fsm::topic::Cluster;
use serde::{Deserialize, Serialize};

use super::cluster::brokers::{broker_address, broker_pod};
use super::credentials::running_credentials;
use super::key::ClusterKey;
use super::last_backup::LastBackup;
use super::topic::resolve_cluster;
use super::{Observer, pod};
use crate::api::backup::LocalClusterRef;
use crate::api::{RivvenBackup, RivvenCluster};
use crate::broker::CanaryTopic;
use crate::names;

/// The annotation [`names::CANARY`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Annotation {
    /// The uid of the cluster. An annotation that was copied with a manifest does not count.
    pub(crate) cluster: Option<String>,
    #[serde(flatten)]
    pub(crate) state: State,
}

pub(crate) fn recorded(cluster: &RivvenCluster) -> State {
    let text = cluster.annotations().get(names::CANARY);
    let annotation = text.and_then(|text| serde_json::from_str::<Annotation>(text).ok());
    let own = annotation.filter(|annotation| annotation.cluster == cluster.metadata.uid);
    own.map(|annotation| annotation.state).unwrap_or_default()
}

/// Whether the cluster has a loss that nobody has confirmed.
pub(crate) fn are_records_gone(cluster: &RivvenCluster) -> bool {
    recorded(cluster).lost_at.is_some()
        || has_reason(cluster, &[Reason::RecordsGone, Reason::MembershipLost])
}

pub(crate) fn has_reason(cluster: &RivvenCluster, reasons: &[Reason]) -> bool {
    let reported = cluster
        .status
        .as_ref()
        .and_then(|status| status.reason.as_deref());
    reasons
        .iter()
        .any(|reason| reported == Some(reason.as_str()))
}

pub(crate) async fn observe(
    observer: &Observer,
    cluster: &RivvenCluster,
    seen: &Observation,
) -> Canary {
    let key = ClusterKey::of(cluster);
    let mut canary = Canary::default();
    (canary.namespace, canary.name) = (key.namespace.to_owned(), key.name.to_owned());
    canary.recorded = recorded(cluster);
    // Brokers that form a cluster report a loss by their membership.
    let is_standalone =
        !seen.capabilities.clustering && seen.partitions == Partitions::Unreplicated;
    let is_up = seen
        .broker(0)
        .is_some_and(|broker| !broker.is_unavailable());
    if (is_standalone || canary.recorded.created)
        && is_up
        && seen.deletion.is_none()
        && let Some(target) = topic(observer, cluster).await
    {
        let started_at = broker_pod(observer, key, 0)
            .as_deref()
            .and_then(pod::started_at);
        let (topic, refusal) = target.find().await;
        canary.probe = Some(Probe {
            container: target.container_id,
            started_at: started_at.unwrap_or(seen.seen_at),
            topic,
            refusal,
        });
    }
    let lost_at = canary.state().lost_at.unwrap_or(seen.seen_at);
    let point = |backup: &RivvenBackup| {
        let last = LastBackup::of(backup, seen.seen_at)?;
        Some((backup.name_any(), last.point_before(lost_at)?))
    };
    let backups = observer.caches.backups.select(key.namespace, |backup| {
        backup.meta().deletion_timestamp.is_none()
            && backup
                .0
                .as_ref()
                .is_ok_and(|backup| backup.spec.cluster_ref.name == key.name)
    });
    let points = backups
        .iter()
        .filter_map(|backup| point(backup.0.as_ref().ok()?));
    canary.restore_point = points.max_by_key(|(backup, point)| (point.clone(), backup.clone()));
    canary
}

/// The canary topic on the running broker. `None` also where clients log in, because the operator's
/// user need not have the right to publish.
pub(crate) async fn topic(observer: &Observer, cluster: &RivvenCluster) -> Option<CanaryTopic> {
    let key = ClusterKey::of(cluster);
    let credentials = running_credentials(observer, key, None).await;
    let pod = broker_pod(observer, key, 0).filter(|_| credentials.logins.is_empty())?;
    Some(CanaryTopic {
        brokers: observer.brokers.clone(),
        address: broker_address(observer, key, 0, &credentials),
        container_id: pod::incarnation(&pod)?.to_owned(),
        name: canary::topic(key.uid),
    })
}

/// Why topics may not be changed on the running broker. Closes the race with the cluster's status,
/// which may still be Ready after the broker has started on an empty volume.
pub(super) async fn obstacle(observer: &Observer, namespace: &str, name: &str) -> Option<String> {
    let cluster = observer.caches.clusters.get(namespace, name)?;
    let cluster = cluster
        .0
        .as_ref()
        .ok()
        .filter(|cluster| recorded(cluster).created)?;
    match topic(observer, cluster).await?.find().await.0 {
        Topic::Found | Topic::Deleted => None,
        Topic::Missing => Some("its records are gone: see the RivvenCluster".to_owned()),
        Topic::Unknown { why } => Some(why),
    }
}

/// The cluster of a backup or restore. It counts as Ready with one of these `reasons`, because that
/// is when they are needed.
pub(super) fn referred_despite(
    observer: &Observer,
    namespace: &str,
    reference: &LocalClusterRef,
    reasons: &[Reason],
) -> Cluster {
    let found = observer.caches.clusters.get(namespace, &reference.name);
    let is_needed = found.is_some_and(|found| {
        found
            .0
            .as_ref()
            .is_ok_and(|cluster| has_reason(cluster, reasons))
    });
    match resolve_cluster(observer, namespace, &reference.into()) {
        Cluster::NotReady { uid, .. } if is_needed => Cluster::Ready {
            uid,
            replicates: false,
            brokers: 1,
        },
        cluster => cluster,
    }
}
