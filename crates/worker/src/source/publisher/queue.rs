//! Decides which records may be sent. Records that must stay in order form a chain, and a chain is
//! in at most one request at a time.
//!
//! With `ordering: partition`, each partition has one chain. With `ordering: row`, each key has one.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use rivven_broker_client::pack;
use rivven_protocol::BatchRecord;

use crate::broker::Partition;

/// The broker needs about a second to store a chain of this length.
pub(super) const MAX_CHAIN: usize = 500;
/// A batch of this size plus the largest record still fits the broker's request limit of 10 MiB.
const BATCH_BYTES: usize = 256 << 10;
/// Up to this many records go in one batch, because they are not worth another connection.
const SMALL: usize = 16;

/// The records of one request.
pub(super) struct Batch {
    pub(super) partition: Partition,
    pub(super) records: Vec<BatchRecord>,
    pub(super) bytes: usize,
    /// How large its packs may be, if its topic gets any.
    pub(super) pack_bytes: Option<usize>,
    /// The bytes that are free in its last pack.
    room: usize,
    numbers: Vec<u64>,
    chains: Vec<u64>,
}

impl Batch {
    /// Whether a record still fits. A full batch fills its last pack, because the broker needs as long to
    /// store a half-empty one.
    fn takes(&self, record: &BatchRecord) -> bool {
        (self.records.len() < MAX_CHAIN && self.bytes < BATCH_BYTES)
            || pack::size(record) <= self.room
    }

    fn add(&mut self, Numbered { number, record }: Numbered) {
        if let Some(limit) = self.pack_bytes {
            let needed = pack::size(&record);
            let in_next = limit.saturating_sub(pack::EMPTY_BYTES + needed);
            self.room = self.room.checked_sub(needed).unwrap_or(in_next);
        }
        self.bytes += size(&record);
        self.numbers.push(number);
        self.records.push(record);
    }
}

struct Numbered {
    /// How many records were pushed before this one.
    number: u64,
    record: BatchRecord,
}

/// The next record of a chain.
struct Head {
    chain: u64,
    first: Numbered,
}

/// The unacknowledged records of one partition.
#[derive(Default)]
struct Chains {
    /// The chains that are in no batch, each with its first record. Most chains have no other, and so
    /// need no allocation.
    ready: VecDeque<Head>,
    /// The other waiting records. A chain stays here until the broker has all of it.
    rest: HashMap<u64, VecDeque<Numbered>>,
    /// The records in `rest`. Without any, a batch needs no lookups there.
    followers: usize,
    /// Records that wait or are in a batch.
    records: usize,
}

#[derive(Default)]
pub(super) struct Queue {
    /// The topics that get packs (records that hold many changes), and how large those may be.
    pub(super) pack_bytes: HashMap<String, usize>,
    partitions: HashMap<Partition, Chains>,
    /// The partitions that have a ready chain. They take turns.
    ready: VecDeque<Partition>,
    /// Records that are in no batch.
    pub(super) waiting: usize,
    /// Records that the broker has not acknowledged, and their size.
    pub(super) records: usize,
    pub(super) bytes: usize,
    /// The broker has all records with a lower number.
    pub(super) acknowledged: u64,
    /// Whether each record from `acknowledged` on has been acknowledged.
    later: VecDeque<bool>,
}

fn size(record: &BatchRecord) -> usize {
    record.value.len() + record.key.as_ref().map_or(0, bytes::Bytes::len)
}

impl Queue {
    /// Without a chain, the record gets one of its own. Returns about how many records of its chain wait.
    pub(super) fn push(
        &mut self,
        partition: &Partition,
        chain: Option<u64>,
        record: BatchRecord,
    ) -> usize {
        let number = self.acknowledged + self.later.len() as u64;
        self.later.push_back(false);
        self.waiting += 1;
        self.records += 1;
        self.bytes += size(&record);
        let chains = match self.partitions.get_mut(partition) {
            Some(chains) => chains,
            None => self.partitions.entry(partition.clone()).or_default(),
        };
        chains.records += 1;
        match chains.rest.entry(chain.unwrap_or(number)) {
            Entry::Occupied(mut entry) => {
                chains.followers += 1;
                entry.get_mut().push_back(Numbered { number, record });
                entry.get().len() + 1
            }
            Entry::Vacant(entry) => {
                if chains.ready.is_empty() {
                    self.ready.push_back(partition.clone());
                }
                chains.ready.push_back(Head {
                    chain: *entry.key(),
                    first: Numbered { number, record },
                });
                entry.insert(VecDeque::new());
                1
            }
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Takes whole chains until the batch has `wanted` records.
    pub(super) fn take(&mut self, wanted: usize) -> Option<Batch> {
        let partition = self.ready.pop_front()?;
        let chains = self.partitions.get_mut(&partition)?;
        let wanted = if chains.records <= SMALL {
            SMALL
        } else {
            wanted
        };
        let mut batch = Batch {
            pack_bytes: self.pack_bytes.get(&partition.topic).copied(),
            room: 0,
            partition,
            records: Vec::with_capacity(wanted),
            bytes: 0,
            numbers: Vec::with_capacity(wanted),
            chains: Vec::with_capacity(wanted),
        };
        while batch.records.len() < wanted
            && batch.bytes < BATCH_BYTES
            && let Some(Head { chain, first }) = chains.ready.pop_front()
        {
            batch.chains.push(chain);
            batch.add(first);
            while chains.followers > 0
                && let Some(rest) = chains.rest.get_mut(&chain)
                && let Some(next) = rest.pop_front_if(|it| batch.takes(&it.record))
            {
                chains.followers -= 1;
                batch.add(next);
            }
        }
        if !chains.ready.is_empty() {
            self.ready.push_back(batch.partition.clone());
        }
        self.waiting -= batch.records.len();
        Some(batch)
    }

    /// The broker has the batch, so its chains may continue.
    pub(super) fn acknowledge(&mut self, batch: Batch) {
        self.records -= batch.records.len();
        self.bytes -= batch.bytes;
        for number in batch.numbers {
            let index = usize::try_from(number - self.acknowledged).unwrap_or(usize::MAX);
            if let Some(is_acknowledged) = self.later.get_mut(index) {
                *is_acknowledged = true;
            }
        }
        while self.later.front() == Some(&true) {
            self.later.pop_front();
            self.acknowledged += 1;
        }
        let chains = self.partitions.entry(batch.partition.clone()).or_default();
        chains.records -= batch.records.len();
        let was_ready = !chains.ready.is_empty();
        for chain in batch.chains {
            if let Some(mut rest) = chains.rest.remove(&chain)
                && let Some(first) = rest.pop_front()
            {
                // At the front, because a flush takes as long as the longest chain.
                chains.ready.push_front(Head { chain, first });
                chains.followers -= 1;
                chains.rest.insert(chain, rest);
            }
        }
        if chains.records == 0 {
            // Free the partition's collections, which would otherwise keep their peak capacity.
            self.partitions.remove(&batch.partition);
        } else if !was_ready && !chains.ready.is_empty() {
            self.ready.push_back(batch.partition);
        }
    }
}
