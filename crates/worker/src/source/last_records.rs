//! Tells whether the broker still has the records that a source has published.
//!
//! A restore or a rebuild leaves the beginning of each partition, so it is enough to look for the
//! last record. Offsets alone prove nothing: a rebuild skips some, and a restore reuses them.
//!
//! Requests on several connections interleave, and the broker tells only where each begins. It may
//! also be replaced between any two connections. But one connection reaches one process of the broker,
//! which appends its records in order. So a check looks for the last record of every connection, and
//! only then lets the newest one stand for all.
//!
//! Both bring data back from a backup: a *restore* can go back to earlier offsets, and a *rebuild* of the
//! broker's volume continues after a gap.
//!
//! The check runs every 5 seconds, at startup, after an outage of the broker, and before each checkpoint or
//! confirmation of WAL.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

use anyhow::Result;
use rivven_broker_client::{Class, Refused};
use serde::{Deserialize, Serialize};

use crate::broker::{Broker, Partition};

/// How many records are searched for the last record of a batch. The broker appends records one by one,
/// so records of other requests can come in between.
const MAX_INTERLEAVED: usize = 100_000;
const PAGE: usize = 200;

/// A record that the source has published.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct RecordId {
    /// In [`Unchecked`], this is only a lower bound for the record's offset.
    offset: u64,
    crc: u32,
}

/// The broker has acknowledged a batch.
pub(crate) struct Receipt {
    pub(crate) partition: Partition,
    pub(crate) connection: u64,
    pub(crate) offsets: Range<u64>,
    /// The checksum of its last record.
    pub(crate) crc: u32,
}

/// The records of a partition since its last check.
#[derive(Clone, PartialEq)]
struct Unchecked {
    /// The lowest offset of these records.
    first: u64,
    count: u64,
    /// The last record of each connection.
    last_by_connection: BTreeMap<u64, RecordId>,
}

/// How thoroughly the broker is searched for the last records.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Check {
    /// The broker has been available since the last check, so a partition that has grown by exactly
    /// the source's records is not searched.
    Routine,
    /// The broker may have been replaced.
    Full,
    /// The records are named by a checkpoint, so their offsets are exact.
    Saved,
}

/// The last record that a source has published to each partition.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct LastRecords {
    /// The source's last record in each partition, at the last check.
    checked: BTreeMap<String, BTreeMap<u32, RecordId>>,
    #[serde(skip)]
    unchecked: HashMap<Partition, Unchecked>,
    /// The number of entries in all `last_by_connection`, not counting the first of each partition.
    #[serde(skip)]
    extra_connections: usize,
    /// The offsets among which the last check has noticed records of another producer.
    #[serde(skip)]
    foreign_offsets: HashMap<Partition, Range<u64>>,
    /// The topics whose last table has left. They are checked only for as long as they exist.
    #[serde(skip)]
    unused: BTreeSet<String>,
    /// The unused topics that a check has found deleted.
    #[serde(skip)]
    deleted: BTreeSet<String>,
}

/// Compares only the source's records, so that those of other producers cause no checkpoint.
impl PartialEq for LastRecords {
    fn eq(&self, other: &Self) -> bool {
        self.checked == other.checked && self.unchecked == other.unchecked
    }
}

impl LastRecords {
    /// Records an acknowledged batch. Receipts of the same connection must be passed in order.
    pub(crate) fn note(&mut self, receipt: Receipt) {
        self.unused.remove(&receipt.partition.topic);
        let unchecked = self
            .unchecked
            .entry(receipt.partition)
            .or_insert(Unchecked {
                first: receipt.offsets.start,
                count: 0,
                last_by_connection: BTreeMap::new(),
            });
        unchecked.first = unchecked.first.min(receipt.offsets.start);
        unchecked.count += receipt.offsets.end - receipt.offsets.start;
        let last = RecordId {
            offset: receipt.offsets.end - 1,
            crc: receipt.crc,
        };
        let is_new = unchecked
            .last_by_connection
            .insert(receipt.connection, last)
            .is_none();
        if is_new && unchecked.last_by_connection.len() > 1 {
            self.extra_connections += 1;
        }
    }

