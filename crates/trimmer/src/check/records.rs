//! The format of a segment's `.log` file: `[crc32][length][message]` for each record. A message
//! begins with offset, key, value and timestamp, and the broker ignores bytes after its last field.

use anyhow::{Result, ensure};

use super::reader::Reader;

pub(super) const HEADER: u64 = 8;
/// A write that a full disk or a power cut interrupts ends at a multiple of this.
const BLOCK: u64 = 1024;
/// Ends a search through values that imitate records, each of which costs a checksum.
const MOST_SEARCHED: u64 = 4 << 30;

/// What a header says, whether the record is intact or not.
#[derive(Clone, Copy)]
pub(super) struct Record {
    pub start: u64,
    pub end: u64,
    pub offset: u64,
    checksum: u32,
    key_start: u64,
}

impl Record {
    pub fn at(log: &mut Reader, start: u64) -> Result<Option<Self>> {
        let parse = |bytes: &[u8]| {
            let (checksum, bytes) = bytes.split_first_chunk()?;
            let (length, bytes) = bytes.split_first_chunk()?;
            let length = u64::from(u32::from_be_bytes(*length));
            let (offset, size) = varint(bytes)?;
            // Zeros have a valid checksum, but no length.
            (size < length).then_some(Self {
                start,
                end: start + HEADER + length,
                offset,
                checksum: u32::from_be_bytes(*checksum),
                key_start: start + HEADER + size,
            })
        };
        Ok(parse(log.at(start)?))
    }

    pub fn is_intact(&self, log: &mut Reader) -> Result<bool> {
        Ok(self.end <= log.len && log.checksum(self.start + HEADER..self.end)? == self.checksum)
    }

    /// Rules out other bytes at much less cost than a checksum.
    fn has_timestamp(&self, log: &mut Reader) -> Result<bool> {
        let Some(&keys @ 0..=1) = log.at(self.key_start)?.first() else {
            return Ok(false);
        };
        let mut position = self.key_start + 1;
        for _ in 0..=keys {
            match varint(log.at(position)?) {
                Some((length, size)) if length < self.end - self.start => position += size + length,
                _ => return Ok(false),
            }
        }
        Ok(matches!(
            log.at(position)?,
            [20..=30, _, _, _, _, b'-', _, _, b'-', ..]
        ))
    }
}

/// Returns the first intact record at or after `from`, where one with the offset `expected` should be.
pub(super) fn next_intact(log: &mut Reader, from: u64, expected: u64) -> Result<Option<Record>> {
    let first = Record::at(log, from)?;
    if let Some(record) = first
        && record.is_intact(log)?
    {
        return Ok(first);
    }
    // The value of the broken record may itself contain records. Real ones begin inside it only where
    // its write was interrupted, or if its length is what is broken.
    let broken = first.filter(|record| record.offset == expected);
    let is_in_value = |record: &Record| {
        broken.is_some_and(|broken| record.start < broken.end)
            && !record.start.is_multiple_of(BLOCK)
            && record.offset != expected.saturating_add(1)
    };
    let limit = log.bytes_read + MOST_SEARCHED;
    for position in from + 1..log.len {
        if let Some(record) = Record::at(log, position)?
            && record.end <= log.len
            && !is_in_value(&record)
            && record.has_timestamp(log)?
            && record.is_intact(log)?
        {
            return Ok(Some(record));
        }
        ensure!(
            log.bytes_read < limit,
            "the search for records after byte {from} takes too long"
        );
    }
    Ok(None)
}

pub(super) fn header(checksum: u32, length: u64) -> Result<Vec<u8>> {
    Ok([checksum, length.try_into()?]
        .map(u32::to_be_bytes)
        .concat())
}

/// Returns the marker that ends a transaction. It takes an offset, and no consumer sees it.
pub(super) fn marker(mut offset: u64) -> Result<Vec<u8>> {
    let mut message = Vec::new();
    while offset >= 0x80 {
        message.push(offset.to_le_bytes()[0] | 0x80);
        offset >>= 7;
    }
    message.extend([offset.to_le_bytes()[0], 0, 0, 20]);
    message.extend(b"1970-01-01T00:00:00Z");
    message.extend([0, 0, 0, 1, 0, 1]);
    let header = header(crc32fast::hash(&message), message.len() as u64)?;
    Ok([header, message].concat())
}

/// Returns a number and its size in bytes.
fn varint(bytes: &[u8]) -> Option<(u64, u64)> {
    let mut value = 0;
    for (index, byte) in (0..10).zip(bytes) {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            return Some((value, index + 1));
        }
    }
    None
}
