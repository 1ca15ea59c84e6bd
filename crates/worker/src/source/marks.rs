//! Tells whether the broker still has the records that a source has published.
//!
//! A restore or a rebuild leaves the beginning of each partition, so it is enough to look for the
//! last record. Offsets alone prove nothing: a rebuild skips some, and a restore reuses them.
//!
//! Requests on several connections interleave, and the broker tells only where each begins. It may
//! also be replaced between any two connections. But one connection reaches one process of the broker,
//! which appends its records in order. So a check looks for the last record of every connection, and
//! only then lets the newest one stand for all.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::broker::{Broker, Partition};

/// How many records are searched for the last record of a batch. The broker appends records one by one,
/// so records of other requests can come in between.
const MAX_INTERLEAVED: usize = 100_000;
const PAGE: usize = 200;

/// A record that the source has published.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Mark {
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
    first: u64,
    count: u64,
    /// The last record of each connection.
    tails: BTreeMap<u64, Mark>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Check {
    /// The broker has been available since the last check, so a partition that has grown by exactly
    /// the source's records is not searched.
    Routine,
    /// The broker may have been replaced.
    Full,
    /// The marks are from a checkpoint, so their offsets are exact.
    Saved,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Marks {
    /// The source's last record in each partition, at the last check.
    checked: BTreeMap<String, BTreeMap<u32, Mark>>,
    #[serde(skip)]
    unchecked: HashMap<Partition, Unchecked>,
    /// The number of entries in all `tails`, not counting the first of each partition.
    #[serde(skip)]
    extra_tails: usize,
    /// Where the last check has seen records that this run has not published.
    #[serde(skip)]
    shared: HashMap<Partition, Range<u64>>,
}

/// The records of others are no reason for a checkpoint.
impl PartialEq for Marks {
    fn eq(&self, other: &Self) -> bool {
        self.checked == other.checked && self.unchecked == other.unchecked
    }
}

impl Marks {
    /// Records an acknowledged batch. Receipts of the same connection must be passed in order.
    pub(crate) fn note(&mut self, receipt: Receipt) {
        let unchecked = self
            .unchecked
            .entry(receipt.partition)
            .or_insert(Unchecked {
                first: receipt.offsets.start,
                count: 0,
                tails: BTreeMap::new(),
            });
        unchecked.first = unchecked.first.min(receipt.offsets.start);
        unchecked.count += receipt.offsets.end - receipt.offsets.start;
        let tail = Mark {
            offset: receipt.offsets.end - 1,
            crc: receipt.crc,
        };
        let is_new = unchecked.tails.insert(receipt.connection, tail).is_none();
        self.extra_tails += usize::from(is_new && unchecked.tails.len() > 1);
    }

    /// A measure of the memory that the next check frees.
    pub(crate) fn unchecked(&self) -> usize {
        self.extra_tails
    }

    /// Returns each offset only once.
    pub(crate) fn take_shared(&mut self) -> HashMap<Partition, Range<u64>> {
        let shared = self.shared.clone();
        self.shared.values_mut().for_each(|it| it.start = it.end);
        shared
    }

    /// Where a partition ends if it has no records after the checked ones.
    pub(crate) fn end(&self, partition: &Partition) -> u64 {
        self.mark(partition).map_or(0, |mark| mark.offset + 1)
    }

    fn mark(&self, partition: &Partition) -> Option<Mark> {
        let marks = self.checked.get(&partition.topic)?;
        marks.get(&partition.index).copied()
    }

    /// Returns a partition that has lost records, if there is one. A later check finds it again.
    pub(crate) async fn find_loss(
        &mut self,
        broker: &mut Broker,
        check: Check,
    ) -> Result<Option<Partition>> {
        let mut missing: HashSet<_> = self.unchecked.keys().cloned().collect();
        for (topic, marks) in &self.checked {
            missing.extend(marks.keys().map(|&index| Partition {
                topic: topic.clone(),
                index,
            }));
        }
        let topics = missing.iter().map(|it| it.topic.clone()).collect();
        for partition in broker.partitions_of(&topics).await? {
            if missing.remove(&partition) {
                let Some(last) = self.find_last(broker, &partition, check).await? else {
                    return Ok(Some(partition));
                };
                self.unchecked.remove(&partition);
                let marks = self.checked.entry(partition.topic).or_default();
                marks.insert(partition.index, last);
            }
        }
        self.extra_tails = 0;
        Ok(missing.into_iter().min_by_key(Partition::to_string))
    }

    /// The source's last record in a partition, unless the broker has lost any.
    async fn find_last(
        &mut self,
        broker: &mut Broker,
        partition: &Partition,
        check: Check,
    ) -> Result<Option<Mark>> {
        let bounds = broker.bounds(partition).await?;
        let (checked, unchecked) = (self.mark(partition), self.unchecked.get(partition));
        let tails = unchecked.into_iter().flat_map(|it| it.tails.values());
        let mut marks: Vec<_> = tails.copied().chain(checked).collect();
        marks.sort_by_key(|mark| mark.offset);
        let Some(&highest) = marks.last() else {
            return Ok(None);
        };
        let is_exact = match unchecked {
            Some(Unchecked { first, count, .. }) => {
                checked.is_none_or(|mark| mark.offset + 1 == *first) && first + count == bounds.end
            }
            None => highest.offset + 1 == bounds.end,
        };
        if check == Check::Routine && !is_exact {
            let first = checked
                .map(|mark| mark.offset + 1)
                .or(unchecked.map(|it| it.first));
            let shared = self.shared.entry(partition.clone()).or_default();
            *shared = first.unwrap_or(0).max(bounds.start).max(shared.start)..bounds.end;
        }
        if check == Check::Routine && is_exact {
            if highest.offset + 1 == bounds.end {
                return Ok(Some(highest));
            }
            let last = read_mark(broker, partition, bounds.end - 1).await?;
            if last.is_some_and(|last| marks.iter().any(|mark| mark.crc == last.crc)) {
                return Ok(last);
            }
        }
        // Records that have expired cannot be checked.
        marks.retain(|mark| mark.offset >= bounds.start);
        if marks.is_empty() {
            Ok(Some(highest))
        } else if check == Check::Saved {
            let found = read_mark(broker, partition, highest.offset).await?;
            Ok(found.filter(|found| *found == highest))
        } else {
            find_all(broker, partition, marks, bounds.end).await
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
async fn read_mark(
    broker: &mut Broker,
    partition: &Partition,
    offset: u64,
) -> Result<Option<Mark>> {
    let records = broker.consume(partition, offset, 1).await?;
    Ok(records.first().map(|record| Mark {
        offset: record.offset,
        crc: crc32fast::hash(&record.value),
    }))
}

/// Returns the last of the records, if all exist. They are sorted by their lowest offsets.
async fn find_all(
    broker: &mut Broker,
    partition: &Partition,
    mut missing: Vec<Mark>,
    end: u64,
) -> Result<Option<Mark>> {
    let (mut next, mut searched, mut last) = (0, 0, None);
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
            let (offset, crc) = (record.offset, crc32fast::hash(&record.value));
            (next, searched) = (offset + 1, searched + 1);
            let mut begun = missing.iter().take_while(|mark| mark.offset <= offset);
            if let Some(index) = begun.position(|mark| mark.crc == crc) {
                missing.remove(index);
                (last, searched) = (Some(Mark { offset, crc }), 0);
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
