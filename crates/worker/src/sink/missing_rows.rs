//! Notices that a destination lacks rows which the sink has already delivered, as when a search index was
//! deleted, and reports their tables as stale.
//!
//! It looks up samples from the topic. So it needs no state that would be lost with the destination, and the
//! report ends as soon as anything brings the rows back.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use rivven_broker_client::Reader;
use rivven_broker_client::pack::unpack;
use rivven_protocol::MessageData;

use super::destination::RowLookup;
use super::entry::Entry;
use super::subscription;
use crate::broker::{Broker, Partition};
use crate::change_record::{Kind, Record};
use crate::context::Context;
use crate::status::StaleTable;

const SEARCH_INTERVAL: Duration = Duration::from_mins(10);
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A search reads a page at this many evenly spaced offsets of each partition.
const PAGES: u64 = 8;
const PAGE_RECORDS: usize = 100;
/// A table's sample ends with the change that reaches this size.
const SAMPLE_BYTES: usize = 16 << 10;
const CAUSE: &str = "the destination lacks rows that the sink's offsets have passed, perhaps of other tables too: copy them all, or set a new consumer group that starts at earliest";

struct Sample {
    topic: String,
    changes: Vec<MessageData>,
}

impl Sample {
    /// Whether the destination lacks more than half of the sample. A few missing rows are normal, because it
    /// may have rejected them.
    async fn is_missing(&self, row_lookup: &dyn RowLookup) -> Result<bool> {
        Ok(row_lookup.count_missing(&self.topic, &self.changes).await? * 2 > self.changes.len())
    }
}

#[derive(Default)]
pub(super) struct MissingRows {
    searched_at: Option<Instant>,
    /// The samples that the destination lacks, by table. They are kept, so that the report does not end when
    /// their records expire in the topic.
    missing: BTreeMap<String, Sample>,
}

impl MissingRows {
    pub(super) async fn run(
        &mut self,
        context: &Context,
        entry: &Entry,
        row_lookup: &dyn RowLookup,
    ) {
        loop {
            let mut stale_tables = row_lookup.monitor(context, entry).await;
            // The delivery talks to the same servers, and reports why they are unavailable.
            if let Err(error) = self.check(context, entry, row_lookup).await {
                let error = context.status.redactor.full_message(&error);
                tracing::debug!("cannot look for missing rows: {error}");
            }
            let stale = |table: &String| StaleTable {
                table: table.clone(),
                cause: CAUSE.to_owned(),
            };
            stale_tables.extend(self.missing.keys().map(stale));
            context.status.lock().health.stale_tables = stale_tables;
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }

    async fn check(
        &mut self,
        context: &Context,
        entry: &Entry,
        row_lookup: &dyn RowLookup,
    ) -> Result<()> {
        let mut repaired = Vec::new();
        for (table, sample) in &self.missing {
            if !sample.is_missing(row_lookup).await? {
                repaired.push(table.clone());
            }
        }
        self.missing.retain(|table, _| !repaired.contains(table));
        if self
            .searched_at
            .is_some_and(|it| it.elapsed() < SEARCH_INTERVAL)
        {
            return Ok(());
        }
        let mut broker = Broker::without_retries(context);
        for partition in subscription::partitions(&mut broker, entry).await? {
            for (table, sample) in samples(&mut broker, entry, &partition).await? {
                if !self.missing.contains_key(&table) && sample.is_missing(row_lookup).await? {
                    tracing::warn!(
                        "sink {}: {table} is stale, because {CAUSE}",
                        context.status.name
                    );
                    self.missing.insert(table, sample);
                }
            }
        }
        self.searched_at = Some(Instant::now());
        Ok(())
    }
}

/// Some inserts and updates before the group's offset, by table.
async fn samples(
    broker: &mut Broker,
    entry: &Entry,
    partition: &Partition,
) -> Result<BTreeMap<String, Sample>> {
    let bounds = broker.bounds(partition).await?;
    let committed = broker.committed(&entry.consumer_group, partition).await?;
    let end = committed.unwrap_or(0).clamp(bounds.start, bounds.end);
    let step = (end - bounds.start).div_ceil(PAGES).max(1);
    let mut samples = BTreeMap::new();
    for start in (bounds.start..end).step_by(step.try_into()?) {
        let mut reader = Reader::new(partition.clone(), start..end.min(start + step), None);
        for mut change in reader
            .next(broker, PAGE_RECORDS)
            .await?
            .into_iter()
            .flat_map(unpack)
        {
            let Ok(Record {
                kind: Kind::Insert | Kind::Update,
                stream,
                ..
            }) = serde_json::from_slice(&change.value)
            else {
                continue;
            };
            let sample = samples.entry(stream).or_insert_with(|| Sample {
                topic: partition.topic.clone(),
                changes: Vec::new(),
            });
            if sample
                .changes
                .iter()
                .map(|it| it.value.len())
                .sum::<usize>()
                < SAMPLE_BYTES
            {
                // A slice would keep its whole pack in memory.
                change.key = change.key.map(|it| it.to_vec().into());
                change.value = change.value.to_vec().into();
                sample.changes.push(change);
            }
        }
    }
    Ok(samples)
}
