//! What is known about the copies of a cluster's records. `None` stands for a time that is unknown.

use chrono::{DateTime, Utc};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// When the cluster was created.
    pub created_at: Option<DateTime<Utc>>,
    /// The cluster has replaced an earlier one of its name, and did not begin with the records of that one.
    pub began_empty: bool,
    /// When the broker started without its records, unless they are back or a person has confirmed that.
    pub lost_at: Option<DateTime<Utc>>,
    /// It has started on another cluster's volume instead, which nobody has confirmed yet.
    pub is_on_foreign_volume: bool,
    /// When the last rebuild ended.
    pub rebuilt_at: Option<DateTime<Utc>>,
    pub volumes: Vec<KnownVolume>,
    pub archives: Vec<KnownArchive>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownVolume {
    pub name: String,
    pub created_at: Option<DateTime<Utc>>,
    /// The broker's claim is bound to it.
    pub is_present: bool,
    /// When that claim was created.
    pub claimed_at: Option<DateTime<Utc>>,
    /// Only a volume that is Released has this time.
    pub released_at: Option<DateTime<Utc>>,
    /// The cluster has recorded it as the one that last had its records.
    pub is_last: bool,
    /// The unconfirmed loss of a rebuild names it as the volume that may have the missing records.
    pub has_unsaved_records: bool,
}

/// The archive of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownArchive {
    pub ownership: Ownership,
    /// It has refused the broker, whose volume a rebuild had replaced. A scheduled backup says so until its next run.
    pub refuses_old_volume: bool,
    /// The time of its newest state.
    pub until: Option<DateTime<Utc>>,
    /// The latest time at which the backup is known to have reached a broker.
    pub reached_at: Option<DateTime<Utc>>,
    /// The unconfirmed losses that the backup reports.
    pub losses: Vec<Loss>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Loss {
    /// The time of the last state before it.
    pub until: DateTime<Utc>,
    /// When it was noticed. A broker that lacked the records was running by then.
    pub noticed_at: Option<DateTime<Utc>>,
}

impl Loss {
    pub const fn new(until: DateTime<Utc>, noticed_at: Option<DateTime<Utc>>) -> Self {
        Self { until, noticed_at }
    }
}

/// Whose archive a backup writes to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ownership {
    #[default]
    Own,
    /// That of another cluster, and this one has never saved to it.
    Foreign,
    /// Another cluster has taken it from this one, so its newest state does not have this cluster's newest records.
    Taken,
}

impl Ownership {
    /// `last_success` is that of the backup, and `created_at` is when its cluster was created.
    pub fn of(
        has_other_owner: bool,
        last_success: Option<DateTime<Utc>>,
        created_at: Option<DateTime<Utc>>,
    ) -> Self {
        let has_saved = last_success.is_some() && last_success >= created_at;
        match (has_other_owner, has_saved) {
            (false, _) => Self::Own,
            (true, false) => Self::Foreign,
            (true, true) => Self::Taken,
        }
    }
}

impl KnownArchive {
    /// Returns the unconfirmed losses, the oldest first, for a cluster whose broker started empty at `lost_at`.
    ///
    /// The backup's time is better than `lost_at`, which is too late if the empty broker restarted before the operator
    /// saw it. But until the backup has reached that broker, it reports only earlier losses.
    pub fn all_losses(&self, lost_at: Option<DateTime<Utc>>) -> Vec<Loss> {
        let mut losses = self.losses.clone();
        let noticed_at = losses.iter().filter_map(|it| it.noticed_at).max();
        let is_unreported =
            |at: &DateTime<Utc>| losses.is_empty() || self.reached_at.max(noticed_at) < Some(*at);
        let unreported = lost_at.filter(is_unreported);
        losses.extend(unreported.map(|at| Loss::new(at, Some(at))));
        losses.sort_unstable();
        losses
    }

    /// Returns the time of the last state before the broker started empty at `lost_at`. A later loss has cost only what
    /// the empty broker had received.
    pub fn before_empty_start(&self, lost_at: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let losses = self.all_losses(Some(lost_at));
        let before = losses.iter().rfind(|it| it.until <= lost_at);
        Some(before.or(losses.first())?.until)
    }
}
