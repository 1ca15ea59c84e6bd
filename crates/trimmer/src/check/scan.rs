//! Reads the end of a segment and compares it with the index. It changes nothing.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use super::index::{Entry, INTERVAL, Index};
use super::reader::Reader;
use super::records::{self, Record};

/// Bounds the memory. A power cut leaves a few.
const MOST_HOLES: usize = 10_000;

/// Unreadable bytes before an intact record.
pub(super) struct Hole {
    /// `None` at the beginning of the segment.
    pub previous: Option<Record>,
    pub next: Record,
}

/// The offsets that the broker went back over.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Reused {
    pub first: u64,
    pub last: u64,
}

impl Reused {
    pub fn merge(self, other: Option<Self>) -> Self {
        let other = other.unwrap_or(self);
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }
}

#[derive(Default)]
pub(super) struct Scan {
    pub holes: Vec<Hole>,
    pub reused: Option<Reused>,
    /// Where the last intact record ends.
    pub end: u64,
    /// The offset after that record's.
    pub next_offset: u64,
    /// The number of index entries before the first wrong one.
    pub valid_entries: u64,
    /// The entries that should follow them, encoded.
    pub new_entries: Vec<u8>,
}

/// Reads from `depth` bytes before the last intact record that the first `entries` of the index point to.
pub(super) fn scan(log: &mut Reader, index: &mut Index, entries: u64, depth: u64) -> Result<Scan> {
    let (number, position) = index.last_intact(log, entries, u64::MAX)?;
    let (number, position) = index.last_intact(log, number, position.saturating_sub(depth))?;
    let mut scan = Scan {
        end: position,
        next_offset: index.base,
        valid_entries: number,
        ..Scan::default()
    };
    let (mut previous, mut next_indexed) = (None::<Record>, position);
    while let Some(record) = records::next_intact(log, scan.end, scan.next_offset)? {
        if record.start > scan.end {
            ensure!(
                scan.holes.len() < MOST_HOLES,
                "it has over {MOST_HOLES} unreadable parts"
            );
            scan.holes.push(Hole {
                previous,
                next: record,
            });
        }
        // Offsets may skip, after a compaction or a restore, but they never fall.
        if record.offset < scan.next_offset {
            let (first, last) = (record.offset, scan.next_offset - 1);
            scan.reused = Some(Reused { first, last }.merge(scan.reused));
        }
        let entry = Entry {
            offset: record.offset,
            position: record.start,
        };
        if index.get(scan.valid_entries)? == Some(entry) {
            scan.valid_entries += 1;
            scan.new_entries.clear();
            next_indexed = record.start + INTERVAL;
        } else if record.start >= next_indexed {
            scan.new_entries
                .extend(index.encode(entry).unwrap_or_default());
            next_indexed = record.start + INTERVAL;
        }
        (scan.end, scan.next_offset) = (record.end, record.offset.saturating_add(1));
        previous = Some(record);
    }
    // A power cut leaves the first header or zeros. Anything else may be the records of another version.
    ensure!(
        previous.is_some() || Record::at(log, 0)?.is_none_or(|first| first.offset == index.base),
        "it does not have the format that the broker is known to write"
    );
    Ok(scan)
}
