//! Tells a CDC source that catches up from one that cannot keep up.
//!
//! Neither measure of a backlog is enough alone. The changes of a burst grow older while the source works
//! them off, and the bytes advance in steps that hide a small gain.
//!
//! A source cannot keep up if for a whole minute it was behind the end of the log, was busy, and did not
//! clearly gain. It is busy while it publishes changes or reads past those of uncaptured tables. It gains if
//! its delay falls, or if it reads the log more than 25% faster than the database writes it.

use std::collections::VecDeque;
use std::time::Duration;

/// The time between two samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
const SAMPLES_PER_MINUTE: usize = 6;
/// A source that publishes fewer records in a minute is not held back by publishing them.
const BUSY_RECORDS: u64 = 200;
/// An idle database logs less than this in a minute.
const BUSY_LOG_BYTES: u64 = 64 << 10;
/// With less log for each record, a source spends its time on its own changes.
const LOG_BYTES_PER_RECORD: u64 = 1 << 10;
/// A source that waits this long for the broker in a minute is held back by it.
const LONG_BROKER_WAIT: Duration = Duration::from_secs(30);

/// What keeps a source from gaining on the database.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bottleneck {
    Publishing,
    /// Reading the log, which has the changes of all other tables too.
    Reading,
}

/// A place in a database's log.
#[derive(Clone, PartialEq)]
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
    /// All the time that the source has waited for the broker to take records.
    pub(crate) broker_wait: Duration,
}

/// The samples since a source last kept up, for at most a minute. The newest comes first.
#[derive(Default)]
pub(crate) struct Backlog(VecDeque<Sample>);

impl Backlog {
    pub(crate) fn add(&mut self, sample: Sample) {
        self.0.truncate(SAMPLES_PER_MINUTE);
        self.0.push_front(sample);
    }

    /// Returns `None` unless the source has been busy for a minute without gaining on the database.
    pub(crate) fn bottleneck(&self) -> Option<Bottleneck> {
        let (now, before) = (self.0.front()?, self.0.get(SAMPLES_PER_MINUTE)?);
        let is_database_idle = now
            .end
            .bytes_since(&before.end)
            .is_some_and(|it| it < BUSY_LOG_BYTES);
        // A copy can pause the stream, and its rows say nothing about the changes that wait.
        let only_copies = (now.is_copying || before.is_copying)
            && is_database_idle
            && now.delay_seconds == before.delay_seconds;
        let delays = now.delay_seconds.zip(before.delay_seconds);
        let (read, written) = self.read_and_written();
        // A busy source reports its position only every few seconds, so a smaller lead may be chance.
        let gains =
            delays.is_some_and(|(now, before)| now < before) || read > written + written / 4;
        if only_copies || gains {
            return None;
        }
        let (records, bytes) = (now.records - before.records, self.least_read());
        let reads = bytes >= BUSY_LOG_BYTES;
        // Without records, the delay cannot show a small gain. So reading alone counts only with a loss.
        let loses = delays.is_some_and(|(now, before)| now > before) || read < written;
        let is_busy = records >= BUSY_RECORDS || reads && loses && !is_database_idle;
        let mostly_reads = reads
            && bytes / LOG_BYTES_PER_RECORD >= records
            && now.broker_wait < before.broker_wait + LONG_BROKER_WAIT;
        is_busy.then_some(if mostly_reads {
            Bottleneck::Reading
        } else {
            Bottleneck::Publishing
        })
    }

    /// The bytes that the source has read, without the unknown rest of each file that it has left.
    fn least_read(&self) -> u64 {
        let positions = self.0.iter().filter_map(|it| it.position.as_ref());
        let pairs = positions.clone().zip(positions.skip(1));
        pairs
            .map(|(now, before)| now.bytes_since(before).unwrap_or(now.offset))
            .sum()
    }

    /// The bytes that the source has read and the database has written, in the intervals for which both are known.
    fn read_and_written(&self) -> (u64, u64) {
        let pairs = self.0.iter().zip(self.0.iter().skip(1));
        let steps = pairs.filter_map(|(now, before)| {
            let read = now
                .position
                .as_ref()?
                .bytes_since(before.position.as_ref()?)?;
            Some((read, now.end.bytes_since(&before.end)?))
        });
        steps.fold((0, 0), |sum, step| (sum.0 + step.0, sum.1 + step.1))
    }
}
