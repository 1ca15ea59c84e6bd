//! The interface that each type of sink implements.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use rivven_protocol::MessageData;

use super::delivery::Delivery;
use super::entry::Entry;
use crate::broker::Partition;
use crate::context::Context;
use crate::status::StaleTable;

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
    /// The partitions of the topic that had lost their first records when the sink found them. Only a destination
    /// with a [`RowLookup`] gets these.
    pub(crate) expired: BTreeSet<u32>,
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

/// A destination that stores its own offsets, and shows written batches to readers in a separate step. The
/// lake's tables are one.
#[async_trait]
pub(crate) trait Committer: Send + Sync {
    /// Starts its background work, unless that runs already. The work ends when `context` stops.
    fn start(&self, context: &Context);

    /// The offset at which to continue. It is before `committed` if the destination lacks records.
    async fn resume(&self, partition: &Partition, committed: u64) -> Result<u64>;

    /// Shows a written batch to readers. It is called in the order of reading, and again after an error.
    async fn commit(&self, context: &Context, batch: &Batch) -> Result<()>;
}

/// A destination that keeps the current rows of tables but no offsets, such as a search index. The sink looks
/// up samples in it to notice that it was emptied.
#[async_trait]
pub(crate) trait RowLookup: Send + Sync {
    /// Counts the changes of which the destination has neither the result nor a later one. It writes nothing.
    async fn count_missing(&self, topic: &str, changes: &[MessageData]) -> Result<usize>;

    /// Does the work that no batch triggers, and returns the tables that it finds stale. It is called every few
    /// seconds beside the delivery, and can be cancelled.
    async fn monitor(&self, context: &Context, entry: &Entry) -> Vec<StaleTable>;
}

/// Where a sink writes. The runner does the reading, the retries, the dead letters and the commits.
#[async_trait]
pub(crate) trait Destination: Send + Sync {
    fn batching(&self) -> Batching;

    /// Returns once the destination has durably stored all records, except those that it has rejected in the
    /// batch's `delivery`. Every error is retriable: the runner calls this again with the same batch.
    async fn write(&self, batch: Arc<Batch>) -> Result<()>;

    /// Set if the destination stores its own offsets. Such a sink always reads its topics from the beginning.
    fn committer(&self) -> Option<&dyn Committer> {
        None
    }

    fn row_lookup(&self) -> Option<&dyn RowLookup> {
        None
    }

    /// Whether the destination applies a truncate as it arrives, so that no earlier record of another partition
    /// may follow it. This needs batches that are written one at a time.
    fn needs_truncates_in_order(&self) -> bool {
        false
    }

    /// Tests whether the destination works while `suspect` keeps failing, with a harmless request of the same
    /// kind. `previous` is the record before the batch. No later record may be sent, because of the order.
    async fn probe(
        &self,
        _batch: &Batch,
        _suspect: &MessageData,
        _previous: Option<&MessageData>,
    ) -> Result<bool> {
        Ok(false)
    }

    /// Whether the prefix or index has data. It is true too if the login may not find that out.
    async fn may_be_in_use(&self) -> Result<bool> {
        Ok(false)
    }

    /// Warnings about settings that are valid but probably do not do what the user expects.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}
