//! What can be wrong with a backup whose last run has succeeded.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::losses::{LossTimes, protected_points};
use super::missed::Missed;
use super::observation::Observation;
use super::overdue::Deadline;
use super::owner::Owner;
use super::read_back::ReadBack;
use crate::facts::{ArchiveJob, Pod, pod_fault};
use crate::reconcile::CommonStep;
use crate::status::{Finding, Reason};

/// The polling interval, because no watch reports the progress of a continuous backup.
const POLL: Duration = Duration::from_secs(15);
/// Twice the longest interval of a continuous backup, and longer than a broker restart.
const BEHIND_AFTER: Duration = Duration::from_mins(2);

#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// What the last run could not save.
    pub incomplete: Option<String>,
    /// Why the last run could not delete old restore points.
    pub not_pruned: Option<String>,
    pub read_back: ReadBack,
    /// The pod of the continuous backup. Set while that backup should run.
    pub follower: Option<Follower>,
    /// The time up to which the continuous backup has saved all records, also while it is stopped.
    pub recoverable_until: Option<DateTime<Utc>>,
    /// The continuous backup reports findings that are not yet recorded with the last success.
    pub is_unrecorded: bool,
    /// The restore points whose records the broker has lost, until a person has confirmed that.
    pub protected: Vec<String>,
    /// Empty without a continuous backup, because the restore points then have all that was saved.
    pub loss_times: LossTimes,
    /// Set until a person has confirmed it.
    pub missed: Option<Missed>,
    /// What a backup of the broker from before a rebuild has uploaded after it.
    pub superseded: Option<String>,
    pub job: ArchiveJob,
    /// `None` without a schedule, and while that is suspended.
    pub deadline: Option<Deadline>,
    /// The names and uids of its own pods for which the operator has not vouched yet.
    pub unvouched: Vec<(String, String)>,
    /// The names and uids of the scheduled Jobs that wait with an outdated pod template.
    pub outdated: Vec<(String, String)>,
    /// `spec.suspend` is set or a rebuild has begun, but the schedule or the continuous backup is still active.
    pub awaits_suspension: bool,
    /// Another cluster has taken the archive from this backup's, which reports no loss of its own.
    pub taken_by: Option<Owner>,
    /// Why the Secret or the claim of the destination cannot be read.
    pub unreadable_store: Option<String>,
}

/// The pod of a continuous backup.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    pub pod: Option<Pod>,
    /// The pod has just reported that it has caught up since its start, and no error.
    pub is_saving: bool,
    /// The time since the pod was last known to have saved every record. Grows while it is unreachable.
    pub behind: Duration,
    /// The time at which `behind` began. It stays while the backup makes no progress.
    pub behind_since: Option<DateTime<Utc>>,
    /// What keeps the pod from saving newer records, such as an open transaction.
    pub held_back: Option<String>,
    /// The pod's last error, or why it does not respond.
    pub error: Option<String>,
    /// The broker has lost records, or has reused their offsets for other records.
    pub diverged: Option<String>,
    /// `None` until the pod has read them from the archive.
    pub loss_times: Option<LossTimes>,
    /// When those losses were noticed.
    pub noticed_times: LossTimes,
    /// Set while the archive refuses the broker.
    pub owner: Option<Owner>,
    /// When the pod opened the connection on which it saves.
    pub saving_since: Option<DateTime<Utc>>,
    pub missed: Option<Missed>,
    /// The broker's topics that are missing from the archive. `None` until the pod has compared them.
    pub left_out: Option<String>,
    pub superseded: Option<String>,
    pub recoverable_until: Option<DateTime<Utc>>,
}

pub type Input<'a> = crate::input::Input<'a, Observation, Findings>;

impl Input<'_> {
    /// `rivven-backup` cannot know whether its broker still has the records, so it advises to recover them first.
    pub(super) fn explain_refusal(&self, finding: Finding) -> Finding {
        match &self.findings.taken_by {
            Some(owner) if finding.reason() == Reason::ArchiveOwnedByAnotherCluster => {
                owner.has_taken(self.subject.key)
            }
            _ => finding,
        }
    }

    /// Each of these makes a healthy backup Degraded. One that fails keeps its own `reason`, for its alert,
    /// and still reports its losses.
    pub(super) fn archive_findings(&self, reason: Reason) -> Vec<Finding> {
        let found = self.findings;
        let key = self.subject.key;
        let now = self.subject.now;
        let is_healthy = reason == Reason::AsWanted;

        let mut losses = Vec::from_iter(protected_points(key, &found.protected, &found.loss_times));
        // The protected points say more about the same loss than `RecordsMissing` does.
        let degrades = is_healthy || reason == Reason::RecordsMissing && !losses.is_empty();
        losses.extend(found.follower.as_ref().and_then(Follower::divergence));
        losses.extend(found.missed.as_ref().and_then(|it| it.finding(key)));

        let mut findings = found.warnings();
        findings.extend(
            losses
                .into_iter()
                .map(|it| if degrades { it.fault() } else { it }),
        );
        if is_healthy {
            findings.extend(found.faults(now).map(|it| self.explain_refusal(it).fault()));
            findings.extend(self.observed.requested.suspended.then(suspension));
        }
        if let Some(deadline) = &found.deadline
            && (is_healthy || reason == Reason::BackupRunning)
        {
            findings.extend(deadline.fault(self.observed, now));
        }
        findings
    }
}