    /// Notes which topics still have a table. The user may delete any other, until it gets a record again.
    pub(crate) fn set_topics_in_use(&mut self, topics: &BTreeSet<String>) {
        self.unused = &self.topics() - topics;
    }

    /// The topics that were forgotten because the user has deleted them. Each is returned only once.
    pub(crate) fn take_deleted(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.deleted)
    }

    pub(crate) fn topics(&self) -> BTreeSet<String> {
        let unchecked = self.unchecked.keys().map(|it| &it.topic);
        self.checked.keys().chain(unchecked).cloned().collect()
    }

    /// Forgets the unused topics that the broker no longer has. Returns whether there were any.
    async fn forget_deleted(&mut self, broker: &mut Broker) -> Result<bool> {
        let existing = broker.partitions_of(&self.unused).await?;
        let count = self.unused.len();
        let is_absent = |topic: &String| existing.iter().all(|it| it.topic != *topic);
        for topic in self.unused.extract_if(.., is_absent) {
            tracing::info!(
                "the source forgets the topic {topic}, which is gone and has no captured table"
            );
            self.checked.remove(&topic);
            self.unchecked.retain(|it, _| it.topic != topic);
            self.foreign_offsets.retain(|it, _| it.topic != topic);
            self.deleted.insert(topic);
        }
        Ok(self.unused.len() < count)
    }

    /// A measure of the memory that the next check frees.
    pub(crate) fn unchecked(&self) -> usize {
        self.extra_connections
    }

    /// The offsets that may have records of other producers. Each is returned only once.
    pub(crate) fn take_foreign_offsets(&mut self) -> HashMap<Partition, Range<u64>> {
        let foreign_offsets = self.foreign_offsets.clone();
        self.foreign_offsets
            .values_mut()
            .for_each(|it| it.start = it.end);
        foreign_offsets
    }

    /// Where a partition ends if it has no records after the checked ones.
    pub(crate) fn end(&self, partition: &Partition) -> u64 {
        self.id(partition).map_or(0, |id| id.offset + 1)
    }

    fn id(&self, partition: &Partition) -> Option<RecordId> {
        let last_records = self.checked.get(&partition.topic)?;
        last_records.get(&partition.index).copied()
    }

    /// Returns a partition that has lost records, if there is one. A later check finds it again.
    pub(crate) async fn find_loss(
        &mut self,
        broker: &mut Broker,
        check: Check,
    ) -> Result<Option<Partition>> {
        loop {
            let result = self.check_partitions(broker, check).await;
            let lacks_records = match &result {
                Ok(lost) => lost.is_some(),
                Err(error) => Refused::is(error, Class::NotFound),
            };
            // The user can delete an unused topic between any two requests of a check. So deleted topics are
            // looked for after the check has missed something, and not before it.
            if !lacks_records || !self.forget_deleted(broker).await? {
                return result;
            }
        }
    }

    /// Returns a partition of these topics that begins after the source's last record. That is a loss only in a
    /// topic that was missing, and otherwise expiry.
    pub(crate) async fn find_emptied(
        &self,
        broker: &mut Broker,
        topics: &BTreeSet<String>,
    ) -> Result<Option<Partition>> {
        for partition in broker.partitions_of(&(topics & &self.topics())).await? {
            if let Some(id) = self.id(&partition)
                && id.offset < broker.bounds(&partition).await?.start
            {
                return Ok(Some(partition));
            }
        }
        Ok(None)
    }

    async fn check_partitions(
        &mut self,
        broker: &mut Broker,
        check: Check,
    ) -> Result<Option<Partition>> {
        let existing = broker.partitions_of(&self.topics()).await?;
        let mut missing: HashSet<_> = self.unchecked.keys().cloned().collect();
        for (topic, last_records) in &self.checked {
            missing.extend(last_records.keys().map(|&index| Partition {
                topic: topic.clone(),
                index,
            }));
        }
        for partition in existing {
            if missing.remove(&partition) {
                let Some(last) = self.find_last(broker, &partition, check).await? else {
                    return Ok(Some(partition));
                };
                self.unchecked.remove(&partition);
                let last_records = self.checked.entry(partition.topic).or_default();
                last_records.insert(partition.index, last);
            }
        }
        self.extra_connections = 0;
        Ok(missing.into_iter().min_by_key(Partition::to_string))
    }

    /// The source's last record in a partition, unless the broker has lost any.
    async fn find_last(
        &mut self,
        broker: &mut Broker,
        partition: &Partition,
        check: Check,
    ) -> Result<Option<RecordId>> {
        let bounds = broker.bounds(partition).await?;
        let checked = self.id(partition);
        let unchecked = self.unchecked.get(partition);
        let last_by_connection = unchecked
            .into_iter()
            .flat_map(|it| it.last_by_connection.values());
        let mut last_records: Vec<_> = last_by_connection.copied().chain(checked).collect();
        last_records.sort_by_key(|id| id.offset);
        let Some(&highest) = last_records.last() else {
            return Ok(None);
        };
        let is_exact = match unchecked {
            Some(Unchecked { first, count, .. }) => {
                checked.is_none_or(|id| id.offset + 1 == *first) && first + count == bounds.end
            }
            None => highest.offset + 1 == bounds.end,
        };
        if check == Check::Routine && !is_exact {
            let first = checked
                .map(|id| id.offset + 1)
                .or(unchecked.map(|it| it.first));
            let foreign_offsets = self.foreign_offsets.entry(partition.clone()).or_default();
            *foreign_offsets = first
                .unwrap_or(0)
                .max(bounds.start)
                .max(foreign_offsets.start)..bounds.end;
        }
        if check == Check::Routine && is_exact {
            if highest.offset + 1 == bounds.end {
                return Ok(Some(highest));
            }
            let last = read_id(broker, partition, bounds.end - 1).await?;
            if last.is_some_and(|last| last_records.iter().any(|id| id.crc == last.crc)) {
                return Ok(last);
            }
        }
        // Records that have expired cannot be checked.
        last_records.retain(|id| id.offset >= bounds.start);
        if last_records.is_empty() {
            Ok(Some(highest))
        } else if check == Check::Saved {
            let found = read_id(broker, partition, highest.offset).await?;
            Ok(found.filter(|found| *found == highest))
        } else {
            find_all(broker, partition, last_records, bounds.end).await
        }
    }

    /// Forgets all other topics, because the user may delete a topic that the source no longer writes
    /// to.
    pub(crate) fn retain(&mut self, topics: &BTreeSet<String>) {
        self.checked.retain(|topic, _| topics.contains(topic));
        self.unchecked.retain(|it, _| topics.contains(&it.topic));
    }
}

