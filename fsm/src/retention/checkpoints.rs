//! Decides which records of a CDC source's checkpoint topic have expired.
//!
//! Age alone does not tell. A stopped source needs its last checkpoint however old that is, and a checkpoint
//! needs earlier records: its attachments, and the requests that it has not answered.

use std::time::Duration;

use super::aged::Millis;

/// A source can go back this far from its newest checkpoint, as when a restore has lost its newer records.
pub const CHECKPOINT_PERIOD: Duration = Duration::from_hours(48);

/// A checkpoint, and what the broker has where it refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The offset of its record.
    pub offset: u64,
    /// The timestamp of its record.
    pub at: Millis,
    /// The source's replay window. Earlier workers do not write it.
    pub replay_window: Option<Duration>,
    /// It has answered the requests before this offset. `None`: all before its own.
    pub requests_end: Option<u64>,
    /// Its attachments.
    pub attachments: Vec<Attachment>,
}

/// A checkpoint's reference to an earlier record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attachment {
    /// The offset that the checkpoint names.
    pub offset: u64,
    /// The checksum that the checkpoint names. Earlier workers do not write it.
    pub expected: Option<u32>,
    /// The checksum of the record at that offset, if that is an attachment.
    pub found: Option<u32>,
}

impl Checkpoint {
    /// Returns the time to which a source with this newest checkpoint must be able to go back. `None`: all is
    /// kept, because the worker is an earlier one, which would not notice a missing attachment either.
    pub fn cutoff(&self, period: Duration, now: Millis) -> Option<Millis> {
        let kept = millis(period.max(self.replay_window?));
        // A broker whose clock has jumped ahead must not make recent checkpoints look old.
        Some(self.at.min(now).saturating_sub(kept))
    }

    /// Returns the lowest offset that it needs. `None`: a reference is wrong, as after a restore has renumbered
    /// the records, so any record may be the one that it needs.
    fn lowest_needed(&self) -> Option<u64> {
        let is_right = |it: &Attachment| {
            it.offset < self.offset
                && it
                    .found
                    .is_some_and(|found| it.expected.is_none_or(|sum| sum == found))
        };
        let requests_end = self.requests_end.unwrap_or(self.offset);
        let offsets = self.attachments.iter().map(|it| it.offset);
        (requests_end <= self.offset && self.attachments.iter().all(is_right))
            .then(|| offsets.fold(requests_end, u64::min))
    }
}

/// Returns the offset before which the records of a checkpoint topic have expired, if any from `first` on have.
///
/// `oldest` is the oldest checkpoint to keep: the last one up to the [cutoff](Checkpoint::cutoff) of the `newest`.
/// The next one would not do, because the source may have been idle for days before it.
pub fn expired_checkpoints(
    first: u64,
    oldest: &Checkpoint,
    newest: &Checkpoint,
    period: Duration,
    now: Millis,
) -> Option<u64> {
    let is_old = (1..=newest.cutoff(period, now)?).contains(&oldest.at);
    // A source that has gone back to an earlier checkpoint can need more than its predecessors.
    let before = oldest.lowest_needed()?.min(newest.lowest_needed()?);
    (is_old && before > first).then_some(before)
}

pub(super) fn millis(time: Duration) -> Millis {
    Millis::try_from(time.as_millis()).unwrap_or(Millis::MAX)
}
