//! Orders the partitions of a topic around a `truncate`, of which each partition has a copy.
//!
//! A receiver empties its table at the first copy that it gets. So a partition is held at its copy until every
//! other partition has been read up to its own copy, or up to its end. A source publishes a truncate only once
//! the broker has all earlier records, so no end that is read afterwards leaves one out. Nothing waits for a
//! copy, because a partition may have none: it was added later, or its copy has expired.

use std::collections::{HashMap, HashSet};

use rivven_broker_client::pack::Id;
use rivven_protocol::MessageData;

use crate::broker::Partition;
use crate::change_record::{Kind, Record};

/// What all copies of a truncate have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    database: Option<String>,
    position: String,
    sequence: i64,
    table: String,
}

impl Identity {
    /// Returns `None` unless the record is a truncate. A source gives that no key, and never packs it.
    fn of(record: &MessageData) -> Option<Self> {
        if record.key.is_some() || Id::of(record).index.is_some() {
            return None;
        }
        let change: Record = serde_json::from_slice(&record.value).ok()?;
        (change.kind == Kind::Truncate).then_some(Self {
            database: change.metadata.database,
            position: change.metadata.position,
            sequence: change.metadata.sequence,
            table: change.stream,
        })
    }
}

/// A truncate at which partitions are held.
struct Truncate {
    identity: Identity,
    /// When the broker stored the copy that was found first.
    published_at: i64,
    /// The offset of the copy in each held partition.
    copies: HashMap<Partition, u64>,
    /// The ends of the other partitions, as they were first read after the truncate was found.
    ends: HashMap<Partition, u64>,
}

#[derive(Default)]
pub(super) struct TruncateOrder {
    /// By topic. No list is empty.
    waiting: HashMap<String, Vec<Truncate>>,
    /// The offsets of the copies that may be delivered now.
    released: HashMap<Partition, u64>,
}

impl TruncateOrder {
    pub(super) fn holds(&self, partition: &Partition) -> bool {
        let mut truncates = self.waiting.get(&partition.topic).into_iter().flatten();
        truncates.any(|it| it.copies.contains_key(partition))
    }

    /// Whether a truncate would be delayed if the partition's records waited for a full batch.
    pub(super) fn is_urgent(&self, partition: &Partition) -> bool {
        self.waiting.contains_key(&partition.topic) || self.released.contains_key(partition)
    }

    pub(super) fn note_end(&mut self, partition: &Partition, end: u64) {
        for truncate in self.waiting.get_mut(&partition.topic).into_iter().flatten() {
            let noted = truncate.ends.entry(partition.clone()).or_insert(end);
            // An end moves back if the topic is created again.
            *noted = end.min(*noted);
        }
    }

    /// Returns the offset at which a batch must end, if it has a truncate. A new one holds the partition. A
    /// released one is a batch of its own, so that all its copies are delivered before any later record.
    pub(super) fn limit(&mut self, partition: &Partition, records: &[MessageData]) -> Option<u64> {
        let released = self.released.remove(partition);
        let (record, identity) = records
            .iter()
            .find_map(|record| Some((record, Identity::of(record)?)))?;
        if released == Some(record.offset) {
            return Some(record.offset + 1);
        }
        let copy = (partition.clone(), record.offset);
        let truncates = self.waiting.entry(partition.topic.clone()).or_default();
        match truncates.iter_mut().find(|it| it.identity == identity) {
            Some(truncate) => truncate.copies.extend([copy]),
            None => truncates.push(Truncate {
                identity,
                published_at: record.timestamp,
                copies: [copy].into(),
                ends: HashMap::new(),
            }),
        }
        Some(record.offset)
    }

    /// Releases the oldest truncate of each topic, if nothing is left to deliver before it. `positions` has the
    /// next offset of each partition that the sink reads.
    pub(super) fn release<'a>(
        &mut self,
        positions: &(impl Iterator<Item = (&'a Partition, u64)> + Clone),
    ) {
        self.waiting.retain(|topic, truncates| {
            let held: HashSet<_> = truncates.iter().flat_map(|it| it.copies.keys()).collect();
            let is_due = |index: &usize| {
                let ends = &truncates[*index].ends;
                positions
                    .clone()
                    .filter(|(partition, _)| partition.topic == *topic && !held.contains(partition))
                    .all(|(partition, next)| ends.get(partition).is_some_and(|end| next >= *end))
            };
            if let Some(index) = oldest(truncates).filter(is_due) {
                self.released.extend(truncates.remove(index).copies);
            }
            !truncates.is_empty()
        });
    }
}

/// The index of the truncate to deliver first. Log positions give the exact order, but only within a database.
fn oldest(truncates: &[Truncate]) -> Option<usize> {
    let first = truncates.iter().min_by_key(|it| it.published_at)?;
    (0..truncates.len())
        .filter(|index| truncates[*index].identity.database == first.identity.database)
        .min_by_key(|index| &truncates[*index].identity)
}
