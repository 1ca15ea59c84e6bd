//! Gigabytes of large and small records. Each value is a slice of one block of random bytes, so it is
//! incompressible and can be verified later from its batch number alone.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail};
use bytes::Bytes;
use rivven_protocol::Response;
use rivven_test_support::wire::publish_batch;

use super::read::{bounds, page};
use crate::wire::Wire;

/// The sizes of the values in each batch.
const SIZES: [usize; 5] = [220_000, 100, 29_000, 100, 800];
/// The size of the block of random bytes.
const NOISE: usize = 1 << 20;

/// Writes to the partitions of a topic, and remembers what was acknowledged.
pub struct Bulk {
    topic: String,
    noise: Bytes,
    sent: AtomicU64,
    /// For each partition, the number of each acknowledged batch by its first offset.
    acknowledged: Vec<Mutex<BTreeMap<u64, u64>>>,
}

/// The result of reading back a partition's acknowledged, unexpired records.
#[derive(Debug)]
pub struct Checked {
    /// How many were read back unchanged.
    pub equal: usize,
    /// The offsets of the records that were missing or changed.
    pub lost: Vec<u64>,
}

fn hash(of: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

impl Bulk {
    /// The bytes of all values in a batch.
    pub const BATCH: u64 = 250_000;

    /// Creates a writer for an existing topic.
    pub fn new(topic: &str, partitions: u32) -> Self {
        let noise = (0..NOISE / 8).flat_map(|word| hash(word).to_le_bytes());
        Self {
            topic: topic.to_owned(),
            noise: noise.collect(),
            sent: AtomicU64::new(0),
            acknowledged: (0..partitions).map(|_| Mutex::default()).collect(),
        }
    }

    fn batches(&self, partition: u32) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        let batches = self.acknowledged[partition as usize].lock();
        batches.unwrap_or_else(PoisonError::into_inner)
    }

    fn values(&self, batch: u64) -> impl Iterator<Item = Bytes> {
        SIZES.into_iter().enumerate().map(move |(index, size)| {
            let random = usize::try_from(hash((batch, index))).unwrap_or_default();
            let from = random % (NOISE - size);
            self.noise.slice(from..from + size)
        })
    }

    /// The bytes that a partition has acknowledged.
    pub fn written(&self, partition: u32) -> u64 {
        self.batches(partition).len() as u64 * Self::BATCH
    }

    /// The bytes of the acknowledged batches that have not expired.
    pub async fn retained(&self, wire: &mut Wire, partition: u32) -> Result<u64> {
        let (earliest, _) = bounds(wire, &self.topic, partition).await?;
        Ok(self.batches(partition).range(earliest..).count() as u64 * Self::BATCH)
    }

    /// Publishes one batch.
    pub async fn publish(&self, wire: &mut Wire, partition: u32) -> Result<()> {
        let batch = self.sent.fetch_add(1, Ordering::Relaxed);
        let request = publish_batch(&self.topic, partition, self.values(batch));
        let answer = wire.ask(&request).await?;
        let Response::PublishedBatch { base_offset, .. } = answer else {
            bail!("PublishBatch: {answer:?}")
        };
        self.batches(partition).insert(base_offset, batch);
        Ok(())
    }

    /// Reads a partition back.
    pub async fn check(&self, wire: &mut Wire, partition: u32) -> Result<Checked> {
        let (mut next, end) = bounds(wire, &self.topic, partition).await?;
        let mut unseen = BTreeMap::new();
        for (&first, &batch) in &*self.batches(partition) {
            let records = (first..).zip(self.values(batch));
            unseen.extend(records.filter(|(offset, _)| *offset >= next));
        }
        let mut equal = 0;
        while next < end {
            let records = page(wire, &self.topic, partition, next).await?;
            let Some(last) = records.last() else { break };
            next = last.offset.max(next) + 1;
            for record in records {
                if unseen.get(&record.offset) == Some(&record.value) {
                    unseen.remove(&record.offset);
                    equal += 1;
                }
            }
        }
        // Records may have expired while they were read.
        let (earliest, _) = bounds(wire, &self.topic, partition).await?;
        let lost = unseen.split_off(&earliest).into_keys().collect();
        Ok(Checked { equal, lost })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_have_the_same_size_and_different_values() {
        let bulk = Bulk::new("orders", 1);
        let sizes = bulk.values(0).map(|value| value.len() as u64);
        assert_eq!(sizes.sum::<u64>(), Bulk::BATCH);
        assert!(bulk.values(0).eq(bulk.values(0)));
        assert!(bulk.values(0).zip(bulk.values(1)).all(|(a, b)| a != b));
    }
}
