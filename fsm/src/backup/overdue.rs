//! Reports a scheduled backup that has completed no run for two intervals, whatever the cause.

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::schedule::next_of_cron_job;
use crate::status::{Finding, Reason};

/// A run reports whole percents, and one of a large volume takes minutes.
const STALLED_AFTER: Duration = Duration::from_mins(15);

/// The time by which a run must have completed.
#[derive(Clone, Debug)]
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

    pub(super) fn fault(&self, is_running: bool, now: DateTime<Utc>) -> Option<Finding> {
        let advances = self.since_progress.is_some_and(|it| it < STALLED_AFTER);
        if advances || now <= self.at {
            return None;
        }
        let why = if is_running {
            "the current run reports no progress"
        } else {
            "none is running"
        };
        let message = format!(
            "no backup has completed for two intervals, since {}, and {why}",
            self.since
        );
        Some(Finding::new(Reason::BackupOverdue, message).fault())
    }
}
