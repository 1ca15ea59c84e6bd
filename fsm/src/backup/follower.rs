//! The continuous backup, and what can be wrong with it.

use std::time::Duration;

use chrono::{DateTime, Utc};
use rivven_contract::backup::FollowerStatus;

use crate::facts::{Pod, pod_fault};
use crate::status::{Finding, Reason};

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
    /// The pod's answer, sanitized. Without an answer, its `error` says why there is none.
    pub report: FollowerStatus,
}

impl Follower {
    /// Twice the longest interval of a continuous backup, and longer than a broker restart.
    pub const BEHIND_AFTER: Duration = Duration::from_mins(2);

    pub(super) fn divergence(&self) -> Option<Finding> {
        let what = self.report.diverged.as_ref()?;
        let seen = format!("the broker has lost records that the archive still keeps: {what}");
        Some(Finding::new(Reason::RecordsGone, seen))
    }

    /// Returns why newer records are not saved.
    pub(super) fn fault(&self, now: DateTime<Utc>) -> Option<Finding> {
        self.refusal().or_else(|| self.delay(now))
    }

    /// Unlike other errors, this one does not end by itself, so it is reported before the backup is behind.
    fn refusal(&self) -> Option<Finding> {
        let why = self.report.owner.as_ref().and(self.report.error.as_ref())?;
        let seen = format!("the continuous backup saves nothing: {why}");
        Some(Finding::new(Reason::ArchiveOwnedByAnotherCluster, seen))
    }

    fn delay(&self, now: DateTime<Utc>) -> Option<Finding> {
        if self.behind <= Self::BEHIND_AFTER {
            return None;
        }
        let of_pod = self
            .pod
            .as_ref()
            .and_then(|pod| pod_fault(pod, None, now))
            .map(|(_, why)| why);
        let why = of_pod
            .as_deref()
            .or(self.report.error.as_deref())
            .or(self.report.held_back.as_deref())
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
