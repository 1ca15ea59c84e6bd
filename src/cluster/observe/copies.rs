//! Observes the copies of a cluster's records, which its status offers after a loss.

use chrono::{DateTime, Utc};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::canary::{Canary, TakenArchive};
use rivven_fsm::cluster::{Observation, Pod};
use rivven_fsm::recovery::{
    Abandonment, Evidence, KnownArchive, KnownVolume, Loss, Ownership, Source, abandon, rank,
};

use crate::annotations::{self, Annotations};
use crate::api::{RivvenBackup, RivvenCluster};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::names;
use crate::shared::last_backup::LastBackup;
use crate::shared::rebuild;
use crate::shared::summary::{ownership, reports_loss};

pub(super) fn observe(
    caches: &Caches,
    cluster: &RivvenCluster,
    seen: &Observation,
    canary: &mut Canary,
) {
    let key = ObjectKey::of(cluster);
    let claim = seen.claim(0).filter(|it| it.bound);
    canary.volume = claim.and_then(|it| it.volume.clone());
    observe_recovery(cluster, seen, canary);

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
    let journal = |backup: &RivvenBackup| {
        let status = backup
            .spec
            .continuous
            .as_ref()
            .and(backup.status.as_ref())?;
        status.recoverable_until.as_ref()?;
        let until = archive(cluster, backup).before_empty_start(lost_at?)?;
        Some((until, backup.name_any()))
    };
    let newest = backups().filter_map(journal).max();
    canary.saved_until = newest.map(|(until, backup)| (backup, until));

    let owned = |wanted: Ownership| {
        let others = backups().filter(move |it| archive(cluster, it).ownership == wanted);
        others.filter_map(|it| Some((it.name_any(), it.status.as_ref()?.archive_owner.clone()?)))
    };
    let own_name = format!("{}/{}", key.namespace, key.name);
    let refused =
        owned(Ownership::Foreign).filter(|(_, owner)| owner.cluster.as_ref() == Some(&own_name));
    let refused = refused.map(|(backup, _)| backup).min();
    canary.predecessors_backup = refused.filter(|_| began_empty(caches, cluster));
    let taken = owned(Ownership::Taken).min_by(|a, b| a.0.cmp(&b.0));
    let taken = taken.filter(|_| lost_at.is_none() && !reports_loss(cluster));
    canary.taken_archive = taken.map(|(backup, owner)| {
        let mut taken = TakenArchive::default();
        (taken.backup, taken.owner_uid) = (backup, owner.uid);
        taken.owner = owner.cluster.unwrap_or_default();
        taken
    });

    let mut evidence = evidence(cluster, canary);
    evidence.archives = backups().map(|it| archive(cluster, it)).collect();
    let ranking = rank(&evidence);
    canary.is_best_copy_unknown =
        !ranking.is_decided || ranking.copies.first() != Some(&Source::Volume(0));
}

fn observe_recovery(cluster: &RivvenCluster, seen: &Observation, canary: &mut Canary) {
    let is_rebuild_requested = cluster.annotations().has(annotations::REBUILD);
    let record = rebuild::recovery(cluster)
        .filter(|it| !it.is_outdated(seen.claim(0).is_some(), is_rebuild_requested));
    let pod = seen.brokers.first().and_then(|it| it.pod.as_ref());
    let runs = pod.is_some_and(Pod::is_up) && seen.claim(0).is_some_and(|it| !it.deleting);
    let running_on = canary.volume.as_deref().filter(|_| runs);
    canary.can_abandon_recovery = record
        .iter()
        .any(|it| abandon(it, running_on) != Abandonment::Refuse);
    canary.recovery = record.map(|it| it.request);
}

/// The operator may not list volumes, so it knows only the one that last had the records.
fn evidence(cluster: &RivvenCluster, canary: &Canary) -> Evidence {
    let (state, mut evidence, mut last) =
        (canary.state(), Evidence::default(), KnownVolume::default());
    last.is_last = true;
    evidence.volumes = vec![last];
    evidence.began_empty = canary.predecessors_backup.is_some() && state.accepted_at.is_none();
    evidence.lost_at = state.lost_at;
    evidence.is_on_foreign_volume = state.found_instead.is_some();
    evidence.rebuilt_at = rebuild::recorded(cluster).rebuilt_at;
    evidence
}

fn archive(cluster: &RivvenCluster, backup: &RivvenBackup) -> KnownArchive {
    let mut archive = KnownArchive::default();
    let Some(status) = &backup.status else {
        return archive;
    };
    let time = |time: &Option<Time>| time.as_ref().map(pod::time);
    let parsed = |time: &String| time.parse::<DateTime<Utc>>().ok();
    archive.ownership = ownership(
        cluster,
        status.archive_owner.as_ref(),
        time(&status.last_success),
    );
    let of_owner = status
        .archive_owner
        .as_ref()
        .and_then(|it| parsed(it.until.as_ref()?));
    archive.until = of_owner.or(time(&status.recoverable_until));
    archive.refuses_old_volume =
        status.archive_owner.is_some() && archive.ownership == Ownership::Own;
    archive.reached_at = time(&status.saving_since).max(time(&status.recoverable_until));
    let losses = status.losses.iter().filter_map(|it| {
        Some(Loss::new(
            parsed(&it.until)?,
            it.noticed_at.as_ref().and_then(parsed),
        ))
    });
    archive.losses = losses.collect();
    archive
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
