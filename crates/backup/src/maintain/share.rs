//! Chooses the files that a run reads back.
//!
//! The files of the newest restore point come first: a rebuild needs them, and the broker can still repair
//! them. Older files of records and restore points stand on a ring, ordered by a hash of their paths, and the
//! journal is ordered by time. Each run takes the next part of all three. It notes where that ends in the
//! restore point that it writes anyway.
//!
//! Each day's first run does most of the check of the newest restore point. Further runs on that day each read up
//! to 64 files or 8 MiB of it. Older files still get at least a quarter of the daily limit, if they need that
//! much.
//!
//! A file that exceeds the limit does not stop the checks. Each day's first run reads at least one file of the
//! newest restore point, and one of the journal. An older file waits until the runs have saved up enough of their
//! limit for it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use anyhow::Result;
use chrono::{DateTime, TimeDelta, Utc};

use crate::archive::damage::{Mark, Marks};
use crate::archive::journal::{DAY, Folders, Stamp};
use crate::archive::manifest::{Manifest, Rotation, Sweep};
use crate::archive::{Archive, Fingerprint, parse_full_path, path, point_path};
use crate::format::point;
use crate::state::State;

/// The runs of so many days read all older files, unless the daily limit is too low for that.
const CYCLE_DAYS: u32 = 30;
/// Older files and the journal get at least one of so many parts of the limit, if they need it.
const PARTS: u64 = 4;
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
    /// About so many days pass until the runs have read all files of the newest restore point.
    pub days: u64,
}

/// How much a run reads.
#[derive(Clone, Copy)]
struct Pace {
    /// The time since the last run.
    interval: TimeDelta,
    /// The archive is divided into so many shares.
    shares: u32,
    /// The number of days for which it reads.
    days: u64,
    is_first_of_day: bool,
    /// The bytes that it may read.
    left: u64,
}

impl Pace {
    fn new(last: Option<Rotation>, now: DateTime<Utc>, bytes_per_day: u64) -> Self {
        let cycle = TimeDelta::days(CYCLE_DAYS.into());
        let before = last.map_or(now - TimeDelta::days(1), |last| last.time);
        let interval = (now - before).clamp(TimeDelta::seconds(1), cycle);
        let days = (now.date_naive() - before.date_naive()).num_days();
        let today = last.filter(|_| days == 0);
        let spent = today.map_or(0, |it| it.bytes.saturating_add(it.newest.bytes));
        // A weekly run reads for all seven days.
        let days = days.clamp(1, CYCLE_DAYS.into()).unsigned_abs();
        Self {
            interval,
            shares: u32::try_from(cycle.num_seconds() / interval.num_seconds()).unwrap_or(1),
            days,
            is_first_of_day: today.is_none(),
            left: bytes_per_day.saturating_mul(days).saturating_sub(spent),
        }
    }
}

/// The files of the newest restore point, the newest first. In that order, each pass reads first what no
/// earlier one has seen.
#[derive(Default)]
struct Newest(BTreeMap<(Reverse<(i64, u32)>, String), u64>);

impl Newest {
    fn offer(&mut self, path: String, timestamp: i64, bytes: u64) {
        let position = (timestamp, crc32fast::hash(path.as_bytes()));
        self.0.insert((Reverse(position), path), bytes);
    }

    /// Takes the files after those of the last run. The first run of a day may read all that is `allowed` for it.
    fn take(&self, sweep: &mut Sweep, pace: Pace, allowed: u64) -> Vec<(String, u64)> {
        let left = allowed.saturating_sub(sweep.bytes).min(pace.left);
        let (limit, most) = if pace.is_first_of_day {
            (left, MOST_FILES)
        } else {
            (left.min(LEAST_BYTES), LEAST_FILES)
        };
        let done = self
            .0
            .keys()
            .take_while(|(position, _)| Some(*position) <= sweep.last.map(Reverse))
            .count();
        let (mut files, mut taken) = (Vec::new(), 0);
        for ((position, path), &bytes) in self
            .0
            .iter()
            .cycle()
            .skip(done)
            .take(most.min(self.0.len()))
        {
            // A file that is larger than the daily limit must not stop the check.
            if taken + bytes > limit && !(files.is_empty() && pace.is_first_of_day) {
                break;
            }
            taken += bytes;
            sweep.last = Some(position.0);
            files.push((path.clone(), bytes));
        }
        sweep.bytes += taken;
        files
    }

    /// The days of one pass, if each run may read so many bytes.
    fn days(&self, pace: Pace, allowed: u64) -> u64 {
        let (mut runs, mut taken, mut files) = (1, 0, 0);
        for bytes in self.0.values() {
            if files == MOST_FILES || files > 0 && taken + bytes > allowed {
                (runs, taken, files) = (runs + 1, 0, 0);
            }
            (taken, files) = (taken + bytes, files + 1);
        }
        runs * pace.days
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
    /// The size of all files on the ring.
    total: u64,
}

impl Segment {
    fn new(start: u32, pace: Pace) -> Self {
        Self {
            start,
            pace,
            files: BTreeMap::new(),
            bytes: 0,
            end: RING,
            total: 0,
        }
    }

    fn offer(&mut self, path: String, bytes: u64) {
        self.total += bytes;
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
            let is_over = self.bytes > limit && (count > 1 || !self.pace.is_first_of_day)
                || count > MOST_FILES;
            let is_due = distance < RING.div_ceil(self.pace.shares.into());
            if !is_over && (is_due || self.bytes <= LEAST_BYTES && count <= LEAST_FILES) {
                break;
            }
            self.files.pop_last();
            (self.bytes, self.end) = (self.bytes - bytes, distance);
        }
    }

