//! Reads the records that a source has published after the checkpoint at which it resumes.
//!
//! They show a copy whose checkpoints a restore has removed, and the changes that a server must have
//! after a failover, even if the worker was killed together with the old one.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use rivven_broker_client::Reader;
use serde::Deserialize;

use super::marks::Marks;
use crate::broker::{Broker, Partition};

/// Other producers of a topic must not delay the start of an idle source without limit.
const MAX_RECORDS: u64 = 200_000;
const PAGE: usize = 1000;

#[derive(Default)]
pub(crate) struct Tail {
    /// The tables that have the `truncate` of a copy.
    pub(crate) copies: BTreeSet<String>,
    /// The highest position of each of the source's tables that has records.
    pub(crate) positions: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Record {
    event_type: String,
    stream: String,
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    position: String,
    #[serde(default)]
    snapshot: bool,
}

impl Tail {
    /// `marks` are those of the checkpoint, which the broker received at `saved_at`.
    pub(crate) async fn read(
        broker: &mut Broker,
        (topics, tables): (&BTreeSet<String>, &BTreeSet<String>),
        marks: &Marks,
        saved_at: i64,
    ) -> Result<Self> {
        let mut tail = Self::default();
        for topic in topics {
            for index in 0..broker.partitions(topic).await?.unwrap_or(0) {
                let partition = Partition {
                    topic: topic.clone(),
                    index,
                };
                let (bounds, known) = (broker.bounds(&partition).await?, marks.end(&partition));
                let offsets = known.max(bounds.start)..bounds.end;
                let (mut reader, mut count) = (Reader::new(partition.clone(), offsets, None), 0);
                while !reader.rest.is_empty() && count < MAX_RECORDS {
                    for record in reader.next(broker, PAGE).await? {
                        count += 1;
                        // Without a mark, the partition may begin with the records of an earlier source.
                        if (known > 0 || record.timestamp >= saved_at)
                            && let Ok(record) = serde_json::from_slice(&record.value)
                        {
                            tail.add(record, tables);
                        }
                    }
                }
                if !reader.rest.is_empty() {
                    tracing::warn!(
                        "{partition} has too many records after the checkpoint to check them all; if the broker was restored or the database has failed over, run verify"
                    );
                }
            }
        }
        Ok(tail)
    }

    fn add(&mut self, record: Record, tables: &BTreeSet<String>) {
        if record.event_type == "truncate" && record.metadata.snapshot {
            self.copies.insert(record.stream.clone());
        }
        if tables.contains(&record.stream) {
            let highest = self.positions.entry(record.stream).or_default();
            if *highest < record.metadata.position {
                *highest = record.metadata.position;
            }
        }
    }
}
