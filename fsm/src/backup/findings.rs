//! What can be wrong with a backup whose last run has succeeded.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::decide::saved;
use super::losses::degrade;
use super::missed::Missed;
use super::observation::Observation;
use super::overdue::Deadline;
use super::step::Step;
use crate::decision::Decision;
use crate::facts::{ArchiveJob, Pod, pod_fault};
use crate::later::Additions;
use crate::reason::{Cause, Reason};
use crate::warning::Warning;

/// The polling interval, because no watch reports the progress of a continuous backup.
const POLL: Duration = Duration::from_secs(15);
/// Twice the longest interval of a continuous backup, and longer than a broker restart.
const BEHIND_AFTER: Duration = Duration::from_mins(2);

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// What the last run could not save.
    pub incomplete: Option<String>,
    /// Why the last run could not delete old restore points.
    pub not_pruned: Option<String>,
    /// The pod of the continuous backup. Set while that backup should run.
    pub follower: Option<Follower>,
    /// The time up to which the continuous backup has saved all records, also while it is stopped.
    pub recoverable_until: Option<DateTime<Utc>>,
    /// The continuous backup reports findings that are not yet recorded with the last success.
    pub is_unrecorded: bool,
    /// The restore points whose records the broker has lost, until a person has confirmed that.
    pub protected: Vec<String>,
    /// Set until a person has confirmed it.
    pub missed: Option<Missed>,
    /// What a backup of the broker from before a rebuild has uploaded after it.
    pub superseded: Option<String>,
    pub job: ArchiveJob,
    /// `None` without a schedule, and while that is suspended.
    pub deadline: Option<Deadline>,
}

/// The pod of a continuous backup.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Follower {
    pub pod: Option<Pod>,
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
    pub missed: Option<Missed>,
    /// The broker's topics that are missing from the archive. `None` until the pod has compared them.
    pub left_out: Option<String>,
    pub superseded: Option<String>,
    pub recoverable_until: Option<DateTime<Utc>>,
}

impl Findings {
    /// Decides the steps that a [`Decision`] cannot hold.
    pub fn additions(&self, observed: &Observation) -> Additions {
        self.job
            .jobs
            .additions(observed.unnoted.is_none() && observed.noted.is_some())
    }

    /// Adds the findings to a decision. A backup that is not Ready keeps its own reason.
    pub fn report(
        &self,
        decision: Decision<Step>,
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let mut decision = Warning::NOT_PRUNED.report(decision, self.not_pruned.as_slice());
        decision = Warning::UPLOADS_SUPERSEDED.report(decision, self.superseded.as_slice());
        if self.follower.is_some() {
            decision = decision.look_again_in(POLL);
        }
        // Record the findings on the object, because the continuous backup is stopped during a rebuild.
        if let Some(last) = observed.noted.clone()
            && self.is_unrecorded
            && observed.unnoted.is_none()
            && !observed.deletion
        {
            decision.steps.insert(0, Step::Note(last));
            decision = decision.look_again_in(Duration::ZERO);
        }
        if decision.reason != Reason::AsWanted {
            return decision;
        }
        let fault = self
            .follower
            .as_ref()
            .and_then(|follower| follower.fault(now));
        let incomplete = self.incomplete.as_ref().map(|what| {
            Cause::new(
                Reason::BackupIncomplete,
                format!("the last backup is incomplete: {what}"),
            )
        });
        if let Some(cause) = fault.or(incomplete) {
            return degrade(decision, observed, cause);
        }
        if let Some((until, last)) = self.recoverable_until.zip(observed.last()) {
            decision.message = saved(observed, until.max(last.until));
        }
        if self.follower.is_some() {
            decision
                .message
                .push_str("; newer ones are saved continuously");
        }
        decision
    }
}

impl Follower {
    pub fn is_behind(&self) -> bool {
        self.behind > BEHIND_AFTER
    }

    fn fault(&self, now: DateTime<Utc>) -> Option<Cause> {
        if let Some(what) = &self.diverged {
            return Some(Cause::new(
                Reason::RecordsGone,
                format!("the broker has lost records that the archive still keeps: {what}"),
            ));
        }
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
        Some(Cause::new(
            Reason::BackupBehind,
            format!(
                "the continuous backup is more than two minutes behind{}: {why}",
                since.unwrap_or_default()
            ),
        ))
    }
}
