//! Remembers the last record that a sink delivered from each partition. After a reconnect, that record
//! shows whether the broker still has the same data or was rolled back, for example by a restore.

use std::collections::HashMap;

use anyhow::{Result, anyhow};
use rivven_broker_client::Refused;
use tokio::sync::Mutex;

use super::destination::Batch;
use crate::broker::{Broker, Partition};
use crate::status::Status;

/// Identifies a record: if a broker assigns its offset again, the time differs.
#[derive(Clone, Copy)]
struct RecordId {
    offset: u64,
    timestamp: i64,
}

#[derive(Default)]
pub(crate) struct LastDelivered(Mutex<HashMap<Partition, RecordId>>);

impl LastDelivered {
    pub(crate) async fn add(&self, batch: &Batch) {
        // A pack (one record with many changes) is delivered only when its last change is, which moves `next`
        // past it.
        if let Some(last) = batch.records.iter().rfind(|it| it.offset < batch.next) {
            let offset = last.offset;
            let timestamp = last.timestamp;
            let mut all = self.0.lock().await;
            all.insert(batch.partition.clone(), RecordId { offset, timestamp });
        }
    }

    /// Commits and returns the offset at which the group continues.
    pub(crate) async fn resume(
        &self,
        broker: &mut Broker,
        status: &Status,
        group: &str,
        partition: &Partition,
        committed: u64,
    ) -> Result<u64> {
        let Some(last) = self.0.lock().await.get(partition).copied() else {
            return Ok(committed);
        };
        let bounds = broker.bounds(partition).await?;
        let found = match broker.consume(partition, last.offset, 1).await {
            // A different record is at this offset now, and the reader will report its size.
            Err(error) if Refused::is_too_large(&error) => None,
            page => page?.pop().filter(|record| record.offset == last.offset),
        };
        let time = found.map(|record| record.timestamp);
        if time == Some(last.timestamp) || last.offset < bounds.start {
            // A killed broker forgets the last commits.
            if committed <= last.offset {
                broker.commit(group, partition, last.offset + 1).await?;
            }
            return Ok(committed.max(last.offset + 1));
        }

        // A restore usually rolls back the committed offset too. In case it did not, find the new
        // records by time: they were written after the last delivered one.
        let newer = match broker.offset_at(partition, last.timestamp + 1).await {
            Err(error) if error.is::<Refused>() => Some(bounds.start),
            newer => newer?,
        };
        let next = committed.min(newer.unwrap_or(bounds.end).clamp(bounds.start, bounds.end));
        broker.commit(group, partition, next).await?;
        self.0.lock().await.remove(partition);
        let offset = last.offset;
        if time.is_some() || bounds.end <= offset {
            status.error(&anyhow!(
                "{partition} went back to an earlier state, as after a restore, so the sink continues at offset {next}: check the destination for records up to offset {offset} that the topic has lost"
            ));
        } else {
            tracing::warn!(
                "sink {} continues at offset {next} of {partition}, because the record that it delivered from offset {offset} is gone: that is normal after a rebuild and compaction",
                status.name
            );
        }
        Ok(next)
    }
}
