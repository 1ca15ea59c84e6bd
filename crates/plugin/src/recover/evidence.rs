//! Reads the times by which [`rivven_fsm::recovery::rank`] orders the copies.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::recovery::{Evidence, KnownArchive, KnownVolume, Ownership};
use rivven_fsm::status::Reason;
use rivven_operator::api::backup::{ArchiveOwner, Loss, RivvenBackupStatus};
use rivven_operator::cluster::losses::names_volume;
use rivven_operator::{evidence, names};
use serde::Deserialize;
use serde_json::Value;

use crate::annotations::{RECORDS_LOST, annotation, canary, rebuilt_at, volume_lost_at};
use crate::server::name_of;

pub fn time(value: &Value) -> Option<DateTime<Utc>> {
    value.as_str()?.parse().ok()
}

pub fn created(object: &Value) -> Option<DateTime<Utc>> {
    time(&object["metadata"]["creationTimestamp"])
}

/// All that the cluster, its claim and its `backups` show. The released volumes are left to the caller.
pub fn of_cluster(cluster: &Value, claim: &Value, backups: &[Value]) -> Evidence {
    // The cluster's own reason tells a person who may not read its backups.
    let is_reported = cluster["status"]["reason"] == Reason::ArchiveOwnedByAnotherCluster.as_str();
    let parts = evidence::Cluster {
        metadata: &metadata(cluster),
        canary: &canary(cluster),
        has_restore_from: !cluster["spec"]["restoreFrom"].is_null(),
        rebuilt_at: rebuilt_at(cluster),
        claimed_at: created(claim),
        has_unread_predecessor: backups.is_empty() && is_reported,
    };
    let statuses: Vec<_> = backups.iter().map(status).collect();
    let mut evidence = evidence::build(&parts, &statuses.iter().collect::<Vec<_>>());
    let is_usable =
        claim["status"]["phase"] == "Bound" && annotation(claim, names::RESTORING).is_none();
    if let Some(name) = claim["spec"]["volumeName"].as_str().filter(|_| is_usable) {
        let mut present = volume_named(cluster, name);
        (present.is_present, present.claimed_at) = (true, created(claim));
        evidence.volumes.push(present);
    }
    evidence
}

pub fn archive(cluster: &Value, backup: &Value) -> KnownArchive {
    evidence::archive(&metadata(cluster), &status(backup))
}

fn metadata(object: &Value) -> ObjectMeta {
    ObjectMeta::deserialize(&object["metadata"]).unwrap_or_default()
}

