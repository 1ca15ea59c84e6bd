//! Reads what the operator has recorded on a cluster, for the kinds that depend on it.

use kube::ResourceExt;
use rivven_fsm::backup::DAMAGE_ID_PREFIX;
use rivven_fsm::cluster::Summary;
use rivven_fsm::facts::Cluster;
use rivven_fsm::status::{ConditionType, Reason};

use super::cluster_ref::{resolve_cluster, status_summary};
use super::{canary, rebuild};
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::api::backup::LocalClusterRef;
use crate::k8s::caches::Caches;
use crate::k8s::status::CommonStatus;

pub(crate) fn summary(cluster: &RivvenCluster) -> Summary {
    let mut summary = cluster
        .status
        .as_ref()
        .map(status_summary)
        .unwrap_or_default();
    summary.lost_canary = canary::recorded(cluster).lost_at.is_some();
    summary.rebuild = rebuild::recorded(cluster).stage;
    summary.lost_in_rebuild = cluster.annotations().has(annotations::RECORDS_LOST);
    summary
}

/// Returns true while the broker has lost its volume, or has started without its records.
pub(crate) fn reports_loss(cluster: &RivvenCluster) -> bool {
    canary::recorded(cluster).lost_at.is_some() || rebuild::recorded(cluster).stage.lacks_volume()
}

/// Returns true while a cluster reports a loss or a damaged volume. In a compacted topic, a backup could not tell
/// the missing records from deleted ones, and would drop their only copy.
pub(crate) fn may_lack_records(cluster: &RivvenCluster) -> bool {
    let mut confirmations = cluster
        .status
        .iter()
        .flat_map(|it| it.confirmations.iter().flatten());
    !summary(cluster).allows_pruning()
        || confirmations.any(|it| {
            // The same annotation confirms the damaged files of an archive.
            let is_of_archive = it.id.starts_with(DAMAGE_ID_PREFIX);
            it.annotation == annotations::CONFIRM_DAMAGE.key && !is_of_archive
        })
}

/// Resolves the cluster of a backup or restore. It also counts as Ready while that `is_needed`.
pub(crate) fn resolve_cluster_despite(
    caches: &Caches,
    namespace: &str,
    reference: &LocalClusterRef,
    is_needed: fn(&Summary) -> bool,
) -> Cluster {
    let is_needed = caches.is_cluster(namespace, &reference.name, |it| is_needed(&summary(it)));
    match resolve_cluster(caches, namespace, &reference.into()) {
        Cluster::NotReady { uid, .. } if is_needed => Cluster::Ready {
            uid,
            replicates: false,
            brokers: 1,
        },
        cluster => cluster,
    }
}

/// Returns why the proxy refuses all records, if it does.
pub(crate) fn refusal_of_records(cluster: &RivvenCluster) -> Option<Reason> {
    Reason::from_code(
        &cluster
            .condition_if(ConditionType::RecordsAccepted, false)?
            .reason,
    )
}
