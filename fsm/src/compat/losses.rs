//! Chooses the state of an archive from before a loss, as the plugin did before it ranked all copies.

use chrono::{DateTime, Utc};

/// What a cluster and one of its backups know about unconfirmed losses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(any(clippy, doc), deprecated = "use recovery::rank")]
pub struct Losses {
    /// When the cluster lost its records, unless they are back.
    pub lost_at: Option<DateTime<Utc>>,
    /// For each loss that the backup reports, the time up to which it has the earlier records.
    pub reported: Vec<DateTime<Utc>>,
    /// The latest time at which the backup is known to have reached a broker.
    pub reached_at: Option<DateTime<Utc>>,
    pub rebuilt_at: Option<DateTime<Utc>>,
    /// The broker runs on a restored or recovered volume, which nobody has confirmed yet.
    pub is_on_recovered_volume: bool,
}

impl Losses {
    /// Returns the time up to which the archive has the records from before each loss, the newest first.
    ///
    /// The backup's time is better than `lost_at`, which is too late if the empty broker restarted before the operator
    /// saw it. But until the backup has reached that broker, it reports only earlier losses.
    #[must_use]
    #[cfg_attr(any(clippy, doc), deprecated = "use recovery::rank")]
    pub fn times(&self) -> Vec<DateTime<Utc>> {
        let is_unreported =
            |at: &DateTime<Utc>| self.reached_at < Some(*at) || self.reported.is_empty();
        let mut times = self.reported.clone();
        times.extend(self.lost_at.filter(is_unreported));
        times.sort_unstable_by(|a, b| b.cmp(a));
        times
    }

    /// Returns the one of these times that has the most complete state. `None`: the newest state is the most complete.
    ///
    /// A recovery ends a loss, although that waits for its confirmation. The last state before such a loss may be that
    /// of the empty broker which the recovery has replaced.
    #[must_use]
    #[cfg_attr(any(clippy, doc), deprecated = "use recovery::rank")]
    pub fn before_open_loss(&self) -> Option<DateTime<Utc>> {
        let times = self.times();
        if let Some(lost_at) = self.lost_at {
            // A later loss has cost only what the empty broker had received.
            let before = times.iter().find(|it| **it <= lost_at);
            return before.or(times.last()).copied();
        }
        let newest = times.first().copied();
        newest.filter(|it| !self.is_on_recovered_volume && Some(*it) > self.rebuilt_at)
    }
}
