//! Remembers the last record that a sink delivered from each partition. After a reconnect, that record
//! shows whether the broker still has the same data or was rolled back, for example by a restore.

use std::collections::HashMap;

use anyhow::{Result, anyhow};
use rivven_broker_client::Refused;
use tokio::sync::Mutex;

use super::destination::Batch;
use crate::broker::{Broker, Partition};
use crate::status::Status;

/// What the broker has now at the offset of the last delivered record.
enum Found {
    Same,
    /// Retention has deleted the record. Nothing can be checked, so the data is assumed to be the same.
    Expired,
    /// The offset has another record, or the partition ends before it.
    RolledBack,
    /// The offset is within the partition, but no record can be read there. Compaction leaves such gaps,
    /// and so does rebuilding the broker's volume from a backup.
    Gap,
}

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
        // With `pack_changes`, several changes share one offset, and a batch can end among them. Such a
        // record is not completely delivered, and `batch.next` still points at it.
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
        let record = match broker.consume(partition, last.offset, 1).await {
            // The delivered record was readable, so this is another one. It counts as a gap, because the
            // reader reports an oversized record itself.
            Err(error) if Refused::is_too_large(&error) => None,
            page => page?.pop().filter(|record| record.offset == last.offset),
        };
        let found = match record {
            Some(record) if record.timestamp == last.timestamp => Found::Same,
            _ if last.offset < bounds.start => Found::Expired,
            None if last.offset < bounds.end => Found::Gap,
            _ => Found::RolledBack,
        };
        if matches!(found, Found::Same | Found::Expired) {
            // A killed broker forgets the last commits.
            if committed <= last.offset {
                broker.commit(group, partition, last.offset + 1).await?;
            }
            return Ok(committed.max(last.offset + 1));
        }

        // A restore usually rolls back the committed offset too. In case it did not, find the new
        // records by time: they were written after the last delivered one.
        let first_newer_offset = match broker.offset_at(partition, last.timestamp + 1).await {
            // If the broker refuses the search, any record may be new. Repeating all is safer than skipping one.
            Err(error) if error.is::<Refused>() => bounds.start,
            result => result?.unwrap_or(bounds.end),
        };
        // The search also finds deleted records.
        let first_newer_offset = first_newer_offset.clamp(bounds.start, bounds.end);
        let next = committed.min(first_newer_offset);
        broker.commit(group, partition, next).await?;
        self.0.lock().await.remove(partition);
        let offset = last.offset;
        if matches!(found, Found::RolledBack) {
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
