//! The interface that each type of sink implements.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use rivven_protocol::MessageData;

use super::delivery::Delivery;
use crate::broker::Partition;
use crate::connector::Context;

/// Consecutive records of one partition.
pub(crate) struct Batch {
    pub(crate) partition: Partition,
    pub(crate) records: Vec<MessageData>,
    /// The offsets in this batch whose records are too large for the broker to send.
    pub(crate) too_large: Vec<u64>,
    pub(crate) bytes: u64,
    /// The offset at which reading began.
    pub(crate) start: u64,
    /// The offset to commit once the batch is delivered.
    pub(crate) next: u64,
    pub(crate) delivery: Delivery,
}

impl Batch {
    /// The records for the next request, until none is left.
    pub(crate) fn next_request(&self) -> Option<Vec<&MessageData>> {
        self.delivery.next_request(&self.records)
    }

    pub(crate) fn rejections(&self) -> Vec<Rejection> {
        let rejection = |record: &MessageData| {
            Some(Rejection {
                reason: self.delivery.reason(record)?,
                record: record.clone(),
            })
        };
        self.records.iter().filter_map(rejection).collect()
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Batching {
    pub(crate) records: u64,
    /// A batch ends with the page of records that reaches this size.
    pub(crate) bytes: u64,
    /// How long records wait for a batch to fill.
    pub(crate) wait: Duration,
    /// How many batches are written concurrently. With more than one, their order is not preserved.
    pub(crate) concurrency: usize,
}

impl Batching {
    pub(crate) fn ordered(records: u64, wait: Duration) -> Self {
        Self {
            records,
            bytes: 1 << 20,
            wait,
            concurrency: 1,
        }
    }
}

/// A record that the destination will never accept.
pub(crate) struct Rejection {
    pub(crate) record: MessageData,
    pub(crate) reason: String,
}

/// A destination that keeps track of how far it has each partition.
#[async_trait]
pub(crate) trait Replica: Send + Sync {
    /// Starts its background work, unless that runs already. The work ends when `context` stops.
    fn start(&self, context: &Context);

    /// The offset at which to continue. It is before `committed` if the destination lacks records.
    async fn resume(&self, partition: &Partition, committed: u64) -> Result<u64>;

    /// Shows a written batch to readers. It is called in the order of reading, and again after an error.
    async fn commit(&self, context: &Context, batch: &Batch) -> Result<()>;
}

/// A destination that keeps the rows of tables, but not how far it has each partition.
#[async_trait]
pub(crate) trait Mirror: Send + Sync {
    /// For how many of these changes it has neither the result nor that of a later change. It writes nothing.
    async fn count_missing(&self, topic: &str, changes: &[MessageData]) -> Result<usize>;
}

#[async_trait]
pub(crate) trait Destination: Send + Sync {
    fn batching(&self) -> Batching;

    /// Returns once the destination has stored all records except those that it has rejected in the
    /// batch's `delivery`. After an error, it is called again with the same batch.
    async fn write(&self, batch: Arc<Batch>) -> Result<()>;

    /// Set if the destination is right only with every record of a topic.
    fn replica(&self) -> Option<&dyn Replica> {
        None
    }

    fn mirror(&self) -> Option<&dyn Mirror> {
        None
    }

    /// Whether the destination handles another request, like the one with which `suspect` fails.
    /// `previous` is the record before the batch. No later record may be sent, because of the order.
    async fn probe(
        &self,
        _batch: &Batch,
        _suspect: &MessageData,
        _previous: Option<&MessageData>,
    ) -> Result<bool> {
        Ok(false)
    }

    /// Warnings about settings that are valid but probably do not do what the user expects.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}
