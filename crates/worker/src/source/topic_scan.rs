//! Reads the changes in a range of a partition, with a limit on the work.

use std::ops::Range;

use anyhow::Result;
use rivven_broker_client::Reader;
use rivven_broker_client::pack::unpack;

use crate::broker::{Broker, Partition};
use crate::change_record::Record;

const PAGE: usize = 1000;
/// With `pack_changes`, one record holds many changes. This many of them count as one towards the limit,
/// because a source publishes them that much faster.
const PACKED_CHANGES: usize = 10;

#[derive(PartialEq)]
pub(crate) enum ScanEnd {
    Complete,
    LimitReached,
}

/// Visits the changes among about `limit` records, each with the time at which the broker stored it.
pub(crate) async fn scan(
    broker: &mut Broker,
    partition: &Partition,
    offsets: Range<u64>,
    limit: u64,
    mut visit: impl FnMut(Record, i64),
) -> Result<ScanEnd> {
    let mut reader = Reader::new(partition.clone(), offsets, None);
    let mut count = 0;
    while !reader.rest.is_empty() {
        if count >= limit {
            return Ok(ScanEnd::LimitReached);
        }
        for record in reader.next(broker, PAGE).await? {
            let changes = unpack(record);
            count += changes.len().div_ceil(PACKED_CHANGES) as u64;
            for change in changes {
                if let Ok(record) = serde_json::from_slice(&change.value) {
                    visit(record, change.timestamp);
                }
            }
        }
    }
    Ok(ScanEnd::Complete)
}
