//! Observes the copies of a cluster's records, which its status offers after a loss.

use chrono::{DateTime, Utc};
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::Observation;
use rivven_fsm::cluster::canary::Canary;
use rivven_fsm::recovery::{Losses, Record};

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::api::{RivvenBackup, RivvenCluster};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::names;
use crate::shared::last_backup::LastBackup;
use crate::shared::rebuild;

const RECOVERY: Annotation<Json<Record>> = annotations::RECOVERY.holding();

pub(super) fn observe(
    caches: &Caches,
    cluster: &RivvenCluster,
    seen: &Observation,
    canary: &mut Canary,
) {
    let key = ObjectKey::of(cluster);
    let claim = seen.claim(0).filter(|it| it.bound);
    canary.volume = claim.and_then(|it| it.volume.clone());
    let recovery = cluster.annotations().load(RECOVERY);
    let is_rebuild_requested = cluster.annotations().has(annotations::REBUILD);
    canary.recovery = recovery
        .filter(|it| it.is_valid_for(key.uid))
        .filter(|it| !it.is_outdated(seen.claim(0).is_some(), is_rebuild_requested))
        .map(|it| it.request);

    let found = caches.backups.select(key.namespace, |backup| {
        let is_of_cluster = |it: &RivvenBackup| it.spec.cluster_ref.name == key.name;
        backup.meta().deletion_timestamp.is_none() && backup.0.as_ref().is_ok_and(is_of_cluster)
    });
    let backups = || found.iter().filter_map(|it| it.0.as_ref().ok());
    let lost_at = canary.state().lost_at;
    let point = |backup: &RivvenBackup| {
        let last = LastBackup::of(backup, seen.seen_at)?;
        Some((
            last.point_before(lost_at.unwrap_or(seen.seen_at))?,
            backup.name_any(),
        ))
    };
    let newest = backups().filter_map(point).max();
    canary.restore_point = newest.map(|(point, backup)| (backup, point));
    let journal = |it: &RivvenBackup| Some((saved_until(it, lost_at?)?, it.name_any()));
    let newest = backups().filter_map(journal).max();
    canary.saved_until = newest.map(|(until, backup)| (backup, until));

    let has_predecessor = |backup: &&RivvenBackup| {
        let owner = backup
            .status
            .as_ref()
            .and_then(|it| it.archive_owner.as_ref());
        let name = owner.and_then(|it| it.cluster.as_ref()?.split_once('/'));
        name == Some((key.namespace, key.name))
    };
    let refused = backups()
        .filter(has_predecessor)
        .map(ResourceExt::name_any)
        .min();
    canary.predecessors_backup = refused.filter(|_| began_empty(caches, cluster));
}

/// Returns the time up to which a journal has the records from before the loss.
fn saved_until(backup: &RivvenBackup, lost_at: DateTime<Utc>) -> Option<DateTime<Utc>> {
    let status = backup
        .spec
        .continuous
        .as_ref()
        .and(backup.status.as_ref())?;
    let saved = pod::time(status.recoverable_until.as_ref()?);
    let reported = status.losses.iter().filter_map(|it| it.until.parse().ok());
    let mut losses = Losses::default();
    losses.lost_at = Some(lost_at);
    losses.reported = reported.collect();
    losses.reached_at = status.saving_since.as_ref().map(pod::time).max(Some(saved));
    losses.before_open_loss()
}

/// Returns false if the cluster got its records from a backup, or from a claim that existed before it.
fn began_empty(caches: &Caches, cluster: &RivvenCluster) -> bool {
    let key = ObjectKey::of(cluster);
    let claim = caches.claims.get(key.namespace, &names::claim(key.name, 0));
    cluster.spec.restore_from.is_none()
        && !cluster.annotations().has(annotations::RESTORED)
        && !cluster.annotations().has(annotations::ADOPT_VOLUMES)
        && rebuild::recorded(cluster).rebuilt_at.is_none()
        && claim.is_some_and(|it| it.creation_timestamp() >= cluster.creation_timestamp())
}
