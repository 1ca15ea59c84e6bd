//! Reads the records of an encoded page, and removes some in place.

use std::ops::Range;

use anyhow::{Context, Result};
use postcard::take_from_bytes;

use super::clock::Millis;
use crate::frames::{HEADER, LENGTH};

/// Where the number of records is, after the kind of the answer.
const COUNT: usize = HEADER + 1;

pub(super) struct Record<'a> {
    pub(super) offset: u64,
    pub(super) time: Millis,
    /// The encoded key and value.
    pub(super) content: &'a [u8],
    place: Range<usize>,
}

/// The highest offset and the latest time in a page.
pub(super) struct Newest {
    pub(super) offset: u64,
    pub(super) time: Millis,
}

pub(super) enum Filtered {
    /// A frame with at least one record.
    Frame(Vec<u8>),
    /// All records before `next` are hidden.
    Hidden { next: u64 },
    /// The first record is at or after the end.
    BeyondEnd { first: u64 },
}

/// The number of records, and where the first begins.
fn head(frame: &[u8]) -> Result<(usize, usize)> {
    let (count, records) = take_from_bytes::<usize>(&frame[COUNT..])?;
    Ok((count, frame.len() - records.len()))
}

fn record(frame: &[u8], start: usize) -> Result<Record<'_>> {
    let ((offset, _partition), content) = take_from_bytes::<(u64, u32)>(&frame[start..])?;
    let (_key_and_value, rest) = take_from_bytes::<(Option<&[u8]>, &[u8])>(content)?;
    let content = &content[..content.len() - rest.len()];
    let ((time, _headers), rest) = take_from_bytes::<(Millis, Vec<(&str, &[u8])>)>(rest)?;
    Ok(Record {
        offset,
        time,
        content,
        place: start..frame.len() - rest.len(),
    })
}

pub(super) fn newest(frame: &[u8]) -> Result<Newest> {
    let (count, mut next) = head(frame)?;
    let (mut offset, mut time) = (None, Millis::MIN);
    for _ in 0..count {
        let record = record(frame, next)?;
        offset = offset.max(Some(record.offset));
        time = time.max(record.time);
        next = record.place.end;
    }
    let offset = offset.context("the page has no record")?;
    Ok(Newest { offset, time })
}

/// Keeps the records before the offset `end` that are not hidden.
pub(super) fn filter(
    mut frame: Vec<u8>,
    end: u64,
    is_hidden: impl Fn(&Record<'_>) -> bool,
) -> Result<Filtered> {
    let (count, start) = head(&frame)?;
    let (mut read, mut written, mut kept, mut next) = (start, start, 0_usize, 0);
    for _ in 0..count {
        let record = record(&frame, read)?;
        let (offset, place) = (record.offset, record.place.clone());
        match (offset >= end, read == start) {
            (true, true) => return Ok(Filtered::BeyondEnd { first: offset }),
            (true, false) => break,
            _ if is_hidden(&record) => {}
            _ => {
                frame.copy_within(place.clone(), written);
                written += place.len();
                kept += 1;
            }
        }
        (read, next) = (place.end, offset + 1);
    }
    if kept == 0 {
        return Ok(Filtered::Hidden { next });
    }
    frame.truncate(written);
    frame.splice(
        COUNT..start,
        postcard::to_slice(&kept, &mut [0; 10])?.iter().copied(),
    );
    let length = u32::try_from(frame.len() - LENGTH)?;
    frame[..LENGTH].copy_from_slice(&length.to_be_bytes());
    Ok(Filtered::Frame(frame))
}
