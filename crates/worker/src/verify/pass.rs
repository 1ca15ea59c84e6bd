//! Compares the rows of one range of keys.
//!
//! No lock ties a read of a table to a position in the log. So a pass replays the topics, reads the
//! tables, waits until the source has published all that the read saw, and replays that too. A row
//! is equal if the topic gave it the state that was read. The rest is read again.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Result;

use super::idle_timeout::with_idle_timeout;
use super::outcome::{Difference, MAX_LISTED_ROWS, Outcome, Unusable};
use super::record::{ComparedTable, Key, keys_of, table_of};
use super::replay::Replay;
use super::running::RunningSource;
use super::topics::Topics;
use crate::context::Context;
use crate::database::{Database, Snapshot};

pub(super) const MEMORY_KIB: u32 = 32 << 10;
pub(super) const MIN_MEMORY_KIB: u32 = 16;
/// A row differs if this many reads show it.
const REQUIRED_CONFIRMATIONS: u8 = 2;
const MAX_READS: usize = 6;
const PAUSE: Duration = Duration::from_millis(500);
/// For how many differing rows the readable key is kept. That is more than are printed, because some turn out
/// to be equal.
const LABELS: usize = 4 * MAX_LISTED_ROWS;

pub(crate) struct Comparison<'a> {
    pub(crate) context: &'a Context,
    pub(crate) database: &'a dyn Database,
    pub(crate) source: RunningSource<'a>,
    pub(crate) memory: usize,
    /// Whether tables and topics are read in short pieces, with pauses between them.
    pub(crate) is_throttled: bool,
}

struct Pass<'a> {
    comparison: &'a Comparison<'a>,
    compared_tables: &'a [ComparedTable],
    outcomes: &'a mut [Outcome],
    replay: Replay<'a>,
    topics: Topics,
    labels: HashMap<Key, String>,
}

impl Comparison<'_> {
    /// Compares the tables, in as many passes as the memory limit requires. A pass is repeated if it
    /// discovers a column that updates omit.
    pub(crate) async fn run(&self, compared_tables: &[ComparedTable]) -> Result<Vec<Outcome>> {
        let mut outcomes: Vec<_> = compared_tables.iter().map(|_| Outcome::default()).collect();
        let mut start = 0;
        let mut carried = vec![Vec::new(); compared_tables.len()];
        while let Some(rest @ [next, ..]) = compared_tables.get(table_of(start)..) {
            if start > 0 {
                tracing::info!("another pass continues with {}", next.table.name);
            }
            let mut pass = Pass {
                comparison: self,
                compared_tables,
                outcomes: &mut outcomes,
                replay: Replay::new(compared_tables, carried, start, self.memory),
                topics: Topics::new(self.context, topics(rest), self.is_throttled),
                labels: HashMap::new(),
            };
            pass.follow().await?;
            if !pass.tables().any(|it| pass.replay.has_missed_values(it)) {
                pass.compare().await?;
                pass.conclude().await?;
                start = pass.replay.rows.range.end;
            }
            carried = pass.replay.carried();
        }
        Ok(outcomes)
    }
}

fn topics(compared_tables: &[ComparedTable]) -> BTreeSet<String> {
    compared_tables
        .iter()
        .map(|it| it.table.topic.clone())
        .collect()
}

