//! What the commands that repair a cluster ask about typed objects.

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use kube::Resource;
use rivven_fsm::cluster::rebuild::Stage;
use rivven_fsm::recovery::Record;
use rivven_fsm::status::{ConditionType, Reason};
use rivven_operator::api::backup::ArchiveOwner;
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::k8s::pod;
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::rebuild;

/// The value that erases one of the plugin's own records. The operator restores a record that is merely missing.
pub const ERASED: &str = "";

pub fn name(object: &impl Resource) -> &str {
    object.meta().name.as_deref().unwrap_or_default()
}

pub fn created(object: &impl Resource) -> Option<DateTime<Utc>> {
    object.meta().creation_timestamp.as_ref().map(pod::time)
}

pub fn is_deleting(object: &impl Resource) -> bool {
    object.meta().deletion_timestamp.is_some()
}

/// The recovery of a cluster while its claim is not replaced yet. The cluster must not simply be resumed then.
pub fn unswitched_recovery(cluster: &RivvenCluster) -> Option<Record> {
    rebuild::recovery(cluster).filter(|it| !it.switched)
}

/// Since when the cluster has waited for a rebuild, or has been rebuilt.
pub fn volume_lost_at(cluster: &RivvenCluster) -> Option<DateTime<Utc>> {
    match rebuild::recorded(cluster).stage {
        Stage::Lost { since } | Stage::Rebuilding { since, .. } => Some(since),
        Stage::Off | Stage::Protected => None,
    }
}

pub fn is_protected(cluster: &RivvenCluster) -> bool {
    rebuild::recorded(cluster).stage != Stage::Off
}

/// Whether the cluster reports a lost volume although its claim is bound.
pub fn has_blank_volume(cluster: &RivvenCluster) -> bool {
    let broker = cluster.status.as_ref().and_then(|it| it.brokers.first());
    let volume = broker.and_then(|it| it.volume.as_ref());
    cluster.reports(Reason::VolumeLost) && volume.is_some_and(|it| it.bound)
}

/// What a rebuild does not bring back, such as the topics that the backup leaves out.
pub fn shortfall(cluster: &RivvenCluster) -> Option<&str> {
    let condition = cluster.condition_if(ConditionType::RebuildComplete, false);
    Some(&condition?.message)
}

pub fn archive_owner(backup: &RivvenBackup) -> Option<&ArchiveOwner> {
    backup.status.as_ref()?.archive_owner.as_ref()
}

pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref()
}

pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Bound")
}

pub fn phase(volume: &PersistentVolume) -> &str {
    let phase = volume.status.as_ref().and_then(|it| it.phase.as_deref());
    phase.unwrap_or_default()
}

pub fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}