/// The backup stays Ready, because it is as its spec asks, and deployment tools must not fail for that.
fn suspension() -> Finding {
    let seen = "no more backups run, because spec.suspend is set";
    Finding::new(Reason::BackupSuspended, seen)
        .with_action("to save newer records, set it to false")
}

impl Findings {
    pub(crate) fn common_steps(&self, observed: &Observation) -> Vec<CommonStep> {
        let is_stored = observed.unnoted.is_none() && observed.noted.is_some();
        self.job.jobs.steps(is_stored)
    }

    pub(crate) fn look_again(&self) -> Option<Duration> {
        self.follower.as_ref().map(|_| POLL)
    }

    /// The objects cannot be rendered without their store, so they stay as they are.
    pub(super) fn store_refusal(&self) -> Option<Finding> {
        let why = self.unreadable_store.as_ref()?;
        let seen = format!("only a suspension applies, because the operator cannot read {why}");
        Some(Finding::new(Reason::Unreadable, seen))
    }

    pub(crate) fn warnings(&self) -> Vec<Finding> {
        let not_pruned = Finding::warning(Reason::PruningFailed, &self.not_pruned);
        let superseded = Finding::warning(Reason::UploadsSuperseded, &self.superseded);
        not_pruned.into_iter().chain(superseded).collect()
    }

    pub(crate) fn faults(&self, now: DateTime<Utc>) -> impl Iterator<Item = Finding> {
        let follower = self.follower.as_ref();
        let behind = follower.and_then(|it| it.refusal().or_else(|| it.delay(now)));
        let incomplete = self.incomplete.as_ref().map(|what| {
            Finding::new(
                Reason::BackupIncomplete,
                format!("the last backup is incomplete: {what}"),
            )
        });
        behind.into_iter().chain(incomplete).map(Finding::fault)
    }

    /// Returns the message of a Ready backup whose last run has saved all records `until` then.
    pub(crate) fn saved(&self, observed: &Observation, until: DateTime<Utc>) -> String {
        let until = self.recoverable_until.map_or(until, |it| it.max(until));
        let later = match &self.follower {
            _ if observed.requested.suspended => "",
            Some(follower) if follower.is_saving => "; newer ones are saved continuously",
            Some(_) => "; the continuous backup has yet to show that it saves newer ones",
            None => "",
        };
        let mut read_back = self.read_back.clone();
        // Without further runs, the check never ends.
        read_back.days = read_back.days.filter(|_| self.deadline.is_some());
        let mut parts = vec![format!("all records until {until} are saved{later}")];
        parts.extend(read_back.describe());
        parts.join("; ")
    }
}

impl Follower {
    pub fn is_behind(&self) -> bool {
        self.behind > BEHIND_AFTER
    }

    pub(crate) fn divergence(&self) -> Option<Finding> {
        let what = self.diverged.as_ref()?;
        let seen = format!("the broker has lost records that the archive still keeps: {what}");
        Some(Finding::new(Reason::RecordsGone, seen))
    }

    /// Unlike other errors, this one does not end by itself, so it is reported before the backup is behind.
    fn refusal(&self) -> Option<Finding> {
        let why = self.owner.as_ref().and(self.error.as_ref())?;
        let seen = format!("the continuous backup saves nothing: {why}");
        Some(Finding::new(Reason::ArchiveOwnedByAnotherCluster, seen))
    }

    fn delay(&self, now: DateTime<Utc>) -> Option<Finding> {
        if !self.is_behind() {
            return None;
        }
        let of_pod = self
            .pod
            .as_ref()
            .and_then(|pod| pod_fault(pod, None, now))
            .map(|(_, why)| why);
        let why = of_pod
            .as_deref()
            .or(self.error.as_deref())
            .or(self.held_back.as_deref())
            .unwrap_or("records are published faster than they are saved");
        let since = self
            .behind_since
            .map(|at| format!(", and may lack the records since {at}"));
        Some(Finding::new(
            Reason::BackupBehind,
            format!(
                "the continuous backup is more than two minutes behind{}: {why}",
                since.unwrap_or_default()
            ),
        ))
    }
}
