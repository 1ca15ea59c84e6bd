//! The requests that connectors send to the broker.

mod connection;
mod transport;

use std::ops::Range;

use anyhow::{Context as _, Result, bail, ensure};
use rivven_protocol::{BatchRecord, MessageData, Request, Response};

pub(crate) use self::transport::Partition;
use self::transport::{Refused, Transport};
use crate::connector::Context;

/// Topics in which sources keep their checkpoints.
pub(crate) const STATE_TOPIC_PREFIX: &str = "rivven-connect-state.";
const UNEXPECTED: &str = "the broker sent an unexpected response: use a supported broker version";
const READ_COMMITTED: u8 = 1;

pub(crate) fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

pub(crate) fn check_topic_name(name: &str) -> Result<()> {
    ensure!(
        name.len() <= 255
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(is_name_character),
        "the topic name {name:?} is invalid: use up to 255 letters, digits, '.', '_' and '-'"
    );
    ensure!(
        !["wal", "raft", "offsets"].contains(&name),
        "the broker uses the name {name} for its own files: choose another topic"
    );
    Ok(())
}

/// A client that connects on first use.
pub(crate) struct Broker(Transport);

impl Broker {
    pub(crate) fn new(context: &Context) -> Self {
        Self(Transport::new(
            context,
            context.config.settings.retry.max_retries,
        ))
    }

    pub(crate) fn without_retries(context: &Context) -> Self {
        Self(Transport::new(context, 0))
    }

    pub(crate) async fn topics(&mut self) -> Result<Vec<String>> {
        match self.0.request(None, &Request::ListTopics).await? {
            Response::Topics { topics } => Ok(topics),
            _ => bail!(UNEXPECTED),
        }
    }

    /// The number of partitions, if the topic exists.
    pub(crate) async fn partitions(&mut self, topic: &str) -> Result<Option<u32>> {
        let request = Request::GetMetadata {
            topic: topic.to_owned(),
        };
        match self.0.request(None, &request).await {
            Ok(Response::Metadata { partitions, .. }) if partitions > 0 => Ok(Some(partitions)),
            Err(error) if is_refusal(&error, "not found") => Ok(None),
            other => other.and_then(|_| bail!(UNEXPECTED)),
        }
    }

    /// Creates a topic unless it exists, and returns its number of partitions.
    pub(crate) async fn ensure_topic(&mut self, topic: &str, partitions: u32) -> Result<u32> {
        let request = Request::CreateTopic {
            name: topic.to_owned(),
            partitions: Some(partitions),
        };
        if let Err(error) = self.0.request(None, &request).await
            && !is_refusal(&error, "already exists")
        {
            return Err(error.context(format!("cannot create the topic {topic}")));
        }
        self.partitions(topic)
            .await?
            .with_context(|| format!("the new topic {topic} is missing: see the broker's log"))
    }

    pub(crate) async fn bounds(&mut self, partition: &Partition) -> Result<Range<u64>> {
        let request = Request::GetOffsetBounds {
            topic: partition.topic.clone(),
            partition: partition.index,
        };
        match self.0.request(Some(partition), &request).await? {
            Response::OffsetBounds { earliest, latest } => Ok(earliest.min(latest)..latest),
            _ => bail!(UNEXPECTED),
        }
    }

    pub(crate) async fn offset_at(
        &mut self,
        partition: &Partition,
        timestamp_ms: i64,
    ) -> Result<Option<u64>> {
        let request = Request::GetOffsetForTimestamp {
            topic: partition.topic.clone(),
            partition: partition.index,
            timestamp_ms,
        };
        match self.0.request(Some(partition), &request).await? {
            Response::OffsetForTimestamp { offset } => Ok(offset),
            _ => bail!(UNEXPECTED),
        }
    }

    /// The broker returns about 4 KiB for each record that is requested, and at least one record.
    pub(crate) async fn consume(
        &mut self,
        partition: &Partition,
        offset: u64,
        count: usize,
    ) -> Result<Vec<MessageData>> {
        let request = |max_messages| Request::Consume {
            topic: partition.topic.clone(),
            partition: partition.index,
            offset,
            max_messages,
            isolation_level: Some(READ_COMMITTED),
            max_wait_ms: None,
        };
        let mut count = u32::try_from(count)?;
        loop {
            match self.0.request(Some(partition), &request(count)).await {
                Ok(Response::Messages { messages }) => return Ok(messages),
                // A large record took the response past the protocol's 10 MiB.
                Err(error) if count > 1 && is_refusal(&error, "response send failed") => count /= 2,
                other => return other.and_then(|_| bail!(UNEXPECTED)),
            }
        }
    }

    pub(crate) async fn publish(
        &mut self,
        partition: &Partition,
        records: Vec<BatchRecord>,
    ) -> Result<()> {
        let count = records.len();
        let request = Request::PublishBatch {
            topic: partition.topic.clone(),
            partition: Some(partition.index),
            records,
            leader_epoch: None,
        };
        match self.0.request(Some(partition), &request).await? {
            Response::PublishedBatch { record_count, .. } if record_count as usize == count => {
                Ok(())
            }
            _ => bail!(UNEXPECTED),
        }
    }

    pub(crate) async fn committed(
        &mut self,
        group: &str,
        partition: &Partition,
    ) -> Result<Option<u64>> {
        let request = Request::GetOffset {
            consumer_group: group.to_owned(),
            topic: partition.topic.clone(),
            partition: partition.index,
        };
        match self.0.request(Some(partition), &request).await? {
            Response::Offset { offset } => Ok(offset),
            _ => bail!(UNEXPECTED),
        }
    }

    pub(crate) async fn commit(
        &mut self,
        group: &str,
        partition: &Partition,
        offset: u64,
    ) -> Result<()> {
        let request = Request::CommitOffset {
            consumer_group: group.to_owned(),
            topic: partition.topic.clone(),
            partition: partition.index,
            offset,
        };
        match self.0.request(Some(partition), &request).await? {
            Response::OffsetCommitted => Ok(()),
            _ => bail!(UNEXPECTED),
        }
    }
}

fn is_refusal(error: &anyhow::Error, reason: &str) -> bool {
    error
        .downcast_ref()
        .is_some_and(|Refused(message)| message.contains(reason))
}
