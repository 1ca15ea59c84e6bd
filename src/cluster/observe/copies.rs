//! Observes the copies of a cluster's records, which its status offers after a loss.

use kube::{Resource, ResourceExt};
use rivven_fsm::cluster::canary::State;
use rivven_fsm::cluster::{Copies, TakenArchive};
use rivven_fsm::recovery::{KnownVolume, Ownership, Source, rank};

use super::basis::Basis;
use crate::annotations::{self, Annotations};
use crate::api::{RivvenBackup, RivvenBackupStatus};
use crate::k8s::pod;
use crate::names;
use crate::shared::evidence::{self, archive, is_predecessors};
use crate::shared::last_backup::LastBackup;
use crate::shared::rebuild;
use crate::shared::summary::reports_loss;

pub(crate) fn observe(basis: &Basis<'_>, state: &State) -> Copies {
    let (caches, cluster, key) = (&basis.observer.caches, basis.live.cluster, basis.live.key);
    let found = caches.backups.select(key.namespace, |backup| {
        let is_of_cluster = |it: &RivvenBackup| it.spec.cluster_ref.name == key.name;
        backup.meta().deletion_timestamp.is_none() && backup.0.as_ref().is_ok_and(is_of_cluster)
    });
    let backups = || found.iter().filter_map(|it| it.0.as_ref().ok());
    let (metadata, lost_at) = (&cluster.metadata, state.lost_at);
    let point = |backup: &RivvenBackup| {
        let last = LastBackup::of(backup, basis.now)?;
        let point = last.point_before(lost_at.unwrap_or(basis.now))?;
        Some((point, backup.name_any()))
    };
    let journal = |backup: &RivvenBackup| {
        backup.spec.continuous.as_ref()?;
        let status = backup.status.as_ref()?;
        status.recoverable_until.as_ref()?;
        let until = archive(metadata, status).before_empty_start(lost_at?)?;
        Some((until, backup.name_any()))
    };

    let statuses = || backups().filter_map(|it| Some((it.name_any(), it.status.as_ref()?)));
    let taken = statuses().filter(|(_, it)| archive(metadata, it).ownership == Ownership::Taken);
    let taken = taken.filter_map(|(backup, it)| Some((backup, it.archive_owner.clone()?)));
    let taken = taken.min_by(|a, b| a.0.cmp(&b.0));
    let taken = taken.filter(|_| lost_at.is_none() && !reports_loss(cluster));
    let taken_archive = taken.map(|(backup, owner)| TakenArchive {
        backup,
        owner: owner.cluster.unwrap_or_default(),
        owner_uid: owner.uid,
    });

    let claim = caches.claims.get(key.namespace, &names::claim(key.name, 0));
    let parts = evidence::Cluster {
        metadata,
        canary: state,
        has_restore_from: cluster.spec.restore_from.is_some(),
        rebuilt_at: rebuild::recorded(cluster).rebuilt_at,
        claimed_at: claim.and_then(|it| it.creation_timestamp().as_ref().map(pod::time)),
        has_unread_predecessor: false,
    };
    let no_status = RivvenBackupStatus::default();
    let all = backups().map(|it| it.status.as_ref().unwrap_or(&no_status));
    let mut evidence = evidence::build(&parts, &all.collect::<Vec<_>>());
    // The status states an empty start as a fact, so a doubt is not enough.
    let may_adopt = cluster.annotations().has(annotations::ADOPT_VOLUMES);
    let is_certain = evidence.began_empty && parts.claimed_at.is_some() && !may_adopt;
    let refused = statuses().filter(|(_, it)| is_certain && is_predecessors(metadata, it));
    let predecessors_backup = refused.map(|(backup, _)| backup).min();
    // The operator knows only the volume that last had the records.
    evidence.volumes.push(KnownVolume {
        is_last: true,
        ..KnownVolume::default()
    });
    let ranking = rank(&evidence);
    Copies {
        restore_point: backups()
            .filter_map(point)
            .max()
            .map(|(point, backup)| (backup, point)),
        saved_until: backups()
            .filter_map(journal)
            .max()
            .map(|(until, backup)| (backup, until)),
        predecessors_backup,
        is_best_copy_unknown: !ranking.is_decided
            || ranking.copies.first() != Some(&Source::Volume(0)),
        taken_archive,
    }
}
