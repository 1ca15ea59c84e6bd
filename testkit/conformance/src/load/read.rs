//! Reads whole partitions from their leaders.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use rivven_protocol::{MessageData, Response};
use rivven_test_support::wire::{self as request, consume};

use super::route::Routes;
use crate::wire::Wire;

/// A record as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's partition.
    pub partition: u32,
    /// The offset stored in the record.
    pub offset: u64,
    /// The value as text.
    pub value: String,
}

/// What could be read of a topic.
#[derive(Debug, Default)]
pub struct Read {
    /// The records, in log order within each partition.
    pub records: Vec<Record>,
    /// The partitions that no broker serves, and why.
    pub unreadable: BTreeMap<u32, String>,
}

/// Reads the whole topic. Fails if no partition is readable, because that proves nothing about loss.
pub async fn read_all(routes: &Routes, partitions: u32) -> Result<Read> {
    let mut read = Read::default();
    for partition in 0..partitions {
        let records = async {
            let mut wire = routes.leader(partition).await?;
            read_partition(&mut wire, &routes.topic, partition).await
        };
        match records.await {
            Ok(records) => read.records.extend(records),
            Err(reason) => drop(read.unreadable.insert(partition, format!("{reason:#}"))),
        }
    }
    let some = read.unreadable.len() < partitions as usize;
    ensure!(some, "no partition can be read: {:?}", read.unreadable);
    Ok(read)
}

/// Reads all records of one partition.
pub async fn read_partition(wire: &mut Wire, topic: &str, partition: u32) -> Result<Vec<Record>> {
    let (earliest, latest) = bounds(wire, topic, partition).await?;
    let (mut next, mut records) = (earliest, Vec::new());
    while next < latest {
        let page = page(wire, topic, partition, next).await?;
        // After a crash, the released broker has records with offset 0 in the middle of its log. So
        // the next page begins after this page's highest offset, not after its last.
        let Some(last) = page.iter().map(|message| message.offset).max() else {
            break;
        };
        next = (last + 1).max(next + 1);
        records.extend(page.into_iter().map(|message| Record {
            partition,
            offset: message.offset,
            value: String::from_utf8_lossy(&message.value).into_owned(),
        }));
    }
    Ok(records)
}

/// The first offset of a partition, and the one that the next record gets.
pub(super) async fn bounds(wire: &mut Wire, topic: &str, partition: u32) -> Result<(u64, u64)> {
    let bounds = wire.ask(&request::bounds(topic, partition)).await?;
    let Response::OffsetBounds { earliest, latest } = bounds else {
        bail!("GetOffsetBounds: {bounds:?}")
    };
    Ok((earliest, latest))
}

pub(super) async fn page(
    wire: &mut Wire,
    topic: &str,
    partition: u32,
    offset: u64,
) -> Result<Vec<MessageData>> {
    match wire.ask(&consume(topic, partition, offset)).await? {
        Response::Messages { messages } => Ok(messages),
        other => bail!("consume: {other:?}"),
    }
}
