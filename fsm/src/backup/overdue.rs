//! Reports a scheduled backup that has completed no run for two intervals, whatever the cause.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::losses::degrade;
use super::observation::Observation;
use super::step::Step;
use crate::decision::Decision;
use crate::reason::{Cause, Reason};
use crate::schedule::next_of_cron_job;

/// A run reports whole percents, and one of a large volume takes minutes.
const STALLED_AFTER: Duration = Duration::from_mins(15);

/// The time by which a run must have completed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Deadline {
    since: DateTime<Utc>,
    at: DateTime<Utc>,
    /// The time since the running backup last advanced. `None`: it has reported no progress.
    pub since_progress: Option<Duration>,
}

impl Deadline {
    /// `since` is when the last run ended, or when the schedule began if that is later.
    pub fn after(since: DateTime<Utc>, schedule: &str, time_zone: &str) -> Option<Self> {
        let next = |time| next_of_cron_job(schedule, time_zone, time);
        Some(Self {
            since,
            at: next(next(since)?)?,
            since_progress: None,
        })
    }

    /// Every other reason is more precise, and has its own alert.
    pub(super) fn report(
        &self,
        decision: Decision<Step>,
        observed: &Observation,
        now: DateTime<Utc>,
    ) -> Decision<Step> {
        let looks_healthy = matches!(decision.reason, Reason::AsWanted | Reason::BackupRunning);
        let advances = self.since_progress.is_some_and(|it| it < STALLED_AFTER);
        if !looks_healthy || advances || now <= self.at {
            return decision;
        }
        let why = if observed.running.is_some() {
            "the current run reports no progress"
        } else {
            "none is running"
        };
        let message = format!(
            "no backup has completed for two intervals, since {}, and {why}",
            self.since
        );
        degrade(
            decision,
            observed,
            Cause::new(Reason::BackupOverdue, message),
        )
    }
}
