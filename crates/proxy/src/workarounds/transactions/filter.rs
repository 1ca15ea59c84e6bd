//! Removes uncommitted records from an encoded page, in place.

use anyhow::Result;
use postcard::take_from_bytes;
use rivven_broker_client::Partition;

use super::ledger::{Ledger, Millis};
use crate::frames::{HEADER, LENGTH};

/// Where the number of records is, after the kind of the answer.
const COUNT: usize = HEADER + 1;

pub(crate) enum Filtered {
    /// A frame with at least one record.
    Committed(Vec<u8>),
    /// All records are aborted.
    Aborted { next: u64 },
    /// The first record that is not aborted must wait for an open transaction.
    Open { at: u64 },
}

pub(super) fn committed(
    ledger: &Ledger,
    partition: &Partition,
    mut frame: Vec<u8>,
) -> Result<Filtered> {
    let first_open = ledger.first_open(partition).unwrap_or(u64::MAX);
    let (count, records) = take_from_bytes::<usize>(&frame[COUNT..])?;
    let start = frame.len() - records.len();
    let (mut read, mut written, mut kept, mut next) = (start, start, 0_usize, 0);
    for _ in 0..count {
        let ((offset, _partition), content) = take_from_bytes::<(u64, u32)>(&frame[read..])?;
        let (_key_and_value, rest) = take_from_bytes::<(Option<&[u8]>, &[u8])>(content)?;
        let content = &content[..content.len() - rest.len()];
        let ((time, _headers), rest) = take_from_bytes::<(Millis, Vec<(&str, &[u8])>)>(rest)?;
        let end = frame.len() - rest.len();
        match (offset >= first_open, kept) {
            (true, 0) => return Ok(Filtered::Open { at: offset }),
            (true, _) => break,
            _ if ledger.is_aborted(partition, offset, time, content) => {}
            _ => {
                frame.copy_within(read..end, written);
                (written, kept) = (written + end - read, kept + 1);
            }
        }
        (read, next) = (end, offset + 1);
    }
    if kept == 0 {
        return Ok(Filtered::Aborted { next });
    }
    frame.truncate(written);
    frame.splice(
        COUNT..start,
        postcard::to_slice(&kept, &mut [0; 10])?.iter().copied(),
    );
    let length = u32::try_from(frame.len() - LENGTH)?;
    frame[..LENGTH].copy_from_slice(&length.to_be_bytes());
    Ok(Filtered::Committed(frame))
}
