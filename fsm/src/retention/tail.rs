//! Measures the total size of a partition's newest records.
//!
//! Brokers do not report it, so the records are read: first backwards from the newest page until the
//! size limit is reached, and from then on only new records. Unread records count as zero, so that
//! never less than the limit is kept.

use std::collections::VecDeque;

use super::aged::Millis;

/// The approximate number of bytes per read.
const PAGE: u64 = 1 << 20;
/// The bounds of the number of records per read. A broker returns up to 4 KiB for each requested
/// record, plus one more record. A response may have 10 MiB.
const FEWEST: u64 = 256;
const MOST: u64 = 2000;
/// No record is larger, because the protocol limits a request to 10 MiB.
const LARGEST: u64 = 10 << 20;
/// New records are read once a partition has grown by about 1/20 of its size limit.
const PART: u64 = 20;
/// New records are read after this time at the latest, because they may be larger than estimated.
const PATIENCE: Millis = 3_600_000;

/// The offset range of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The first offset that can be read.
    pub first: u64,
    /// The offset that the next record gets.
    pub next: u64,
}

/// A record, and a lower bound for its size on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weighed {
    /// Its offset.
    pub offset: u64,
    /// Its size.
    pub bytes: u64,
}

/// What is known about the newest records of a partition.
#[derive(Debug)]
pub(super) struct Tail {
    known: Stretch,
    /// The records before `known`, while they are being read.
    older: Option<Stretch>,
    /// The average size of a record in the last page.
    average: u64,
    /// How many offsets to skip after an empty response.
    gap: u64,
    /// Each step backwards spans one page, doubled this many times. The step grows while reads return no
    /// new records, as in the gap of millions of offsets that a rebuild leaves.
    doublings: u32,
    /// When new records were read.
    read_at: Millis,
}

/// A run of consecutive records, with their sizes summed up in pieces.
#[derive(Debug)]
struct Stretch {
    /// The records have the offsets `start..next`.
    start: u64,
    next: u64,
    /// The first offset and the size of each piece.
    pieces: VecDeque<(u64, u64)>,
    bytes: u64,
}

