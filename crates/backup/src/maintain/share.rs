//! Chooses the files that a run reads back.
//!
//! Files of records and restore points stand on a ring, ordered by a hash of their paths, and the journal
//! is ordered by time. Each run takes the next part of both. It notes where that ends in the restore point
//! that it writes anyway.

use std::collections::{BTreeMap, HashSet};

use anyhow::Result;
use chrono::{DateTime, TimeDelta, Utc};

use crate::archive::damage::{Mark, Marks};
use crate::archive::journal::{DAY, Folders, Stamp};
use crate::archive::manifest::Rotation;
use crate::archive::{Archive, Fingerprint, parse_full_path, path, point_path};
use crate::format::point;

/// The runs of so many days read everything, unless the daily limit is too low for that.
const CYCLE_DAYS: u32 = 30;
/// A share has at least so many bytes or files. So each run reads all of a small archive.
const LEAST_BYTES: u64 = 8 << 20;
const LEAST_FILES: usize = 64;
const LEAST_JOURNAL: Stamp = DAY / 24;
/// The paths of more files would take too much memory.
const MOST_FILES: usize = 60_000;
const RING: u64 = 1 << 32;

pub(crate) struct Share {
    /// Their paths and sizes.
    pub(super) files: Vec<(String, u64)>,
    /// The files of records that exist and have no mark, and those whose loss is reported.
    pub(super) known: HashSet<Fingerprint>,
    /// Where the next run continues.
    pub rotation: Rotation,
    /// About so many days pass until the runs have read the whole archive.
    pub days: u64,
}

/// How much a run reads.
#[derive(Clone, Copy)]
struct Pace {
    /// The time since the last run.
    interval: TimeDelta,
    /// The archive is divided into so many shares.
    shares: u32,
    /// The bytes that earlier runs of this day have read, and those that are left.
    spent: u64,
    left: u64,
}

impl Pace {
    fn new(last: Option<Rotation>, now: DateTime<Utc>, bytes_per_day: u64) -> Self {
        let cycle = TimeDelta::days(CYCLE_DAYS.into());
        let before = last.map_or(now - TimeDelta::days(1), |last| last.time);
        let interval = (now - before).clamp(TimeDelta::seconds(1), cycle);
        let days = (now.date_naive() - before.date_naive()).num_days();
        let spent = last.filter(|_| days == 0).map_or(0, |last| last.bytes);
        // A weekly run reads for all seven days.
        let allowed = bytes_per_day.saturating_mul(days.clamp(1, CYCLE_DAYS.into()).unsigned_abs());
        Self {
            interval,
            shares: u32::try_from(cycle.num_seconds() / interval.num_seconds()).unwrap_or(1),
            spent,
            left: allowed.saturating_sub(spent),
        }
    }
}

/// Collects the next files on the ring from a listing in any order.
struct Segment {
    start: u32,
    pace: Pace,
    /// Sizes by the distance from `start` and the path.
    files: BTreeMap<(u64, String), u64>,
    bytes: u64,
    /// The distance of the nearest file that is left to the next run.
    end: u64,
    /// The size and the number of all files on the ring.
    total: (u64, u64),
}

impl Segment {
    fn new(start: u32, pace: Pace) -> Self {
        Self {
            start,
            pace,
            files: BTreeMap::new(),
            bytes: 0,
            end: RING,
            total: (0, 0),
        }
    }

    fn offer(&mut self, path: String, bytes: u64) {
        self.total = (self.total.0 + bytes, self.total.1 + 1);
        let distance = crc32fast::hash(path.as_bytes())
            .wrapping_sub(self.start)
            .into();
        if distance < self.end {
            self.files.insert((distance, path), bytes);
            self.bytes += bytes;
            self.shrink(self.pace.left);
        }
    }

    fn shrink(&mut self, limit: u64) {
        while let Some((&(distance, _), &bytes)) = self.files.last_key_value() {
            let count = self.files.len();
            // A file that is larger than the daily limit must not stop the rotation.
            let is_over =
                self.bytes > limit && (count > 1 || self.pace.spent > 0) || count > MOST_FILES;
            let is_due = distance < RING.div_ceil(self.pace.shares.into());
            if !is_over && (is_due || self.bytes <= LEAST_BYTES && count <= LEAST_FILES) {
                break;
            }
            self.files.pop_last();
            (self.bytes, self.end) = (self.bytes - bytes, distance);
        }
    }

    fn next_start(&self) -> u32 {
        // The end is the start again if the segment is the whole ring.
        self.start
            .wrapping_add(u32::try_from(self.end).unwrap_or(0))
    }
}

/// The next files of the journal.
#[derive(Default)]
struct Period {
    files: Vec<(String, u64)>,
    bytes: u64,
    /// Where the next run continues. 0: at the beginning.
    next: Stamp,
    /// The size and the number of all files of the journal, if its other periods are like this one.
    total: (u64, u64),
}

impl Period {
    /// `from` is where the last run has stopped, in a journal with these bounds.
    async fn choose(
        archive: &Archive,
        from: Stamp,
        (oldest, newest): (Stamp, Stamp),
        pace: Pace,
    ) -> Result<Self> {
        let mut period = Self::default();
        if newest <= oldest {
            return Ok(period);
        }
        let folders = Folders::all(archive).await?;
        let from = if (oldest..=newest).contains(&from) {
            from
        } else {
            oldest
        };
        // The journal has also grown since the last run.
        let length = (newest - oldest) / Stamp::from(pace.shares)
            + pace.interval.num_microseconds().unwrap_or(0);
        let (mut at, end) = (from, newest.min(from + length + 2 * LEAST_JOURNAL));
        'days: while at <= end {
            let last = end.min(at + DAY);
            for entry in folders.list(|_| at..=last, |_| true).await? {
                let is_over = period.bytes + u64::from(entry.bytes) > pace.left
                    && (period.bytes > 0 || pace.spent > 0);
                if is_over || period.files.len() == MOST_FILES {
                    at = entry.first;
                    break 'days;
                }
                period.bytes += u64::from(entry.bytes);
                period.files.push((entry.path(), entry.bytes.into()));
            }
            at = last + 1;
        }
        period.next = if at > newest { 0 } else { at };
        let periods = ((newest - oldest) / (at - from).max(1))
            .max(1)
            .unsigned_abs();
        period.total = (
            period.bytes.saturating_mul(periods),
            (period.files.len() as u64).saturating_mul(periods),
        );
        Ok(period)
    }
}