/// Reads each field by itself, so that a malformed one hides no loss and no owner.
fn status(backup: &Value) -> RivvenBackupStatus {
    let (status, owner) = (&backup["status"], &backup["status"]["archiveOwner"]);
    let text = |it: &Value| it.as_str().map(str::to_owned);
    let time = |field: &str| Deserialize::deserialize(&status[field]).ok();
    let loss = |it: &Value| Loss {
        point: text(&it["point"]).unwrap_or_default(),
        until: text(&it["until"]).unwrap_or_default(),
        noticed_at: text(&it["noticedAt"]),
    };
    let losses = status["losses"].as_array().into_iter().flatten();
    RivvenBackupStatus {
        last_success: time("lastSuccess"),
        recoverable_until: time("recoverableUntil"),
        saving_since: time("savingSince"),
        archive_owner: owner.is_object().then(|| ArchiveOwner {
            uid: text(&owner["uid"]).unwrap_or_default(),
            cluster: text(&owner["cluster"]),
            until: text(&owner["until"]),
        }),
        losses: losses.map(loss).collect(),
        ..RivvenBackupStatus::default()
    }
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
    let losses = annotation(cluster, RECORDS_LOST).unwrap_or_default();
    volume.has_unsaved_records = names_volume(losses, name);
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

#[cfg(test)]
mod tests {
    use rivven_fsm::recovery::{Source, rank};
    use rivven_operator::api::RivvenCluster;
    use rivven_operator::cluster::losses;
    use serde_json::json;

    use super::*;
    use crate::annotations::{CANARY, RESTORED};

    const BEFORE: &str = "2020-01-01T01:00:00Z";
    const CREATED: &str = "2020-01-01T02:00:00Z";
    const AFTER: &str = "2020-01-01T03:00:00Z";

    fn cluster(annotations: &Value) -> Value {
        json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "spec": {},
            "metadata": {
                "name": "x", "namespace": "default", "uid": "own",
                "creationTimestamp": CREATED, "annotations": annotations,
            },
        })
    }

    fn claim(created: &str) -> Value {
        json!({
            "metadata": { "creationTimestamp": created },
            "spec": { "volumeName": "present" }, "status": { "phase": "Bound" },
        })
    }

    fn backup_of(owner: &str) -> Value {
        json!({ "status": { "archiveOwner": { "uid": "other", "cluster": owner, "until": BEFORE } } })
    }

    #[test]
    fn the_archive_of_a_predecessor_comes_first_unless_the_cluster_is_known_to_have_got_records() {
        let state = |key: &str, field: &str| json!({ key: json!({ "cluster": "own", field: AFTER }).to_string() });
        let (new, none) = (claim(AFTER), json!({}));
        for (annotations, claim, began_empty) in [
            (none.clone(), &new, true),
            (none.clone(), &Value::Null, true),
            (json!({ names::ADOPT_VOLUMES: "true" }), &new, true),
            (none, &claim(BEFORE), false),
            (json!({ RESTORED: "present" }), &new, false),
            (state(CANARY, "acceptedAt"), &new, false),
            (state(CANARY, "foundInstead"), &new, false),
            (state("rivven.io/rebuild-state", "rebuiltAt"), &new, false),
        ] {
            let evidence = of_cluster(&cluster(&annotations), claim, &[backup_of("default/x")]);
            assert_eq!(evidence.began_empty, began_empty, "{annotations} {claim}");
            let first = rank(&evidence).copies[0];
            assert_eq!(first == Source::Newest(0), began_empty, "{annotations}");
        }
    }

    #[test]
    fn only_an_archive_of_the_same_name_or_the_status_shows_a_predecessor() {
        let mut cluster = cluster(&json!({}));
        let began_empty = |cluster: &Value, backups: &[Value]| {
            of_cluster(cluster, &claim(AFTER), backups).began_empty
        };
        assert!(!began_empty(&cluster, &[]));
        cluster["status"]["reason"] = json!(Reason::ArchiveOwnedByAnotherCluster.as_str());
        assert!(began_empty(&cluster, &[]));
        assert!(!began_empty(&cluster, &[backup_of("default/y")]));
        cluster["spec"]["restoreFrom"] = json!("malformed");
        assert!(!began_empty(&cluster, &[backup_of("default/x")]));
    }

    #[test]
    fn a_taken_archive_is_not_said_to_have_what_this_cluster_has_saved() {
        let (cluster, mut backup) = (cluster(&json!({})), backup_of("default/y"));
        backup["status"]["lastSuccess"] = json!(AFTER);
        backup["status"]["recoverableUntil"] = json!(AFTER);
        assert_eq!(archive(&cluster, &backup).until, BEFORE.parse().ok());
        backup["status"]["archiveOwner"]["until"].take();
        assert_eq!(archive(&cluster, &backup).until, None);
        backup["status"]["archiveOwner"].take();
        assert_eq!(archive(&cluster, &backup).until, AFTER.parse().ok());
    }

    #[test]
    fn a_malformed_field_hides_no_loss_and_no_owner() {
        let backup = json!({ "status": {
            "phase": 1, "lastSuccess": "never", "recoverableUntil": AFTER,
            "archiveOwner": { "cluster": "default/y", "until": 1 },
            "losses": [1, { "until": "never" }, { "until": BEFORE, "noticedAt": 1 }],
        } });
        let archive = archive(&cluster(&json!({})), &backup);
        assert_eq!(archive.ownership, Ownership::Foreign);
        assert_eq!(archive.until, AFTER.parse().ok());
        let losses: Vec<_> = archive.losses.iter().map(|it| it.until).collect();
        assert_eq!(losses, [time(&json!(BEFORE)).unwrap()]);
    }

    #[test]
    fn the_volumes_that_stored_losses_name_are_read_back() {
        let mut object = cluster(&json!({}));
        for loss in [
            "records are missing (PersistentVolume pv-1 may have them, if it still exists)",
            "its node was declared dead (its PersistentVolume pv-20 and pv-3 is retained)",
        ] {
            let stored = RivvenCluster::deserialize(&object).unwrap();
            let value = losses::with(&stored, &[loss.to_owned()]);
            object = cluster(&json!({ RECORDS_LOST: value }));
        }
        let names = ["pv-1", "pv-20", "pv-3", "pv-2", "pv-10"];
        let are_named = names.map(|it| volume_named(&object, it).has_unsaved_records);
        assert_eq!(are_named, [true, true, true, false, false]);
    }
}
