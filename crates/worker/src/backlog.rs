//! Tells a CDC source that catches up from one that cannot keep up.
//!
//! Neither measure of a backlog is enough alone. The changes of a burst grow older while the source works
//! them off, and the bytes advance in steps that hide a small gain.

use std::collections::VecDeque;
use std::time::Duration;

/// The time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
const SAMPLES_PER_MINUTE: usize = 6;
/// A source that publishes fewer records in a minute is not held back by publishing them.
const BUSY_RECORDS: u64 = 200;
/// An idle database logs less than this in a minute.
const BUSY_LOG_BYTES: u64 = 64 << 10;

/// A place in a database's log.
#[derive(Clone)]
pub(crate) struct LogOffset {
    /// It is empty if the offsets run through the whole log.
    file: String,
    offset: u64,
}

impl LogOffset {
    pub(crate) fn new(file: &str, offset: u64) -> Self {
        let file = file.to_owned();
        Self { file, offset }
    }

    /// Returns `None` across files, whose sizes are unknown.
    fn bytes_since(&self, earlier: &Self) -> Option<u64> {
        (self.file == earlier.file).then(|| self.offset.saturating_sub(earlier.offset))
    }
}

pub(crate) struct Sample {
    /// All records that the source has published, including copied rows.
    pub(crate) records: u64,
    /// The age of the last published change.
    pub(crate) delay_seconds: Option<u64>,
    pub(crate) position: Option<LogOffset>,
    pub(crate) end: LogOffset,
    pub(crate) is_copying: bool,
}

/// The samples since a source last kept up, for at most a minute. The newest comes first.
#[derive(Default)]
pub(crate) struct Backlog(VecDeque<Sample>);

impl Backlog {
    pub(crate) fn add(&mut self, sample: Sample) {
        self.0.truncate(SAMPLES_PER_MINUTE);
        self.0.push_front(sample);
    }

    /// Whether the source has been busy for a minute without gaining on the database.
    pub(crate) fn persists(&self) -> bool {
        let (Some(now), Some(before)) = (self.0.front(), self.0.get(SAMPLES_PER_MINUTE)) else {
            return false;
        };
        let is_database_idle = now
            .end
            .bytes_since(&before.end)
            .is_some_and(|it| it < BUSY_LOG_BYTES);
        // A copy can pause the stream, and its rows say nothing about the changes that wait.
        let only_copies = (now.is_copying || before.is_copying)
            && is_database_idle
            && now.delay_seconds == before.delay_seconds;
        let is_busy = now.records - before.records >= BUSY_RECORDS && !only_copies;
        let delays = now.delay_seconds.zip(before.delay_seconds);
        let gains_time = delays.is_some_and(|(now, before)| now < before);
        is_busy && !gains_time && !self.outpaces_database()
    }

    /// Whether the source has read clearly more than the database has written.
    fn outpaces_database(&self) -> bool {
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        let steps = pairs.filter_map(|(now, before)| {
            let read = now
                .position
                .as_ref()?
                .bytes_since(before.position.as_ref()?)?;
            Some((read, now.end.bytes_since(&before.end)?))
        });
        let (read, written) = steps.fold((0, 0), |sum, step| (sum.0 + step.0, sum.1 + step.1));
        // A busy source reports its position only every few seconds, so a smaller lead may be chance.
        read > written + written / 4
    }
}
