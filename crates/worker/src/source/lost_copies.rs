//! Finds the copies that began after the checkpoint at which a source resumes.
//!
//! A restore can remove the request for a copy and its checkpoints, while the topic or its readers keep
//! the `truncate`. Nothing in the database's log would cause that copy again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use chrono::Utc;
use rivven_broker_client::Reader;
use serde::Deserialize;

use super::marks::Marks;
use crate::broker::{Broker, Partition};

/// Other producers of a topic must not delay the start of an idle source without limit.
const MAX_RECORDS: u64 = 200_000;
const PAGE: usize = 1000;

/// When this process last planned or began a copy of each table, in microseconds.
#[derive(Default)]
pub(crate) struct CopyTimes(Mutex<BTreeMap<String, i64>>);

impl CopyTimes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, i64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time is later than `saved` and all earlier ones, even if the clock has gone back.
    pub(crate) fn note(&self, table: &str, saved: Option<i64>) {
        let earliest = self.last().max(saved).unwrap_or(0) + 1;
        self.lock().insert(
            table.to_owned(),
            Utc::now().timestamp_micros().max(earliest),
        );
    }

    pub(crate) fn last(&self) -> Option<i64> {
        self.lock().values().max().copied()
    }

    pub(crate) fn after(&self, time: Option<i64>) -> Vec<String> {
        let times = self.lock();
        let later = times.iter().filter(|(_, at)| Some(**at) > time);
        later.map(|(table, _)| table.clone()).collect()
    }
}

/// The tables that have the `truncate` of a copy after the `marks` of a checkpoint, which the broker
/// received at `saved_at`.
pub(crate) async fn in_topics(
    broker: &mut Broker,
    topics: &BTreeSet<String>,
    marks: &Marks,
    saved_at: i64,
) -> Result<BTreeSet<String>> {
    let mut tables = BTreeSet::new();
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
                    if record.key.is_none() && (known > 0 || record.timestamp >= saved_at) {
                        tables.extend(truncated_by_copy(&record.value));
                    }
                }
            }
            if !reader.rest.is_empty() {
                tracing::warn!(
                    "{partition} has too many records after the checkpoint to search them for an unfinished copy; if the broker was restored, run verify"
                );
            }
        }
    }
    Ok(tables)
}

fn truncated_by_copy(value: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Record {
        event_type: String,
        stream: String,
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        snapshot: bool,
    }
    let record: Record = serde_json::from_slice(value).ok()?;
    (record.event_type == "truncate" && record.metadata.snapshot).then_some(record.stream)
}
