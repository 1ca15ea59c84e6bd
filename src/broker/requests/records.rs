//! Requests for offset bounds, record timestamps, committed offsets and record deletion.

use std::collections::HashMap;

use rivven_broker_client::Refused;
use rivven_fsm::retention::{Aged, Dated, Millis};
use rivven_protocol::{Request as Wire, Response};

use super::request::Request;
use crate::broker::error::Error;
use crate::broker::wire::connection::{Connection, unexpected};

/// The number of records read before a cutoff to verify that they are older. One may be too few,
/// because the broker hides transaction markers.
const PROOF: u32 = 4;

pub(in crate::broker) struct IsEmpty<'a> {
    pub(in crate::broker) topic: &'a str,
    pub(in crate::broker) partitions: u32,
}

impl Request for IsEmpty<'_> {
    type Answer = bool;
    const OPERATION: &'static str = "offset_bounds";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<bool, Error> {
        let bounds =
            (0..self.partitions).map(|partition| bounds(connection, self.topic, partition));
        let bounds = futures::future::try_join_all(bounds).await?;
        Ok(bounds.iter().all(|(first, next)| first == next))
    }
}

/// Finds the records of a partition that are older than `before`.
pub(in crate::broker) struct FindOldRecords<'a> {
    pub(in crate::broker) topic: &'a str,
    pub(in crate::broker) partition: u32,
    pub(in crate::broker) before: Millis,
}

impl Request for FindOldRecords<'_> {
    type Answer = Aged;
    const OPERATION: &'static str = "find_old_records";
    const REPEATABLE: bool = true;

    /// Checks the oldest record first, because a lookup by timestamp reads whole files and blocks
    /// publishing to the partition (read in the source of 0.0.22).
    async fn send(&self, connection: &Connection) -> Result<Aged, Error> {
        let Self {
            topic,
            partition,
            before,
        } = *self;
        let (first, next) = bounds(connection, topic, partition).await?;
        let mut aged = Aged {
            first,
            next,
            ..Aged::default()
        };
        if first == next {
            return Ok(aged);
        }
        aged.oldest = self.dates(connection, first, 1).await?.pop();
        if aged.oldest.is_some_and(|oldest| oldest.at >= before) {
            return Ok(aged);
        }
        let request = Wire::GetOffsetForTimestamp {
            topic: topic.to_owned(),
            partition,
            timestamp_ms: before,
        };
        aged.cut = match connection.exchange(request).await? {
            Response::OffsetForTimestamp { offset } => offset,
            other => return Err(unexpected("offset_for_timestamp", &other)),
        };
        let cut = aged.cut.unwrap_or(next);
        let mut from = cut.saturating_sub(PROOF.into()).max(first);
        // An answer may have only one large record, and the unread ones would keep their segment on the disk.
        while from < cut {
            let page = self.dates(connection, from, PROOF).await?;
            from = page
                .last()
                .map_or(cut, |last| last.offset.max(from).saturating_add(1));
            aged.last.extend(page);
        }
        aged.last.retain(|record| record.offset < cut);
        Ok(aged)
    }
}

impl FindOldRecords<'_> {
    /// Returns the offsets and timestamps of records from `offset` on, and discards the payloads.
    async fn dates(
        &self,
        connection: &Connection,
        offset: u64,
        count: u32,
    ) -> Result<Vec<Dated>, Error> {
        let request = Wire::Consume {
            topic: self.topic.to_owned(),
            partition: self.partition,
            offset,
            max_messages: count,
            isolation_level: None,
            max_wait_ms: None,
        };
        match connection.exchange(request).await? {
            Response::Messages { messages } => Ok(messages
                .iter()
                .map(|record| Dated {
                    offset: record.offset,
                    at: record.timestamp,
                })
                .collect()),
            other => Err(unexpected("consume", &other)),
        }
    }
}

/// Deletes the records of a topic before an offset in each partition.
pub(in crate::broker) struct DeleteRecords<'a> {
    pub(in crate::broker) topic: &'a str,
    pub(in crate::broker) offsets: &'a [(u32, u64)],
}

impl Request for DeleteRecords<'_> {
    type Answer = ();
    const OPERATION: &'static str = "delete_records";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<(), Error> {
        let request = Wire::DeleteRecords {
            topic: self.topic.to_owned(),
            partition_offsets: self.offsets.to_vec(),
        };
        match connection.exchange(request).await? {
            // Each partition has its own result.
            Response::RecordsDeleted { results, .. } => {
                match results.into_iter().find_map(|result| result.error) {
                    Some(words) => Err(Error::refused(words)),
                    None => Ok(()),
                }
            }
            other => Err(unexpected("delete_records", &other)),
        }
    }
}

/// Deletes all records that a topic has now.
pub(in crate::broker) struct EmptyTopic<'a>(pub(in crate::broker) &'a str);

impl Request for EmptyTopic<'_> {
    type Answer = ();
    const OPERATION: &'static str = DeleteRecords::OPERATION;
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<(), Error> {
        let topic = self.0;
        let request = Wire::GetMetadata {
            topic: topic.to_owned(),
        };
        let partitions = match connection.exchange(request).await? {
            Response::Metadata { partitions, .. } => partitions,
            other => return Err(unexpected(Self::OPERATION, &other)),
        };
        let bounds = (0..partitions).map(|partition| bounds(connection, topic, partition));
        let bounds = futures::future::try_join_all(bounds).await?;
        if bounds.iter().all(|(first, next)| first == next) {
            return Ok(());
        }
        let offsets: Vec<_> = (0..).zip(bounds.iter().map(|(_, next)| *next)).collect();
        DeleteRecords {
            topic,
            offsets: &offsets,
        }
        .send(connection)
        .await
    }
}

/// Returns the log start offset and the log end offset.
pub(in crate::broker) async fn bounds(
    connection: &Connection,
    topic: &str,
    partition: u32,
) -> Result<(u64, u64), Error> {
    match connection
        .exchange(Wire::GetOffsetBounds {
            topic: topic.to_owned(),
            partition,
        })
        .await?
    {
        Response::OffsetBounds { earliest, latest } => Ok((earliest, latest)),
        other => Err(unexpected("offset_bounds", &other)),
    }
}

/// Returns a group's committed offsets by topic and partition.
pub(in crate::broker) async fn group_offsets(
    connection: &Connection,
    group: &str,
) -> Result<HashMap<String, HashMap<u32, u64>>, Error> {
    let request = Wire::DescribeGroup {
        consumer_group: group.to_owned(),
    };
    match connection.exchange(request).await {
        Ok(Response::GroupDescription { offsets, .. }) => Ok(offsets),
        Ok(other) => Err(unexpected("describe_group", &other)),
        Err(Error::Refused { words, .. }) if Refused::is_unknown_group(&words) => {
            Ok(HashMap::new())
        }
        Err(error) => Err(error),
    }
}