    /// Keeps what fits into `limit`. A larger file waits until as much was `set_aside` for it.
    fn fit(&mut self, limit: u64, set_aside: &mut u64) {
        self.shrink(limit);
        if self.bytes > limit {
            *set_aside += limit;
            if *set_aside < self.bytes {
                self.files.clear();
                self.end = 0;
            } else {
                *set_aside = 0;
            }
            self.bytes = limit;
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
                    && (period.bytes > 0 || !pace.is_first_of_day);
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
        Ok(period)
    }
}

/// The files that a rebuild needs: those of `point`, and of the topics that only other schedules save. All schedules
/// share one rotation, so they must go through the same files.
fn needed_paths(point: &Manifest, saved: &State) -> HashSet<String> {
    let mut paths: HashSet<_> = point.paths().collect();
    for (of, history) in saved.partitions() {
        if !point.point.topics.contains_key(of.0) {
            let base = &history.base;
            paths.extend(base.files.iter().map(|file| path(of, base.epoch, file)));
        }
    }
    paths
}

impl Share {
    /// `journal_end` is the last step of the previous restore point. Later files are about to be merged.
    pub async fn choose(
        archive: &Archive,
        point: &Manifest,
        saved: &State,
        journal_end: Stamp,
        bytes_per_day: u64,
    ) -> Result<Self> {
        let (now, last) = (Utc::now(), point.notes.rotation);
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
        let (needed, mut newest) = (needed_paths(point, saved), Newest::default());
        archive
            .for_each_file(|of, epoch, stored| {
                // A damaged file must not hide that its replacement is gone.
                if marks.of_file(of, epoch, &stored.file).is_none() {
                    known.insert(Fingerprint::of(of, epoch, &stored.file));
                }
                let path = path(of, epoch, &stored.file);
                if needed.contains(&path) {
                    newest.offer(path, stored.file.timestamp, stored.bytes);
                } else {
                    segment.offer(path, stored.bytes);
                }
            })
            .await?;

        let mut rotation = Rotation {
            time: now,
            ..last.unwrap_or_default()
        };
        if pace.is_first_of_day {
            (rotation.bytes, rotation.newest.bytes) = (0, 0);
        }
        let limit = bytes_per_day.saturating_mul(pace.days);
        let older = if journal_end > 0 {
            u64::MAX
        } else {
            segment.total
        };
        let reserved = older.min(limit / PARTS);
        let mut files = newest.take(&mut rotation.newest, pace, limit - reserved);
        let mut left = pace
            .left
            .saturating_sub(files.iter().map(|(_, bytes)| bytes).sum());
        if pace.is_first_of_day {
            left = left.max(reserved);
        }

        // The follower's clock may be behind that of the run.
        let oldest = points
            .first()
            .and_then(|name| point::time(name))
            .unwrap_or(now)
            .timestamp_micros()
            - LEAST_JOURNAL;
        // If the limit is too low for both, each gets half.
        let of_ring = segment.bytes.min(left / 2);
        let of_journal = Pace {
            left: left - of_ring,
            ..pace
        };
        let period =
            Period::choose(archive, rotation.journal, (oldest, journal_end), of_journal).await?;
        segment.fit(
            left.saturating_sub(period.bytes).max(of_ring),
            &mut rotation.set_aside,
        );
        rotation.bytes += segment.bytes + period.bytes;
        (rotation.files, rotation.journal) = (segment.next_start(), period.next);

        files.extend(
            segment
                .files
                .into_iter()
                .map(|((_, path), bytes)| (path, bytes)),
        );
        files.extend(period.files);
        // Only files of records have replacements. On any other file, that mark is a leftover, and must not hide damage.
        files.retain(|(path, _)| match marks.get(path) {
            Some(Mark::Replaced) => parse_full_path(path).is_none(),
            mark => mark.is_none(),
        });
        Ok(Self {
            files,
            known,
            rotation,
            days: newest.days(pace, limit - reserved),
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
            files: 7,
            ..Rotation::default()
        };
        let (mut read, mut by_day) = (HashSet::new(), BTreeMap::<_, u64>::new());
        for hours in (1..2000).map(|run| run * interval) {
            let time = DateTime::UNIX_EPOCH + TimeDelta::hours(hours);
            let pace = Pace::new(Some(last), time, limit);
            let mut segment = Segment::new(last.files, pace);
            for path in &paths {
                segment.offer(path.clone(), GIB / 16);
            }
            segment.fit(pace.left, &mut last.set_aside);
            *by_day.entry(hours / 24).or_default() += segment.bytes;
            last = Rotation {
                time,
                bytes: by_day[&(hours / 24)],
                files: segment.next_start(),
                ..last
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
    fn an_older_file_that_exceeds_the_limit_takes_that_of_several_days() {
        assert_eq!(rotate(10, 6, GIB / 64).0 / 24, 40);
    }

    #[test]
    fn a_pass_over_the_newest_point_takes_the_days_that_are_reported() {
        let mut newest = Newest::default();
        for number in 0..100 {
            newest.offer(number.to_string(), number / 3, 30);
        }
        for (interval, limit, days) in [(1, 5000, 1), (1, 100, 34), (7, 100, 35), (1, 1, 100)] {
            let now = DateTime::UNIX_EPOCH + TimeDelta::days(interval);
            let pace = Pace::new(Some(Rotation::default()), now, limit);
            let (mut sweep, mut read, mut passed) = (Sweep::default(), HashSet::new(), 0);
            while read.len() < 100 && passed <= days {
                read.extend(newest.take(&mut sweep, pace, pace.left));
                assert!(std::mem::take(&mut sweep.bytes) <= pace.left.max(30));
                passed += pace.days;
            }
            assert_eq!([passed, newest.days(pace, pace.left)], [days; 2]);
        }
    }
}
