//! Reads a partition backwards, across the gaps that rebuilds of the volume leave in its offsets.

use std::ops::Range;

use anyhow::Result;
use rivven_protocol::MessageData;

use crate::broker::{Broker, Partition};

/// More than one record is read, because the invisible marker at the end of a gap counts as one.
const PAGE: usize = 4;

/// The last record within `offsets`. It steps back by doubling distances until it finds a record, and then
/// bisects, so the number of requests grows with the logarithm of a gap.
pub(crate) async fn last_record(
    broker: &mut Broker,
    partition: &Partition,
    offsets: Range<u64>,
) -> Result<Option<MessageData>> {
    let mut read = async |from: u64| -> Result<Option<MessageData>> {
        let mut records = broker.consume(partition, from, PAGE).await?;
        records.retain(|record| (from..offsets.end).contains(&record.offset));
        Ok(records.pop())
    };
    // No record is at or after `empty`.
    let mut empty = offsets.end;
    let mut step = 1_u64;
    let mut last = loop {
        if empty <= offsets.start {
            return Ok(None);
        }
        let from = empty.saturating_sub(step).max(offsets.start);
        if let Some(record) = read(from).await? {
            break record;
        }
        empty = from;
        step = step.saturating_mul(2);
    };
    while last.offset + 1 < empty {
        let middle = (last.offset + 1).midpoint(empty - 1);
        match read(middle).await? {
            Some(record) => last = record,
            None => empty = middle,
        }
    }
    Ok(Some(last))
}
