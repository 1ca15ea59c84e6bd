//! Reads the times by which [`rivven_fsm::recovery::rank`] orders the copies.

use chrono::{DateTime, Utc};
use rivven_fsm::recovery::{Evidence, KnownArchive, KnownVolume, Loss, Ownership};
use rivven_fsm::status::{Confirmation, Reason};
use rivven_operator::names;
use serde_json::Value;

use crate::annotations::{annotation, canary, rebuilt_at, volume_lost_at};
use crate::server::name_of;

pub fn time(value: &Value) -> Option<DateTime<Utc>> {
    value.as_str()?.parse().ok()
}

pub fn created(object: &Value) -> Option<DateTime<Utc>> {
    time(&object["metadata"]["creationTimestamp"])
}

/// All that the cluster, its claim and its `backups` show. The released volumes are left to the caller.
pub fn of_cluster(cluster: &Value, claim: &Value, backups: &[Value]) -> Evidence {
    let (canary, mut evidence) = (canary(cluster), Evidence::default());
    evidence.created_at = created(cluster);
    evidence.lost_at = canary.lost_at;
    evidence.is_on_foreign_volume = canary.found_instead.is_some();
    evidence.rebuilt_at = rebuilt_at(cluster);
    evidence.archives = backups.iter().map(|it| archive(cluster, it)).collect();
    evidence.began_empty = has_predecessor(cluster, backups)
        && canary.accepted_at.is_none()
        && canary.found_instead.is_none()
        && evidence.rebuilt_at.is_none()
        && cluster["spec"]["restoreFrom"].is_null()
        && created(claim).is_none_or(|it| Some(it) >= evidence.created_at);
    let is_usable =
        claim["status"]["phase"] == "Bound" && annotation(claim, names::RESTORING).is_none();
    if let Some(name) = claim["spec"]["volumeName"].as_str().filter(|_| is_usable) {
        let mut present = volume_named(cluster, name);
        (present.is_present, present.claimed_at) = (true, created(claim));
        evidence.volumes.push(present);
    }
    evidence
}

/// Whether an archive belongs to a cluster of this namespace and name, and this one has never saved to it.
fn has_predecessor(cluster: &Value, backups: &[Value]) -> bool {
    let namespace = cluster["metadata"]["namespace"]
        .as_str()
        .unwrap_or_default();
    let own_name = format!("{namespace}/{}", name_of(cluster));
    let is_predecessors = |it: &Value| {
        it["status"]["archiveOwner"]["cluster"] == own_name
            && archive(cluster, it).ownership == Ownership::Foreign
    };
    // The cluster's own reason tells a person who may not read its backups.
    let is_reported = cluster["status"]["reason"] == Reason::ArchiveOwnedByAnotherCluster.as_str();
    backups.iter().any(is_predecessors) || backups.is_empty() && is_reported
}

pub fn archive(cluster: &Value, backup: &Value) -> KnownArchive {
    let (status, mut archive) = (&backup["status"], KnownArchive::default());
    let (owner, saved) = (&status["archiveOwner"], time(&status["recoverableUntil"]));
    archive.ownership = Ownership::of(
        owner["cluster"].is_string(),
        time(&status["lastSuccess"]),
        created(cluster),
    );
    archive.until =
        time(&owner["until"]).or(saved.filter(|_| archive.ownership != Ownership::Taken));
    archive.refuses_old_volume = owner.is_object() && archive.ownership == Ownership::Own;
    archive.reached_at = time(&status["savingSince"]).max(saved);
    let losses = status["losses"].as_array().into_iter().flatten();
    let loss = |it: &Value| Some(Loss::new(time(&it["until"])?, time(&it["noticedAt"])));
    archive.losses = losses.filter_map(loss).collect();
    archive
}

/// Whether another cluster has taken the archive of this backup, and the cluster still has its records.
pub fn is_only_archive_lost(cluster: &Value, backup: &Value) -> bool {
    archive(cluster, backup).ownership == Ownership::Taken && lost_at(cluster).is_none()
}

/// When the broker started without its records, or lost its volume.
fn lost_at(cluster: &Value) -> Option<DateTime<Utc>> {
    let times = canary(cluster)
        .lost_at
        .into_iter()
        .chain(volume_lost_at(cluster));
    times.min()
}

/// Whether this is the volume that last had the records. A provisioner of local disks offers a wiped disk under its old
/// name, so one that is newer than the loss is another volume.
pub fn is_last(cluster: &Value, volume: &Value) -> bool {
    canary(cluster).volume.as_deref() == Some(name_of(volume))
        && (volume["status"]["phase"] == "Released"
            || lost_at(cluster).is_none_or(|at| created(volume) <= Some(at)))
}

/// What the cluster has recorded about the volume of this name.
pub fn volume_named(cluster: &Value, name: &str) -> KnownVolume {
    let mut volume = KnownVolume::default();
    name.clone_into(&mut volume.name);
    volume.is_last = canary(cluster).volume.as_deref() == Some(name);
    let losses = annotation(cluster, Confirmation::RECORDS_LOST).unwrap_or_default();
    volume.has_unsaved_records = losses.split_whitespace().any(|word| word == name);
    volume
}

/// A volume that the broker's claim is not bound to.
pub fn other_volume(cluster: &Value, object: &Value) -> KnownVolume {
    let mut volume = volume_named(cluster, name_of(object));
    volume.is_last = is_last(cluster, object);
    volume.created_at = created(object);
    // Kubernetes records this from version 1.29 on. In another phase, it says nothing about the records.
    let changed_at = time(&object["status"]["lastPhaseTransitionTime"]);
    volume.released_at = changed_at.filter(|_| object["status"]["phase"] == "Released");
    volume
}
