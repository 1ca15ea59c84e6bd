//! Buffers the records of a source, up to a fixed size, and publishes them.

use std::collections::HashMap;

use anyhow::{Result, ensure};
use chrono::{DateTime, Utc};
use futures::future::try_join_all;
use rivven_protocol::BatchRecord;
use serde::Deserialize;

use crate::broker::{Broker, Partition, check_topic_name};
use crate::connector::Context;

/// With a full buffer before it, such a record still fits the broker's 10 MiB for a request.
pub(crate) const MAX_RECORD_BYTES: usize = 8 << 20;
const BUFFER_BYTES: usize = 1 << 20;
const BUFFER_RECORDS: usize = 500;
/// The broker syncs the records of a request one by one, but those of several requests together.
const CONNECTIONS: usize = 6;

pub(crate) struct Target {
    pub(crate) topic: String,
    pub(crate) config: TopicConfig,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicConfig {
    partitions: Option<u32>,
    replication_factor: Option<u32>,
    auto_create: Option<bool>,
}

#[derive(Clone, Copy)]
pub(crate) enum Route {
    /// The partition with this number, modulo their count.
    Hash(u64),
    EveryPartition,
}

pub(crate) struct Publisher {
    context: Context,
    config: TopicConfig,
    brokers: [Broker; CONNECTIONS],
    partitions: HashMap<String, u32>,
    buffer: HashMap<Partition, Vec<BatchRecord>>,
    records: usize,
    bytes: usize,
    /// When the database logged the last change in the buffer.
    logged_at: Option<DateTime<Utc>>,
}

impl Publisher {
    pub(crate) async fn open(context: &Context, target: &Target) -> Result<Self> {
        let mut publisher = Self {
            context: context.clone(),
            config: target.config,
            brokers: std::array::from_fn(|_| Broker::new(context)),
            partitions: HashMap::new(),
            buffer: HashMap::new(),
            records: 0,
            bytes: 0,
            logged_at: None,
        };
        publisher.partitions(&target.topic).await?;
        Ok(publisher)
    }

    /// Makes the next [`Self::flush`] report the time since `logged_at` as the lag.
    pub(crate) fn measure_lag_from(&mut self, logged_at: DateTime<Utc>) {
        self.logged_at = Some(logged_at);
    }

    /// The broker is only known to have the record after the next [`Self::flush`].
    pub(crate) async fn push(
        &mut self,
        topic: &str,
        route: Route,
        record: BatchRecord,
    ) -> Result<()> {
        let count = self.partitions(topic).await?;
        let indexes = match route {
            Route::Hash(hash) => {
                let index = u32::try_from(hash % u64::from(count))?;
                index..index + 1
            }
            Route::EveryPartition => 0..count,
        };
        for index in indexes {
            let partition = Partition {
                topic: topic.to_owned(),
                index,
            };
            self.buffer
                .entry(partition)
                .or_default()
                .push(record.clone());
            self.records += 1;
            self.bytes += record.value.len() + record.key.as_ref().map_or(0, bytes::Bytes::len);
        }
        if self.records >= BUFFER_RECORDS || self.bytes >= BUFFER_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    /// Keeps the buffer after an error, so that success always covers every record pushed so far.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        let batches: Vec<_> = self.buffer.iter().collect();
        for batches in batches.chunks(CONNECTIONS) {
            let mut requests = Vec::new();
            for (broker, &(partition, records)) in self.brokers.iter_mut().zip(batches) {
                requests.push(broker.publish(partition, records.clone()));
            }
            try_join_all(requests).await?;
        }
        if let Some(logged_at) = self.logged_at.take() {
            // Negative if the database's clock is ahead.
            let seconds = Utc::now().signed_duration_since(logged_at).num_seconds();
            self.context.status.lock().lag_seconds = Some(u64::try_from(seconds).unwrap_or(0));
        }
        self.context.status.add_records(self.records);
        self.buffer.clear();
        (self.records, self.bytes) = (0, 0);
        Ok(())
    }

    async fn partitions(&mut self, topic: &str) -> Result<u32> {
        if let Some(count) = self.partitions.get(topic) {
            return Ok(*count);
        }
        check_topic_name(topic)?;
        let count = match self.brokers[0].partitions(topic).await? {
            Some(count) => count,
            None => self.create_topic(topic).await?,
        };
        self.partitions.insert(topic.to_owned(), count);
        Ok(count)
    }

    async fn create_topic(&mut self, topic: &str) -> Result<u32> {
        let defaults = &self.context.config.settings.topic;
        ensure!(
            self.config.auto_create.unwrap_or(defaults.auto_create),
            "the topic {topic} does not exist: create it, or set auto_create"
        );
        if self
            .config
            .replication_factor
            .unwrap_or(defaults.default_replication_factor)
            > 1
        {
            tracing::warn!(
                "{topic} gets the broker's default replication factor, because clients cannot set one"
            );
        }
        let partitions = self
            .config
            .partitions
            .unwrap_or(defaults.default_partitions);
        self.brokers[0].ensure_topic(topic, partitions).await
    }
}
