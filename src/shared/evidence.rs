//! Builds the evidence by which a cluster's status and `kubectl rivven recover` rank the copies of its records.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use rivven_fsm::cluster::canary::State;
use rivven_fsm::recovery::{Evidence, KnownArchive, Loss, Ownership};

use crate::annotations::{self, Annotations};
use crate::api::backup::{ArchiveOwner, RivvenBackupStatus};
use crate::k8s::pod;

/// The parts of a cluster that count. The plugin can read them even if the rest is malformed.
pub struct Cluster<'a> {
    pub metadata: &'a ObjectMeta,
    pub canary: &'a State,
    pub has_restore_from: bool,
    pub rebuilt_at: Option<DateTime<Utc>>,
    /// When the broker's claim was created, if it has one.
    pub claimed_at: Option<DateTime<Utc>>,
    /// A backup that cannot be read is known to have the archive of an earlier cluster of this name.
    pub has_unread_predecessor: bool,
}

/// Returns the evidence without the volumes, which the operator may not list.
pub fn build(cluster: &Cluster<'_>, backups: &[&RivvenBackupStatus]) -> Evidence {
    let (metadata, canary) = (cluster.metadata, cluster.canary);
    let created_at = metadata.creation_timestamp.as_ref().map(pod::time);
    // Neither a missing claim nor the permission to adopt volumes shows that the cluster got any records. In doubt it
    // counts as empty: a recovery retains the volume that it replaces, but a take-over saves an empty one as the newest.
    let got_records = cluster.has_restore_from
        || metadata.has(annotations::RESTORED)
        || cluster.rebuilt_at.is_some()
        || canary.accepted_at.is_some()
        || canary.found_instead.is_some()
        || cluster.claimed_at.is_some_and(|at| Some(at) < created_at);
    let has_predecessor = backups.iter().any(|it| is_predecessors(metadata, it));
    Evidence {
        created_at,
        began_empty: (has_predecessor || cluster.has_unread_predecessor) && !got_records,
        lost_at: canary.lost_at,
        is_on_foreign_volume: canary.found_instead.is_some(),
        rebuilt_at: cluster.rebuilt_at,
        volumes: Vec::new(),
        archives: backups.iter().map(|it| archive(metadata, it)).collect(),
    }
}

/// Whether the archive belongs to a cluster of this namespace and name, and this one has never saved to it.
pub(crate) fn is_predecessors(cluster: &ObjectMeta, backup: &RivvenBackupStatus) -> bool {
    let owner = backup.archive_owner.as_ref();
    let owner = owner.and_then(|it| it.cluster.as_ref()?.split_once('/'));
    owner == cluster.namespace.as_deref().zip(cluster.name.as_deref())
        && archive(cluster, backup).ownership == Ownership::Foreign
}

/// Returns whose archive a backup of this cluster writes to.
pub(crate) fn ownership(
    cluster: &ObjectMeta,
    owner: Option<&ArchiveOwner>,
    last_success: Option<DateTime<Utc>>,
) -> Ownership {
    let has_other_owner = owner.is_some_and(|it| it.cluster.is_some());
    let created_at = cluster.creation_timestamp.as_ref().map(pod::time);
    Ownership::of(has_other_owner, last_success, created_at)
}

pub fn archive(cluster: &ObjectMeta, backup: &RivvenBackupStatus) -> KnownArchive {
    let time = |time: &Option<Time>| time.as_ref().map(pod::time);
    let parsed = |time: &Option<String>| time.as_ref()?.parse().ok();
    let (owner, saved) = (&backup.archive_owner, time(&backup.recoverable_until));
    let ownership = ownership(cluster, owner.as_ref(), time(&backup.last_success));
    // The newest state of a taken archive is another cluster's, and may lack what this one has saved.
    let own_state = saved.filter(|_| ownership != Ownership::Taken);
    let losses = backup.losses.iter();
    let losses =
        losses.filter_map(|it| Some(Loss::new(it.until.parse().ok()?, parsed(&it.noticed_at))));
    KnownArchive {
        ownership,
        refuses_old_volume: owner.is_some() && ownership == Ownership::Own,
        until: owner.iter().find_map(|it| parsed(&it.until)).or(own_state),
        reached_at: time(&backup.saving_since).max(saved),
        losses: losses.collect(),
    }
}