impl Share {
    /// `journal_end` is the last step of the previous restore point. Later files are about to be merged.
    pub async fn choose(
        archive: &Archive,
        last: Option<Rotation>,
        journal_end: Stamp,
        bytes_per_day: u64,
    ) -> Result<Self> {
        let now = Utc::now();
        let pace = Pace::new(last, now, bytes_per_day);
        let mut segment = Segment::new(last.map_or(0, |last| last.files), pace);
        // Before the files, so that all files of these restore points are listed.
        let points = archive.points().await?;
        let versions = archive.versions().await;
        for name in &points {
            segment.offer(
                point_path(name),
                versions.get(name).map_or(0, |it| it.bytes),
            );
        }
        let marks = Marks::list(archive).await?;
        let reported = marks
            .paths()
            .filter(|path| marks.get(path) == Some(Mark::Reported));
        let reported = reported.filter_map(|path| parse_full_path(path));
        let mut known: HashSet<_> = reported
            .map(|(of, epoch, file)| Fingerprint::of(of, epoch, &file))
            .collect();
        archive
            .for_each_file(|of, epoch, stored| {
                // A damaged file must not hide that its replacement is gone.
                if marks.of_file(of, epoch, &stored.file).is_none() {
                    known.insert(Fingerprint::of(of, epoch, &stored.file));
                }
                segment.offer(path(of, epoch, &stored.file), stored.bytes);
            })
            .await?;

        // The follower's clock may be behind that of the run.
        let oldest = points
            .first()
            .and_then(|name| point::time(name))
            .unwrap_or(now)
            .timestamp_micros()
            - LEAST_JOURNAL;
        // If the limit is too low for both, each gets half.
        let left = pace.left - segment.bytes.min(pace.left / 2);
        let from = last.map_or(0, |last| last.journal);
        let period =
            Period::choose(archive, from, (oldest, journal_end), Pace { left, ..pace }).await?;
        segment.shrink(pace.left.saturating_sub(period.bytes));

        let rotation = Rotation {
            time: now,
            bytes: pace.spent + segment.bytes + period.bytes,
            files: segment.next_start(),
            journal: period.next,
        };
        let bytes = segment.total.0.saturating_add(period.total.0);
        let runs = segment
            .total
            .1
            .max(period.total.1)
            .div_ceil(MOST_FILES as u64);
        let days_for_files = runs.saturating_mul(CYCLE_DAYS.into()) / u64::from(pace.shares);

        let files = segment
            .files
            .into_iter()
            .map(|((_, path), bytes)| (path, bytes))
            .chain(period.files);
        Ok(Self {
            files: files
                .filter(|(path, _)| marks.get(path).is_none())
                .collect(),
            known,
            rotation,
            days: bytes
                .div_ceil(bytes_per_day)
                .max(days_for_files)
                .max(CYCLE_DAYS.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// Returns the hours until runs have read all files of 64 MiB, and the most bytes of a day.
    fn rotate(files: u64, interval: i64, limit: u64) -> (i64, u64) {
        let paths: Vec<_> = (0..files)
            .map(|it| point::sha256(&it.to_le_bytes()))
            .collect();
        let mut last = Rotation {
            time: DateTime::UNIX_EPOCH,
            bytes: 0,
            files: 7,
            journal: 0,
        };
        let (mut read, mut by_day) = (HashSet::new(), BTreeMap::<_, u64>::new());
        for hours in (1..2000).map(|run| run * interval) {
            let time = DateTime::UNIX_EPOCH + TimeDelta::hours(hours);
            let pace = Pace::new(Some(last), time, limit);
            let mut segment = Segment::new(last.files, pace);
            for path in &paths {
                segment.offer(path.clone(), GIB / 16);
            }
            *by_day.entry(hours / 24).or_default() += segment.bytes;
            last = Rotation {
                time,
                bytes: pace.spent + segment.bytes,
                files: segment.next_start(),
                journal: 0,
            };
            read.extend(segment.files.into_keys().map(|(_, path)| path));
            if read.len() == paths.len() {
                return (hours, by_day.into_values().max().unwrap());
            }
        }
        unreachable!("the rotation has stopped after {} files", read.len())
    }

    #[test]
    fn every_schedule_reads_all_files_within_thirty_days() {
        for interval in [1, 24, 7 * 24] {
            let (hours, _) = rotate(200, interval, GIB);
            assert!((7 * 24..=30 * 24).contains(&hours), "{interval}: {hours}");
        }
    }

    #[test]
    fn a_large_archive_takes_longer_and_keeps_the_daily_limit() {
        for interval in [6, 24] {
            let (hours, most) = rotate(60 * 16, interval, GIB);
            assert!((59..=61).contains(&(hours / 24)), "{interval}: {hours}");
            assert_eq!(most, GIB);
        }
    }

    #[test]
    fn a_limit_below_the_size_of_a_file_allows_one_a_day() {
        assert_eq!(rotate(40, 6, 1).1, GIB / 16);
    }
}
