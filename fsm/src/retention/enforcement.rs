//! The condition `RetentionEnforced`.

use super::kept::Scope;
use crate::facts::quantity;
use crate::phase::Kind;
use crate::reconcile::Meta;
use crate::status::{ConditionType, Finding, Reason, Record};

/// The state of retention on a cluster whose brokers do not enforce it themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enforcement {
    /// The topics whose expired records are deleted, if any.
    pub scope: Option<Scope>,
    /// `storage.deleteExpired` is `Never`.
    pub is_turned_off: bool,
    /// Size of a segment, in bytes.
    pub segment_bytes: u64,
    /// Size of a volume, in bytes.
    pub volume_bytes: u64,
    /// The smallest size limit of a partition, if any is set.
    pub fewest_bytes: Option<u64>,
    /// The error of the last attempt, if it failed.
    pub failure: Option<String>,
}

/// Each partition has one segment that a running broker cannot delete. Together they may take half of a
/// volume, and each of them 1/16.
const SEGMENTS: u64 = 16;
/// Smaller segments, or more than `MOST_SEGMENTS` on a volume, would only add files.
const LEAST_SEGMENT: u64 = 1024 * 1024;
const MOST_SEGMENTS: u64 = 4096;
/// The broker's own default.
pub const LARGEST_SEGMENT: u64 = 1 << 30;

/// Returns the segment size that suits a new volume.
pub fn default_segment(volume_bytes: u64) -> u64 {
    segment_within(volume_bytes / SEGMENTS, LEAST_SEGMENT).min(LARGEST_SEGMENT)
}

/// Leaves a margin, because changing the size takes a restart.
fn segment_within(room: u64, least: u64) -> u64 {
    1 << (room / 4).max(least).ilog2()
}

impl Enforcement {
    /// If segments are too large, returns the recommended size and the limit that they are too large for.
    fn fitting_segment(&self, partitions: u64) -> Option<(u64, String)> {
        let volumes = format!("volumes of {}", quantity(self.volume_bytes));
        let volume = if partitions > SEGMENTS / 2 {
            (
                self.volume_bytes / 2 / partitions,
                format!("{partitions} partitions on {volumes}"),
            )
        } else {
            (self.volume_bytes / SEGMENTS, volumes)
        };
        let partition = self
            .fewest_bytes
            .map(|kept| (kept, format!("partitions that keep {}", quantity(kept))));
        let (room, what) = partition
            .into_iter()
            .chain([volume])
            .min_by_key(|(room, _)| *room)?;
        let least = LEAST_SEGMENT.max(self.volume_bytes / MOST_SEGMENTS);
        (self.segment_bytes > room.max(least)).then(|| (segment_within(room, least), what))
    }

    /// The condition `RetentionEnforced`.
    pub(crate) fn finding_with(&self, partitions: u64) -> Finding {
        let kind = ConditionType::RetentionEnforced;
        if self.is_turned_off {
            let message = "no record is deleted, because storage.deleteExpired is Never";
            return Finding::state(kind, false, Reason::AsWanted, message).unlisted();
        }
        let (holds, reason, message) = if self.scope.is_none() {
            let message = "no record is deleted, regardless of its retention, and the volumes \
                           fill, because no default deletes the records of an upgraded, restored or \
                           adopted cluster: set storage.deleteExpired to ManagedTopics, AllTopics or Never";
            (false, Reason::NothingExpires, message.to_owned())
        } else if let Some(why) = &self.failure {
            (
                false,
                Reason::ExpiryFailed,
                format!("expired records could not be deleted: {why}"),
            )
        } else if let Some((fitting, what)) = self.fitting_segment(partitions) {
            let message = format!(
                "expired records are deleted, but space is freed only in whole segments of {}, \
                 which are large for {what}: set config.logSegmentBytes to {fitting}; that \
                 restarts the brokers",
                quantity(self.segment_bytes),
            );
            (false, Reason::SegmentsTooLarge, message)
        } else {
            let whose = if self.scope == Some(Scope::All) {
                "all topics"
            } else {
                "topics that a RivvenTopic manages"
            };
            (
                true,
                Reason::AsWanted,
                format!("expired records of {whose} are deleted"),
            )
        };
        Finding::state(kind, holds, reason, message)
    }
}

/// Reports the expired `records` that are kept because the user has not confirmed a restore yet.
pub(crate) fn kept_records(records: u64, cluster: &Meta) -> Option<Finding> {
    let confirmation = cluster.confirmation(Record::Restored)?;
    (records > 0).then(|| {
        let command = confirmation.command(Kind::Cluster, cluster.key());
        let seen = format!(
            "{records} records are past their retention, and are kept because the cluster was restored"
        );
        Finding::new(Reason::RestoredRecordsKept, seen)
            .with_summary("expired records are kept, because the cluster was restored")
            .with_action(format!("to delete them: {command}"))
            .confirmed_by(confirmation)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GI: u64 = 1 << 30;

    fn fitting(
        segment_bytes: u64,
        volume_bytes: u64,
        fewest_bytes: Option<u64>,
    ) -> Option<(u64, String)> {
        let scope = Some(Scope::Managed);
        Enforcement {
            scope,
            is_turned_off: false,
            segment_bytes,
            volume_bytes,
            fewest_bytes,
            failure: None,
        }
        .fitting_segment(0)
    }

    #[test]
    fn the_default_segment_suits_the_volume() {
        assert_eq!(default_segment(10 * GI), GI / 8);
        assert_eq!(default_segment(1024 * GI), GI);
        for volume in [GI / 16, GI, 5 * GI, 100 * GI, 4096 * GI] {
            assert_eq!(fitting(default_segment(volume), volume, None), None);
        }
    }

    #[test]
    fn smaller_segments_are_advised_for_small_volumes_and_low_size_limits() {
        assert_eq!(
            fitting(GI, 10 * GI, None),
            Some((GI / 8, "volumes of 10Gi".to_owned()))
        );
        assert_eq!(fitting(GI / 8, 10 * GI, None), None);
        assert_eq!(fitting(GI / 8, 10 * GI, Some(GI / 8)), None);
        assert_eq!(
            fitting(GI / 8, 10 * GI, Some(GI / 16)),
            Some((GI / 64, "partitions that keep 64Mi".to_owned()))
        );
        // A small size limit must not lead to a segment size that fills a large volume with files.
        assert_eq!(fitting(GI / 4, 1024 * GI, Some(5)), None);
        assert_eq!(
            fitting(GI, 1024 * GI, Some(5)),
            Some((GI / 4, "partitions that keep 5".to_owned()))
        );
    }
}
