//! Commits the offsets at which a consumer group starts.

use std::collections::HashMap;

use futures::future::try_join_all;
use rivven_broker_client::COMMITS_PER_FLUSH;
use rivven_fsm::connect::Committed;
use rivven_fsm::retention::Millis;
use rivven_protocol::{Request as Wire, Response};

use crate::broker::cache::brokers::{Brokers, slow_call};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::requests::descriptions::MAX_PARTITIONS;
use crate::broker::requests::records::{bounds, group_offsets};
use crate::broker::requests::request::Request;
use crate::broker::wire::connection::{Connection, unexpected};

#[derive(Clone, Copy)]
pub(crate) enum Start {
    Earliest,
    Latest,
    /// The first record at or after this time, or else the end.
    At(Millis),
}

/// Commits an offset in each partition of `topics` where the group has none, and returns their
/// number. `start` gets a topic, and the offsets that the group had before.
pub(crate) async fn commit_start_offsets(
    brokers: &Brokers,
    (address, container_id): &(BrokerAddress, String),
    group: &str,
    topics: &[String],
    start: impl Fn(&str, Committed) -> Start,
) -> Result<usize, Error> {
    let mut committed = brokers.call(address, container_id, &Offsets(group)).await?;
    let has_offsets = !committed.is_empty();
    let (mut count, mut last) = (0, None);
    for topic in topics {
        let existing = committed.remove(topic).unwrap_or_default();
        let before = match (existing.is_empty(), has_offsets) {
            (false, _) => Committed::InThisTopic,
            (true, true) => Committed::InOtherTopics,
            (true, false) => Committed::Nowhere,
        };
        let partitions = match brokers
            .call(address, container_id, &Partitions(topic))
            .await
        {
            // The topic was deleted since it was listed.
            Err(error) if error.is_not_found() => continue,
            partitions => partitions?,
        };
        for partition in (0..partitions).filter(|partition| !existing.contains_key(partition)) {
            let commit = Commit {
                group,
                topic,
                partition,
                start: start(topic, before),
            };
            slow_call(brokers, address, container_id, &commit).await?;
            (count, last) = (count + 1, Some(commit));
        }
    }
    if let Some(last) = last {
        slow_call(brokers, address, container_id, &Flush(last)).await?;
    }
    Ok(count)
}

pub(super) struct Offsets<'a>(pub(super) &'a str);

impl Request for Offsets<'_> {
    type Answer = HashMap<String, HashMap<u32, u64>>;
    const OPERATION: &'static str = "describe_group";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        group_offsets(connection, self.0).await
    }
}

pub(super) struct Partitions<'a>(pub(super) &'a str);

impl Request for Partitions<'_> {
    type Answer = u32;
    const OPERATION: &'static str = "describe_topic";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<u32, Error> {
        let topic = self.0.to_owned();
        match connection.exchange(Wire::GetMetadata { topic }).await? {
            Response::Metadata { partitions, .. } if partitions as usize <= MAX_PARTITIONS => {
                Ok(partitions)
            }
            other => Err(unexpected("metadata", &other)),
        }
    }
}

struct Commit<'a> {
    group: &'a str,
    topic: &'a str,
    partition: u32,
    start: Start,
}

impl Request for Commit<'_> {
    type Answer = ();
    const OPERATION: &'static str = "commit_offset";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<(), Error> {
        let (first, end) = bounds(connection, self.topic, self.partition).await?;
        let offset = match self.start {
            Start::Earliest => first,
            Start::Latest => end,
            Start::At(timestamp_ms) => {
                let request = Wire::GetOffsetForTimestamp {
                    topic: self.topic.to_owned(),
                    partition: self.partition,
                    timestamp_ms,
                };
                match connection.exchange(request).await? {
                    // The broker also finds deleted records.
                    Response::OffsetForTimestamp { offset } => offset.unwrap_or(end).max(first),
                    other => return Err(unexpected("offset_for_timestamp", &other)),
                }
            }
        };
        // The protocol has no conditional commit. This narrows the race with a consumer's first
        // commit to one round trip.
        if self.read(connection).await?.is_none() {
            self.write(connection, offset).await?;
        }
        Ok(())
    }
}

impl Commit<'_> {
    async fn read(&self, connection: &Connection) -> Result<Option<u64>, Error> {
        let request = Wire::GetOffset {
            consumer_group: self.group.to_owned(),
            topic: self.topic.to_owned(),
            partition: self.partition,
        };
        match connection.exchange(request).await? {
            Response::Offset { offset } => Ok(offset),
            other => Err(unexpected("get_offset", &other)),
        }
    }

    async fn write(&self, connection: &Connection, offset: u64) -> Result<(), Error> {
        let request = Wire::CommitOffset {
            consumer_group: self.group.to_owned(),
            topic: self.topic.to_owned(),
            partition: self.partition,
            offset,
        };
        match connection.exchange(request).await? {
            Response::OffsetCommitted => Ok(()),
            other => Err(unexpected("commit_offset", &other)),
        }
    }
}

/// Repeats a commit until the broker has written all offsets to disk. Otherwise a killed broker
/// would forget them, and a sink that starts at the end would skip records.
struct Flush<'a>(Commit<'a>);

impl Request for Flush<'_> {
    type Answer = ();
    const OPERATION: &'static str = "commit_offset";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<(), Error> {
        let lost = || Error::Protocol("a committed offset is missing".to_owned());
        let offset = self.0.read(connection).await?.ok_or_else(lost)?;
        try_join_all((0..COMMITS_PER_FLUSH).map(|_| self.0.write(connection, offset))).await?;
        Ok(())
    }
}
