//! Builds the status of a backup.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::status::Status;

use super::observe::BackupView;
use crate::annotations::{self, Annotations};
use crate::api::{BlockedBy, Confirmation, RivvenBackup, RivvenBackupStatus};
use crate::k8s::remembered;
use crate::k8s::write::status::{kubernetes_time, new_conditions, percent};
use crate::shared::last_backup::CLOCK_SKEW;

pub(super) fn build(
    object: &RivvenBackup,
    view: &BackupView,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenBackupStatus {
    let observed = &view.observation;
    let last = observed.runs.last();
    let (last, follower) = (last.as_ref(), observed.follower.as_ref());
    let until = last
        .map(|last| last.until)
        .max(observed.archive.recoverable_until);
    RivvenBackupStatus {
        phase: Some(decided.phase()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: object.metadata.generation,
        progress: view.progress.map(percent),
        last_success: last.map(|last| kubernetes_time(last.at)),
        recoverable_until: until.map(kubernetes_time),
        saving_since: follower
            .and_then(|it| it.report.saving_since)
            .map(kubernetes_time),
        archive_owner: view.owner.clone(),
        losses: view.losses.clone(),
        last_rehearsal: object
            .annotations()
            .load(annotations::LAST_REHEARSAL)
            .filter(|at| (DateTime::UNIX_EPOCH..now + CLOCK_SKEW).contains(at))
            .map(kubernetes_time),
        next: view.next.map(kubernetes_time),
        records: last.map(|last| last.records),
        bytes: last.map(|last| last.bytes),
        gaps: last.map(|last| view.gaps(last.gaps)),
        conditions: new_conditions(object, decided, now),
        blocked_by: BlockedBy::list(decided.blocked_by()),
        confirmations: Some(Confirmation::list(decided)),
        remembered: remembered::of(object.annotations()),
    }
}