/// The first record at or after an offset.
async fn read_id(
    broker: &mut Broker,
    partition: &Partition,
    offset: u64,
) -> Result<Option<RecordId>> {
    let records = broker.consume(partition, offset, 1).await?;
    Ok(records.first().map(|record| RecordId {
        offset: record.offset,
        crc: crc32fast::hash(&record.value),
    }))
}

/// Searches for all `missing` records, which are sorted by their lowest possible offsets. Returns the last
/// one, or `None` if any is lost.
async fn find_all(
    broker: &mut Broker,
    partition: &Partition,
    mut missing: Vec<RecordId>,
    end: u64,
) -> Result<Option<RecordId>> {
    let mut next = 0;
    let mut searched = 0;
    let mut last = None;
    while let Some(lowest) = missing.first() {
        // Without interleaving, the record is at its lowest offset.
        let count = if next <= lowest.offset { 1 } else { PAGE };
        next = next.max(lowest.offset);
        if next >= end || searched >= MAX_INTERLEAVED {
            return Ok(None);
        }
        let records = broker.consume(partition, next, count).await?;
        if records.last().is_none_or(|record| record.offset < next) {
            return Ok(None);
        }
        for record in records {
            let offset = record.offset;
            let crc = crc32fast::hash(&record.value);
            next = offset + 1;
            searched += 1;
            let mut begun = missing.iter().take_while(|id| id.offset <= offset);
            if let Some(index) = begun.position(|id| id.crc == crc) {
                missing.remove(index);
                last = Some(RecordId { offset, crc });
                searched = 0;
            }
        }
    }
    Ok(last)
}

pub(crate) fn lost(partition: &Partition) -> String {
    format!(
        "the broker has lost records of {partition}; the source publishes them again if the database still has the changes"
    )
}
