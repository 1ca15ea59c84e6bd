//! Repeats the deletions that the broker has forgotten, after a check that they concern the same records.

use std::net::SocketAddrV4;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use rivven_broker_client::Partition;
use rivven_protocol::Request;

use super::requests::{Deletions, bounds, topics};
use super::store::Start;
use crate::upstream::{self, Upstream};
use crate::version::Version;
use crate::workarounds::clock::Millis;
use crate::workarounds::records;

const INTERVAL: Duration = Duration::from_secs(5);
/// How many partitions are checked in one interval, unless the broker has forgotten a deletion.
const SAMPLE: usize = 64;

impl Deletions {
    /// Makes the partition begin at its saved start, or discards that. Returns whether either was needed.
    pub(crate) async fn repeat(
        &self,
        partition: &Partition,
        broker: &mut Upstream,
    ) -> Result<bool> {
        let Some(start) = self.store.start(partition) else {
            return Ok(false);
        };
        let bounds = bounds(partition, broker).await?;
        let Some(bounds) = bounds.filter(|it| it.start < start.offset) else {
            return Ok(false);
        };
        if !self.is_valid(start, partition, bounds, broker).await? {
            tracing::warn!(
                "discarding the deletion of {partition} up to offset {}, because the partition has lost its end or has other records now",
                start.offset
            );
            self.store.update(&partition.topic, |deleted| {
                deleted
                    .starts
                    .retain(|index, it| (*index, *it) != (partition.index, start));
            });
            self.store.save().await;
            return Ok(true);
        }
        let request = Request::DeleteRecords {
            topic: partition.topic.clone(),
            partition_offsets: vec![(partition.index, start.offset)],
        };
        // It fails only if the topic is gone meanwhile, and its records with it.
        broker.insist(&request).await?;
        Ok(true)
    }

    /// A partition that has lost its end gives these offsets to new records, which nobody has deleted.
    async fn is_valid(
        &self,
        start: Start,
        partition: &Partition,
        bounds: Range<u64>,
        broker: &mut Upstream,
    ) -> Result<bool> {
        if bounds.end < start.offset {
            return Ok(false);
        }
        // Compaction may have removed the last deleted record.
        for offset in [start.offset - 1, bounds.start] {
            if let Some(time) = self.time(partition, offset..start.offset, broker).await? {
                return Ok(time <= start.at);
            }
        }
        Ok(true)
    }

    /// Returns the time of the record that a read at the first of these offsets finds among them.
    async fn time(
        &self,
        of: &Partition,
        offsets: Range<u64>,
        broker: &mut Upstream,
    ) -> Result<Option<Millis>> {
        let request = Request::Consume {
            topic: of.topic.clone(),
            partition: of.index,
            offset: offsets.start,
            max_messages: 1,
            isolation_level: None,
            max_wait_ms: None,
        };
        loop {
            match broker.start(&request, 0).await? {
                upstream::Start::Records(first) if offsets.contains(&first) => {
                    let _reserved = self.pages.reserve(broker.frames.remaining()).await?;
                    return Ok(Some(records::newest(&broker.frames.take().await?)?.time));
                }
                upstream::Start::Whole(answer) if broker.outwait_limit(&answer).await? => {}
                _ => {
                    broker.frames.skip().await?;
                    return Ok(None);
                }
            }
        }
    }

    /// Repeats deletions that no client asks about, which frees their segments and corrects the broker's
    /// dashboard. It keeps no connection open, because a stopping broker would wait for that. Never returns.
    pub(crate) async fn maintain(&self, broker: SocketAddrV4, version: &Version) {
        let mut next = 0;
        loop {
            // A broker that is down is asked again in the next interval.
            let _ = self.check_some(&mut next, broker, version).await;
            self.store.save().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Checks the partitions in turn. One forgotten deletion suggests a restart, so all are checked then.
    async fn check_some(
        &self,
        next: &mut usize,
        broker: SocketAddrV4,
        version: &Version,
    ) -> Result<()> {
        let mut partitions = self.store.partitions();
        if partitions.is_empty() || !version.needs_workarounds().await? {
            return Ok(());
        }
        let (mut broker, mut has_forgotten) = (Upstream::in_background(broker).await?, false);
        // The starts of deleted topics stay for good, and would fill the sample.
        let existing = topics(&mut broker).await?;
        partitions.retain(|it| existing.contains(&it.topic));
        for checked in 0..partitions.len() {
            if checked == SAMPLE && !has_forgotten {
                break;
            }
            *next = (*next + 1) % partitions.len();
            has_forgotten |= self.repeat(&partitions[*next], &mut broker).await?;
        }
        Ok(())
    }
}
