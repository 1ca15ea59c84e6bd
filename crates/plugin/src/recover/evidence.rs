//! Reads the times by which [`rivven_fsm::recovery::rank`] orders the copies.

use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use rivven_fsm::recovery::{Evidence, KnownArchive, KnownVolume, Ownership};
use rivven_fsm::status::Reason;
use rivven_operator::annotations::{Annotations, RECORDS_LOST, RESTORING};
use rivven_operator::api::{RivvenBackup, RivvenCluster};
use rivven_operator::cluster::losses::names_volume;
use rivven_operator::k8s::pod;
use rivven_operator::k8s::status::CommonStatus;
use rivven_operator::{canary, evidence, rebuild};

use crate::facts::{created, is_bound, name, phase, volume_lost_at, volume_name};

/// All that the cluster, its claim and its `backups` show. The released volumes are left to the caller.
pub fn of_cluster(
    cluster: &RivvenCluster,
    claim: Option<&PersistentVolumeClaim>,
    backups: &[RivvenBackup],
) -> Evidence {
    // The cluster's own reason tells a person who may not read its backups.
    let is_reported = cluster.reports(Reason::ArchiveOwnedByAnotherCluster);
    let claimed_at = claim.and_then(created);
    let parts = evidence::Cluster {
        metadata: &cluster.metadata,
        canary: &canary::recorded(cluster),
        has_restore_from: cluster.spec.restore_from.is_some(),
        rebuilt_at: rebuild::recorded(cluster).rebuilt_at,
        claimed_at,
        has_unread_predecessor: backups.is_empty() && is_reported,
    };
    let statuses = backups.iter().map(|it| it.status.clone());
    let statuses: Vec<_> = statuses.map(Option::unwrap_or_default).collect();
    let mut evidence = evidence::build(&parts, &statuses.iter().collect::<Vec<_>>());
    if let Some(name) = claim.and_then(usable_volume) {
        let mut present = volume_named(cluster, name);
        (present.is_present, present.claimed_at) = (true, claimed_at);
        evidence.volumes.push(present);
    }
    evidence
}

/// The volume of a claim that is bound, and that no restore is still writing.
pub fn usable_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    volume_name(claim).filter(|_| is_bound(claim) && !claim.metadata.has(RESTORING))
}

pub fn archive(cluster: &RivvenCluster, backup: &RivvenBackup) -> KnownArchive {
    evidence::archive(
        &cluster.metadata,
        &backup.status.clone().unwrap_or_default(),
    )
}

/// Whether another cluster has taken the archive of this backup, and the cluster still has its records.
pub fn is_only_archive_lost(cluster: &RivvenCluster, backup: &RivvenBackup) -> bool {
    archive(cluster, backup).ownership == Ownership::Taken && lost_at(cluster).is_none()
}

/// When the broker started without its records, or lost its volume.
fn lost_at(cluster: &RivvenCluster) -> Option<DateTime<Utc>> {
    let times = canary::recorded(cluster).lost_at.into_iter();
    times.chain(volume_lost_at(cluster)).min()
}

/// Whether this is the volume that last had the records. A provisioner of local disks offers a wiped disk under its old
/// name, so one that is newer than the loss is another volume.
pub fn is_last(cluster: &RivvenCluster, volume: &PersistentVolume) -> bool {
    canary::recorded(cluster).volume.as_deref() == Some(name(volume))
        && (phase(volume) == "Released"
            || lost_at(cluster).is_none_or(|at| created(volume) <= Some(at)))
}

/// What the cluster has recorded about the volume of this name.
pub fn volume_named(cluster: &RivvenCluster, name: &str) -> KnownVolume {
    let losses = cluster.metadata.load(RECORDS_LOST);
    KnownVolume {
        name: name.to_owned(),
        is_last: canary::recorded(cluster).volume.as_deref() == Some(name),
        has_unsaved_records: losses.is_some_and(|it| names_volume(it, name)),
        ..KnownVolume::default()
    }
}

/// A volume that the broker's claim is not bound to.
pub fn other_volume(cluster: &RivvenCluster, volume: &PersistentVolume) -> KnownVolume {
    // Kubernetes records this from version 1.29 on. In another phase, it says nothing about the records.
    let released = volume
        .status
        .as_ref()
        .filter(|_| phase(volume) == "Released");
    let released_at = released.and_then(|it| it.last_phase_transition_time.as_ref());
    KnownVolume {
        is_last: is_last(cluster, volume),
        created_at: created(volume),
        released_at: released_at.map(pod::time),
        ..volume_named(cluster, name(volume))
    }
}

#[cfg(test)]
mod tests {
    use rivven_fsm::recovery::{Source, rank};
    use rivven_operator::annotations::{ADOPT_VOLUMES, CANARY, REBUILD_STATE, RESTORED};
    use rivven_operator::cluster::losses;
    use serde_json::{Value, json};

    use super::*;
    use crate::lenient::read;

    const BEFORE: &str = "2020-01-01T01:00:00Z";
    const CREATED: &str = "2020-01-01T02:00:00Z";
    const AFTER: &str = "2020-01-01T03:00:00Z";

    fn of_cluster(cluster: &Value, claim: &Value, backups: &[Value]) -> Evidence {
        let claim = (!claim.is_null()).then(|| read(claim.clone()).unwrap());
        let backups: Vec<_> = backups.iter().map(|it| read(it.clone()).unwrap()).collect();
        super::of_cluster(&read(cluster.clone()).unwrap(), claim.as_ref(), &backups)
    }

    fn archive(cluster: &Value, backup: &Value) -> KnownArchive {
        super::archive(
            &read(cluster.clone()).unwrap(),
            &read(backup.clone()).unwrap(),
        )
    }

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
        let state = |key: &str, field: &str| json!({ key: json!({ "cluster": "own", "stage": "Off", field: AFTER }).to_string() });
        let (new, none) = (claim(AFTER), json!({}));
        for (annotations, claim, began_empty) in [
            (none.clone(), &new, true),
            (none.clone(), &Value::Null, true),
            (json!({ ADOPT_VOLUMES.key: "true" }), &new, true),
            (none, &claim(BEFORE), false),
            (json!({ RESTORED.key: "present" }), &new, false),
            (state(CANARY.key, "acceptedAt"), &new, false),
            (state(CANARY.key, "foundInstead"), &new, false),
            (state(REBUILD_STATE.key, "rebuiltAt"), &new, false),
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
        assert_eq!(losses, [BEFORE.parse::<DateTime<Utc>>().unwrap()]);
    }

    #[test]
    fn the_volumes_that_stored_losses_name_are_read_back() {
        let mut object = cluster(&json!({}));
        for loss in [
            "records are missing (PersistentVolume pv-1 may have them, if it still exists)",
            "its node was declared dead (its PersistentVolume pv-20 and pv-3 is retained)",
        ] {
            let stored = read(object).unwrap();
            let value = losses::with(&stored, &[loss.to_owned()]);
            object = cluster(&json!({ RECORDS_LOST.key: value }));
        }
        let object = read(object).unwrap();
        let names = ["pv-1", "pv-20", "pv-3", "pv-2", "pv-10"];
        let are_named = names.map(|it| volume_named(&object, it).has_unsaved_records);
        assert_eq!(are_named, [true, true, true, false, false]);
    }
}
