//! Reads and appends the records of a source's checkpoint topic.

use std::ops::Range;

use anyhow::Result;
use bytes::Bytes;
use rivven_contract::trim::trim;
use rivven_protocol::{BatchRecord, MessageData};

use crate::broker::{Broker, Partition, STATE_TOPIC_PREFIX};
use crate::context::Context;
use crate::source::read_backwards;

pub(super) struct Topic {
    broker: Broker,
    partition: Partition,
}

impl Topic {
    /// Creates the topic, unless it exists.
    pub(super) async fn open(broker: Broker, context: &Context, identity: &str) -> Result<Self> {
        let mut topic = Self::named(broker, context, identity).await?;
        topic.broker.ensure_topic(&topic.partition.topic, 1).await?;
        Ok(topic)
    }

    /// Returns `None` if the topic does not exist.
    pub(super) async fn find(
        broker: Broker,
        context: &Context,
        identity: &str,
    ) -> Result<Option<Self>> {
        let mut topic = Self::named(broker, context, identity).await?;
        let partitions = topic.broker.partitions(&topic.partition.topic).await?;
        Ok(partitions.map(|_| topic))
    }

    async fn named(mut broker: Broker, context: &Context, identity: &str) -> Result<Self> {
        let name = |identity: &str| {
            let hash = crc32fast::hash(identity.as_bytes());
            format!("{STATE_TOPIC_PREFIX}{}.{hash:08x}", context.status.name)
        };
        let untrimmed = name(identity);
        let parts: Vec<_> = identity.split('\0').map(trim).collect();
        let mut topic = name(&parts.join("\0"));
        // The checkpoints of a database whose name really has white space can be under the untrimmed name.
        if topic != untrimmed && broker.partitions(&untrimmed).await?.is_some() {
            topic = untrimmed;
        }
        let partition = Partition { topic, index: 0 };
        Ok(Self { broker, partition })
    }

    /// Lends the connection for reading the source's other topics.
    pub(super) fn broker(&mut self) -> &mut Broker {
        &mut self.broker
    }

    pub(super) async fn bounds(&mut self) -> Result<Range<u64>> {
        self.broker.bounds(&self.partition).await
    }

    pub(super) async fn last_record(&mut self, offsets: Range<u64>) -> Result<Option<MessageData>> {
        read_backwards::last_record(&mut self.broker, &self.partition, offsets).await
    }

    pub(super) async fn record_at(&mut self, offset: u64) -> Result<Option<MessageData>> {
        if !self.bounds().await?.contains(&offset) {
            return Ok(None);
        }
        self.last_record(offset..offset + 1).await
    }

    /// Returns the offset of the new record.
    pub(super) async fn append(
        &mut self,
        key: &'static str,
        value: impl Into<Bytes>,
    ) -> Result<u64> {
        let record = BatchRecord {
            key: Some(key.into()),
            value: value.into(),
        };
        self.broker.publish(&self.partition, vec![record]).await
    }
}