impl Pass<'_> {
    /// The tables that have keys in this pass.
    fn tables(&self) -> Range<usize> {
        let keys = &self.replay.rows.range;
        table_of(keys.start)..table_of(keys.end - 1) + 1
    }

    /// Replays the records that are new in the topics.
    async fn follow(&mut self) -> Result<()> {
        let apply = |partition: &_, message: &_| self.replay.apply(partition, message);
        self.topics.read(apply).await
    }

    /// Reads the tables until each remaining difference is confirmed, or [`MAX_READS`] is reached.
    async fn compare(&mut self) -> Result<()> {
        let mut open: Vec<_> = self.tables().collect();
        for _ in 0..MAX_READS {
            // The fewer changes lie between the topics and the read, the fewer rows are in doubt.
            self.follow().await?;
            let mut reads = Vec::new();
            for number in open {
                if self.tables().contains(&number) && self.outcomes[number].interruption.is_none() {
                    reads.push((number, self.read(number).await));
                }
            }
            self.replay.rows.has_read_tables = true;
            self.replay.rows.free_unused();
            self.comparison.source.catch_up().await?;
            self.follow().await?;
            for (number, snapshot) in reads {
                if self.compared_tables[number].is_keyless {
                    let rows = &mut self.replay.rows;
                    rows.compare_counts(keys_of(number), snapshot.as_ref());
                }
            }
            self.drop_interrupted();
            let is_open = |number: &usize| {
                let mut rows = self.replay.rows.in_range(keys_of(*number));
                rows.any(|(_, entry)| entry.confirmations < REQUIRED_CONFIRMATIONS)
            };
            open = self.tables().filter(is_open).collect();
            if open.is_empty() {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Reads one table from the database. A failure is noted in its outcome.
    async fn read(&mut self, number: usize) -> Option<Snapshot> {
        let compared = &self.compared_tables[number];
        let replay = &mut self.replay;
        replay.rows.forget_found(&keys_of(number));
        let rows = AtomicU64::new(0);
        let mut missing_labels = 0;
        let mut other_labels = 0;
        let mut visit = |values: &[Option<&str>]| {
            rows.fetch_add(1, Relaxed);
            if let Some(key) = replay.find(number, values)?
                && replay.rows.has_read_tables
            {
                let count = if replay.rows.replayed(key) == 0 {
                    &mut missing_labels
                } else {
                    &mut other_labels
                };
                if *count < LABELS {
                    *count += 1;
                    self.labels.insert(key, compared.label(values));
                }
            }
            Ok(())
        };
        let comparison = self.comparison;
        let outcome = &mut self.outcomes[number];
        let read = if comparison.is_throttled {
            comparison
                .database
                .scan_throttled(&compared.table, &mut visit)
        } else {
            comparison.database.scan(&compared.table, &mut visit)
        };
        let read = with_idle_timeout(read, || rows.load(Relaxed)).await;
        let snapshot = read.unwrap_or_else(|error| {
            outcome.interruption = Some(comparison.context.status.redactor.message(&error));
            None
        });
        outcome.rows = rows.into_inner();
        if !compared.is_keyless {
            replay.rows.compare(keys_of(number), snapshot.as_ref());
        }
        snapshot
    }

    fn drop_interrupted(&mut self) {
        for number in self.tables() {
            let interruption = &mut self.outcomes[number].interruption;
            if self.replay.histories[number].is_outdated || self.replay.has_missed_values(number) {
                let why = "it was truncated, copied or altered meanwhile";
                interruption.get_or_insert_with(|| why.to_owned());
            }
            if interruption.is_some() {
                self.replay.rows.discard(keys_of(number));
            }
        }
    }

    /// Adds the rows that are left to the outcomes.
    async fn conclude(&mut self) -> Result<()> {
        let mut named = Vec::new();
        for number in self.tables() {
            self.note_history(number);
            let outcome = &mut self.outcomes[number];
            let rows = &self.replay.rows;
            let mut left = outcome
                .differences
                .each_ref()
                .map(|it| MAX_LISTED_ROWS - it.labels.len());
            // Those with a label come first, because another label costs a read of the topic.
            for has_label in [true, false] {
                let is_due = |(key, _): &(&Key, _)| self.labels.contains_key(key) == has_label;
                for (key, entry) in rows.in_range(keys_of(number)).filter(is_due) {
                    let is_keyless = self.compared_tables[number].is_keyless;
                    let (kind, count) = difference(is_keyless, rows.replayed(*key), entry.found);
                    if entry.confirmations < REQUIRED_CONFIRMATIONS || count == 0 {
                        outcome.undecided += 1;
                        continue;
                    }
                    outcome.differences[kind as usize].count += count;
                    if let Some(fewer) = left[kind as usize].checked_sub(1) {
                        left[kind as usize] = fewer;
                        named.push((*key, kind));
                    }
                }
            }
        }
        self.find_labels(named.iter().map(|(key, _)| *key).collect())
            .await?;
        for (key, kind) in named {
            let rows = &mut self.outcomes[table_of(key)].differences[kind as usize];
            rows.labels.extend(self.labels.remove(&key));
        }
        Ok(())
    }

    fn note_history(&mut self, number: usize) {
        let compared = &self.compared_tables[number];
        let outcome = &mut self.outcomes[number];
        let history = &self.replay.histories[number];
        outcome.is_keyed = !compared.is_keyless;
        outcome.has_partial_rows |= history.has_partial_rows();
        outcome.is_ambiguous |= history.is_after_truncate(history.ambiguous.as_ref());
        if history.is_after_truncate(history.unusable.as_ref()) {
            outcome.unusable = Some(if compared.is_keyless {
                Unusable::NoOldRows
            } else {
                Unusable::OtherKey
            });
        }
        for (partition, start) in &self.topics.deleted {
            if partition.topic == compared.table.topic
                && history.truncate_offsets.get(partition) < Some(start)
            {
                outcome.expired = Some(partition.to_string());
            }
        }
    }

    /// Only hashes are kept, so the key of an extra row must be found in the topic again.
    async fn find_labels(&mut self, mut keys: BTreeSet<Key>) -> Result<()> {
        keys.retain(|key| !self.labels.contains_key(key));
        let topic = |key: &Key| self.compared_tables[table_of(*key)].table.topic.clone();
        let mut topics = Topics::new(
            self.comparison.context,
            keys.iter().map(topic).collect(),
            self.comparison.is_throttled,
        );
        let visit = |partition: &_, message: &_| {
            if let Some((number, record)) = self.replay.parse(partition, message)
                && let compared = &self.compared_tables[number]
                && let Some((_, Some(row))) = record.rows(&compared.table)
                && let Some(key) = keys.take(&compared.key(&row.values))
            {
                self.labels.insert(key, compared.label(&row.values));
            }
            Ok(())
        };
        topics.read(visit).await
    }
}

/// How the topic differs from the database at a key, and in how many rows.
fn difference(is_keyless: bool, replayed: u64, found: u64) -> (Difference, u64) {
    match (replayed, found) {
        _ if is_keyless && replayed < found => (Difference::Missing, found - replayed),
        _ if is_keyless => (Difference::Extra, replayed - found),
        (0, _) => (Difference::Missing, 1),
        (_, 0) => (Difference::Extra, 1),
        _ => (Difference::Different, 1),
    }
}
