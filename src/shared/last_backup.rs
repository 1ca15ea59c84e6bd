//! Reads the last success and the protected restore points from a backup's annotations.

use chrono::{DateTime, NaiveDateTime, TimeDelta, Utc};
use kube::ResourceExt;
use rivven_fsm::backup::Success;
use serde::{Deserialize, Serialize};

use crate::api::RivvenBackup;
use crate::names;

/// The most that a node's clock may be ahead of the operator's.
pub(crate) const CLOCK_SKEW: TimeDelta = TimeDelta::minutes(10);
/// The time format of a restore point's name.
const POINT_NAME: &str = "%Y%m%dT%H%M%SZ";

/// The content of the annotation [`names::LAST_BACKUP`].
#[derive(Serialize, Deserialize)]
pub(crate) struct LastBackup {
    #[serde(flatten)]
    pub(crate) success: Success,
    /// The restore points with records that the broker has lost, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) protected: Vec<String>,
}

impl LastBackup {
    pub(crate) fn of(backup: &RivvenBackup, now: DateTime<Utc>) -> Option<Self> {
        let text = backup.annotations().get(names::LAST_BACKUP)?;
        serde_json::from_str::<Self>(text).ok()?.checked(now)
    }

    /// Returns the newest restore point from before the `loss`.
    pub(crate) fn point_before(mut self, loss: DateTime<Utc>) -> Option<String> {
        if self.success.until < loss {
            return Some(self.success.until.format(POINT_NAME).to_string());
        }
        self.protected
            .retain(|point| point_time(point) < Some(loss));
        self.protected.pop()
    }

    /// Users can write the annotation and create pods. A success in the future would silence the
    /// alert for missing backups until then.
    pub(crate) fn checked(mut self, now: DateTime<Utc>) -> Option<Self> {
        let Success {
            until,
            at,
            records,
            bytes,
            gaps,
            ..
        } = self.success;
        let past = DateTime::UNIX_EPOCH..=now + CLOCK_SKEW;
        let fits_status = i64::try_from(records.max(bytes).max(gaps)).is_ok();
        self.protected.retain(|point| point_time(point).is_some());
        (past.contains(&until) && past.contains(&at) && fits_status).then_some(self)
    }
}

/// Returns the restore points whose loss a user has confirmed.
pub(crate) fn confirmed_losses(backup: &RivvenBackup) -> Vec<&str> {
    let confirmed = backup.annotations().get(names::CONFIRM_LOSS);
    let points = confirmed
        .into_iter()
        .flat_map(|points| points.split(','))
        .map(str::trim);
    points.filter(|point| point_time(point).is_some()).collect()
}

pub(crate) fn point_time(point: &str) -> Option<DateTime<Utc>> {
    Some(
        NaiveDateTime::parse_from_str(point, POINT_NAME)
            .ok()?
            .and_utc(),
    )
}