impl Stretch {
    const fn at(start: u64) -> Self {
        Self {
            start,
            next: start,
            pieces: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Adds a record to the last piece, or starts a new piece if the last one has `piece` bytes.
    fn add(&mut self, record: Weighed, piece: u64) {
        self.next = record.offset + 1;
        self.bytes += record.bytes;
        match self.pieces.back_mut() {
            Some((_, bytes)) if *bytes < piece => *bytes += record.bytes,
            _ => self.pieces.push_back((record.offset, record.bytes)),
        }
    }

    /// Prepends the stretch that directly precedes this one.
    fn extend_back(&mut self, older: Self) {
        self.start = older.start;
        self.bytes += older.bytes;
        older
            .pieces
            .into_iter()
            .rev()
            .for_each(|piece| self.pieces.push_front(piece));
    }
}

impl Tail {
    /// Starts so close to the end of the log that all later records are certain to be kept.
    fn new(log: Log, limit: u64) -> Self {
        let start = log
            .next
            .saturating_sub((limit / LARGEST).max(1))
            .max(log.first);
        Self {
            known: Stretch::at(start),
            older: None,
            average: PAGE / FEWEST,
            gap: 1,
            doublings: 0,
            read_at: Millis::MIN,
        }
    }

    /// The offset and the number of records to read next. `None`: enough is known.
    pub(super) fn unread(
        tail: &mut Option<Self>,
        log: Log,
        limit: u64,
        now: Millis,
    ) -> Option<(u64, u32)> {
        if log.next.saturating_sub(log.first) <= limit / LARGEST {
            return None;
        }
        if tail.as_ref().is_none_or(|tail| tail.is_lost(log, limit)) {
            *tail = Some(Self::new(log, limit));
        }
        let tail = tail.as_mut()?;
        let from = tail.read_on(log, limit, now)?;
        u32::try_from(tail.page().max(FEWEST))
            .ok()
            .map(|records| (from, records))
    }

    /// Whether to start over: the read position is outside the log, or catching up would cost more.
    fn is_lost(&self, log: Log, limit: u64) -> bool {
        let is_elsewhere = !(log.first..=log.next).contains(&self.known.next);
        is_elsewhere || (self.older.is_none() && self.grown(log) > limit)
    }

    /// The estimated growth of the partition since the last read, in bytes.
    const fn grown(&self, log: Log) -> u64 {
        log.next
            .saturating_sub(self.known.next)
            .saturating_mul(self.average)
    }

    /// The estimated number of records in a page.
    fn page(&self) -> u64 {
        (PAGE / self.average.max(1)).clamp(1, MOST)
    }

    fn read_on(&mut self, log: Log, limit: u64, now: Millis) -> Option<u64> {
        if let Some(older) = &self.older {
            return Some(older.next);
        }
        let is_late = now.saturating_sub(PATIENCE) >= self.read_at;
        if log.next > self.known.next && (is_late || self.grown(log) >= limit / PART) {
            return Some(self.known.next);
        }
        if self.known.bytes >= limit || self.known.start <= log.first {
            return None;
        }
        let step = self
            .page()
            .saturating_mul(2_u64.saturating_pow(self.doublings));
        let start = self.known.start.saturating_sub(step).max(log.first);
        self.older = Some(Stretch::at(start));
        Some(start)
    }

    /// Records the page that was read at the [requested offset](Self::unread).
    pub(super) fn learn(&mut self, page: &[Weighed], log: Log, limit: u64, now: Millis) {
        let (stretch, end) = if let Some(older) = &mut self.older {
            (older, self.known.start)
        } else {
            self.read_at = now;
            (&mut self.known, log.next)
        };
        let from = stretch.next;
        for record in page {
            // After a kill, a broker may return records again, with earlier offsets.
            if (stretch.next..end).contains(&record.offset) {
                stretch.add(*record, PAGE.min(limit / PART));
            }
        }
        if page.iter().any(|record| record.offset >= end) {
            stretch.next = end;
        } else if stretch.next == from {
            // Brokers hide transaction markers, and return nothing for a marker at the end of a
            // segment.
            stretch.next = end.min(from.saturating_add(self.gap));
        }
        self.gap = if page.is_empty() && stretch.next < end {
            self.gap * 2
        } else {
            1
        };
        if let Some(records) = u64::try_from(page.len())
            .ok()
            .filter(|records| *records > 0)
        {
            self.average = page.iter().map(|record| record.bytes).sum::<u64>() / records;
        }
        if let Some(older) = self.older.take_if(|older| older.next >= self.known.start) {
            self.doublings = if older.pieces.is_empty() {
                self.doublings + 1
            } else {
                0
            };
            self.known.extend_back(older);
        } else if self.doublings > 0
            && self
                .older
                .take_if(|older| !older.pieces.is_empty())
                .is_some()
        {
            // The step overshot the gap, and reading forward could take millions of records.
            self.doublings -= 1;
        }
    }

    /// Returns a lower bound for the size of the records from an offset on.
    pub(super) fn bytes_from(&self, offset: u64) -> u64 {
        let pieces = self.known.pieces.iter().rev();
        let later = pieces.take_while(|(start, _)| *start >= offset);
        later.map(|(_, bytes)| bytes).sum()
    }

    /// The offset before which records are deleted, if any are. At least `limit` bytes follow it.
    pub(super) fn cut(&mut self, log: Log, limit: u64) -> Option<u64> {
        let known = &mut self.known;
        if known.bytes < limit || known.next > log.next {
            return None;
        }
        self.older = None;
        while let [Some((_, oldest)), Some((start, _))] =
            [known.pieces.front(), known.pieces.get(1)]
            && known.bytes - oldest >= limit
        {
            (known.start, known.bytes) = (*start, known.bytes - oldest);
            known.pieces.pop_front();
        }
        (known.start > log.first).then_some(known.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_records_are_cut_as_soon_as_the_known_ones_reach_the_limit() {
        let log = Log { first: 0, next: 10 };
        for (bytes, cut) in [(99, None), (100, Some(9))] {
            let mut tail = Tail::new(log, 100);
            tail.known.add(Weighed { offset: 9, bytes }, 1);
            assert_eq!(tail.cut(log, 100), cut);
        }
    }
}
