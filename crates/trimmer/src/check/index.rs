//! The format of a segment's `.index` file: the offset and position of a record every few KiB.

use std::ops::Range;
use std::path::Path;

use anyhow::Result;

use super::reader::Reader;
use super::records::Record;

pub(super) const ENTRY: u64 = 12;
/// The broker adds an entry after this many bytes of records.
pub(super) const INTERVAL: u64 = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Entry {
    pub offset: u64,
    pub position: u64,
}

pub(super) struct Index {
    pub file: Reader,
    /// The segment's first offset, to which the stored ones are relative.
    pub base: u64,
}

impl Index {
    pub fn open(path: &Path, base: u64) -> Result<Self> {
        Reader::open(path).map(|file| Self { file, base })
    }

    pub fn entries(&self) -> u64 {
        self.file.len / ENTRY
    }

    /// Returns `None` after the end, and for the zeros that a power cut leaves.
    pub fn get(&mut self, number: u64) -> Result<Option<Entry>> {
        let parse = |bytes: &[u8]| {
            let (offset, bytes) = bytes.split_first_chunk()?;
            Some(Entry {
                offset: self.base.checked_add(u32::from_be_bytes(*offset).into())?,
                position: u64::from_be_bytes(*bytes.first_chunk()?),
            })
        };
        Ok(parse(self.file.at(number * ENTRY)?).filter(|entry| number == 0 || entry.position > 0))
    }

    pub fn encode(&self, entry: Entry) -> Option<Vec<u8>> {
        let offset = u32::try_from(entry.offset.checked_sub(self.base)?).ok()?;
        Some([&offset.to_be_bytes()[..], &entry.position.to_be_bytes()].concat())
    }

    /// Returns the number and position of the last entry before number `before` whose record is intact
    /// and begins at `latest` or earlier. Without one, it returns the segment's beginning.
    pub fn last_intact(
        &mut self,
        log: &mut Reader,
        before: u64,
        latest: u64,
    ) -> Result<(u64, u64)> {
        for number in (0..before).rev() {
            if let Some(entry) = self.get(number)?
                && entry.position <= latest
                && let Some(record) = Record::at(log, entry.position)?
                && record.offset == entry.offset
                && record.is_intact(log)?
            {
                return Ok((number, entry.position));
            }
        }
        Ok((0, 0))
    }

    /// Returns the number of the first entry whose offset does not rise, or that lies outside the
    /// segment. Entries that point before `positions` are skipped.
    pub fn first_out_of_order(
        &mut self,
        positions: Range<u64>,
        next_base: u64,
    ) -> Result<Option<u64>> {
        let mut lowest = self.base;
        for number in 0..self.entries() {
            if let Some(entry) = self.get(number)?
                && entry.position >= positions.start
            {
                if entry.position >= positions.end || !(lowest..next_base).contains(&entry.offset) {
                    return Ok(Some(number));
                }
                lowest = entry.offset + 1;
            }
        }
        Ok(None)
    }
}
