//! What can be wrong with a backup whose last run has succeeded.

use super::follower::Follower;
use super::losses::{missed_records, protected_points, taken_archive};
use super::observation::Observation;
use crate::status::{Finding, Reason};

/// Each of these makes a healthy backup Degraded. One that fails keeps its own `reason`, for its alert,
/// and still reports its losses.
pub(super) fn archive_findings(observed: &Observation, reason: Reason) -> Vec<Finding> {
    let (archive, key) = (&observed.archive, observed.meta.key());
    let is_healthy = reason == Reason::AsWanted;

    let mut losses = Vec::from_iter(protected_points(
        key,
        &archive.protected,
        &archive.loss_times,
    ));
    // The protected points say more about the same loss than `RecordsMissing` does.
    let degrades = is_healthy || reason == Reason::RecordsMissing && !losses.is_empty();
    losses.extend(observed.follower.as_ref().and_then(Follower::divergence));
    losses.extend(
        archive
            .missed
            .as_ref()
            .and_then(|it| missed_records(it, key)),
    );

    let mut findings = Vec::new();
    findings.extend(Finding::warning(Reason::PruningFailed, &archive.not_pruned));
    findings.extend(Finding::warning(
        Reason::UploadsSuperseded,
        &archive.superseded,
    ));
    findings.extend(
        losses
            .into_iter()
            .map(|it| if degrades { it.fault() } else { it }),
    );
    if is_healthy {
        findings.extend(faults(observed).map(|it| explain_refusal(observed, it).fault()));
        findings.extend(observed.requested.suspended.then(suspension));
    }
    if let Some(deadline) = &observed.schedule.deadline
        && (is_healthy || reason == Reason::BackupRunning)
    {
        findings.extend(deadline.fault(observed.runs.running.is_some(), observed.meta.now));
    }
    findings
}

/// `rivven-backup` cannot know whether its broker still has the records, so it advises to recover them first.
pub(super) fn explain_refusal(observed: &Observation, finding: Finding) -> Finding {
    match &observed.archive.taken_by {
        Some(owner) if finding.reason() == Reason::ArchiveOwnedByAnotherCluster => {
            taken_archive(owner, observed.meta.key())
        }
        _ => finding,
    }
}

fn faults(observed: &Observation) -> impl Iterator<Item = Finding> {
    let behind = observed
        .follower
        .as_ref()
        .and_then(|it| it.fault(observed.meta.now));
    let incomplete = observed.archive.incomplete.as_ref().map(|what| {
        let seen = format!("the last backup is incomplete: {what}");
        Finding::new(Reason::BackupIncomplete, seen)
    });
    behind.into_iter().chain(incomplete)
}

/// The backup stays Ready, because it is as its spec asks, and deployment tools must not fail for that.
fn suspension() -> Finding {
    let seen = "no more backups run, because spec.suspend is set";
    Finding::new(Reason::BackupSuspended, seen)
        .with_action("to save newer records, set it to false")
}
