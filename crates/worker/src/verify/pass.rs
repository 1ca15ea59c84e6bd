//! Compares tables with their topics, in passes that each fit into memory. A pass covers a range of [`RowId`]s,
//! which sort by table and then by the hash of the primary key.
//!
//! No lock ties a read of a table to a position in the log. So a pass replays the topics, reads the tables,
//! waits until the source has published all that the read saw, and replays that too. A row is equal if the
//! replay gives it the values that were read, at any moment of this. A table with other rows is read again,
//! to tell real differences from concurrent writes.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Result;

use super::idle_timeout::with_idle_timeout;
use super::outcome::{Difference, MAX_LISTED_ROWS, Outcome, Unusable};
use super::record::{ComparedTable, RowId, row_ids_of, table_of};
use super::replay::Replay;
use super::rows::Phase;
use super::running::RunningSource;
use super::topics::Topics;
use crate::context::Context;
use crate::database::{Database, Snapshot};

pub(super) const DEFAULT_MEMORY_KIB: u32 = 32 << 10;
pub(super) const MIN_MEMORY_KIB: u32 = 16;
/// A row differs if this many reads show it.
const REQUIRED_CONFIRMATIONS: u8 = 2;
const MAX_READS: usize = 6;
const PAUSE: Duration = Duration::from_millis(500);
/// A label is a row's key as readable text. Each read keeps this many for the rows that the topic lacks, and
/// as many for other differences, so that neither kind crowds out the other. That is more than are printed,
/// because some rows turn out to be equal.
const MAX_LABELS: usize = 4 * MAX_LISTED_ROWS;

pub(crate) struct Comparison<'a> {
    pub(crate) context: &'a Context,
    pub(crate) database: &'a dyn Database,
    pub(crate) source: RunningSource<'a>,
    pub(crate) memory_bytes: usize,
    /// Whether tables and topics are read in short pieces, with pauses between them.
    pub(crate) is_throttled: bool,
}

struct Pass<'a> {
    comparison: &'a Comparison<'a>,
    compared_tables: &'a [ComparedTable],
    outcomes: &'a mut [Outcome],
    replay: Replay<'a>,
    topics: Topics,
    labels: HashMap<RowId, String>,
}

impl Comparison<'_> {
    /// Compares the tables, in as many passes as the memory limit requires. A pass is repeated if it
    /// discovers a column that updates omit.
    pub(crate) async fn run(&self, compared_tables: &[ComparedTable]) -> Result<Vec<Outcome>> {
        let mut outcomes: Vec<_> = compared_tables.iter().map(|_| Outcome::default()).collect();
        let mut start: RowId = 0;
        // For each table, the indexes of the columns that its updates are known to omit.
        let mut carried = vec![Vec::new(); compared_tables.len()];
        while let Some(next) = compared_tables.get(table_of(start)) {
            let rest = &compared_tables[table_of(start)..];
            if start > 0 {
                tracing::info!("another pass continues with {}", next.table.name);
            }
            let mut pass = Pass {
                comparison: self,
                compared_tables,
                outcomes: &mut outcomes,
                replay: Replay::new(compared_tables, carried, start, self.memory_bytes),
                topics: Topics::new(self.context, topics(rest), self.is_throttled),
                labels: HashMap::new(),
            };
            pass.follow().await?;
            // A replay that has found another such column has wrong hashes, and is repeated from the same start.
            if !pass
                .tables()
                .any(|it| pass.replay.has_new_carried_column(it))
            {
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
    /// The indexes of the tables that have rows in this pass. They become fewer whenever a read or a replay
    /// reaches the memory limit.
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
        let mut unconfirmed: Vec<_> = self.tables().collect();
        for _ in 0..MAX_READS {
            // The fewer changes lie between the topics and the read, the fewer rows are in doubt.
            self.follow().await?;
            let mut reads = Vec::new();
            for table_index in unconfirmed {
                if self.tables().contains(&table_index)
                    && self.outcomes[table_index].interruption.is_none()
                {
                    reads.push((table_index, self.read(table_index).await));
                }
            }
            self.replay.rows.phase = Phase::Rechecking;
            self.replay.rows.free_unused();
            self.comparison.source.catch_up().await?;
            self.follow().await?;
            for (table_index, snapshot) in reads {
                if self.compared_tables[table_index].is_keyless {
                    let rows = &mut self.replay.rows;
                    rows.compare_counts(row_ids_of(table_index), snapshot.as_ref());
                }
            }
            self.drop_interrupted();
            let has_unconfirmed_rows = |table_index: &usize| {
                let mut rows = self.replay.rows.in_range(row_ids_of(*table_index));
                rows.any(|(_, entry)| entry.confirmations < REQUIRED_CONFIRMATIONS)
            };
            unconfirmed = self.tables().filter(has_unconfirmed_rows).collect();
            if unconfirmed.is_empty() {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Reads one table, and returns the read's snapshot if the database has such. A failure is noted as an
    /// interruption, and [`Self::drop_interrupted`] then discards what was compared.
    async fn read(&mut self, table_index: usize) -> Option<Snapshot> {
        let compared = &self.compared_tables[table_index];
        let replay = &mut self.replay;
        replay.rows.prepare_read(&row_ids_of(table_index));
        let rows = AtomicU64::new(0);
        let mut labels_of_missing = 0;
        let mut labels_of_others = 0;
        let mut visit = |values: &[Option<&str>]| {
            rows.fetch_add(1, Relaxed);
            if let Some(key) = replay.add_database_row(table_index, values)?
                && replay.rows.phase == Phase::Rechecking
            {
                let count = if replay.rows.in_topic(key) == 0 {
                    &mut labels_of_missing
                } else {
                    &mut labels_of_others
                };
                if *count < MAX_LABELS {
                    *count += 1;
                    self.labels.insert(key, compared.label(values));
                }
            }
            Ok(())
        };
        let comparison = self.comparison;
        let outcome = &mut self.outcomes[table_index];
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
            replay
                .rows
                .compare(row_ids_of(table_index), snapshot.as_ref());
        }
        snapshot
    }

    /// Discards the rows of each table whose comparison must begin again: its read has failed, or since the
    /// first replay it was truncated or its records have begun to omit a column, as after DDL.
    fn drop_interrupted(&mut self) {
        for table_index in self.tables() {
            let interruption = &mut self.outcomes[table_index].interruption;
            if self.replay.histories[table_index].is_outdated
                || self.replay.has_new_carried_column(table_index)
            {
                let why = "it was truncated, copied or altered meanwhile";
                interruption.get_or_insert_with(|| why.to_owned());
            }
            if interruption.is_some() {
                self.replay.rows.discard(row_ids_of(table_index));
            }
        }
    }

    /// Counts the remaining rows as differences, and chooses those that the report lists.
    async fn conclude(&mut self) -> Result<()> {
        let mut listed = Vec::new();
        for table_index in self.tables() {
            self.note_history(table_index);
            let outcome = &mut self.outcomes[table_index];
            let rows = &self.replay.rows;
            let mut free_lines = outcome
                .differences
                .each_ref()
                .map(|it| MAX_LISTED_ROWS - it.labels.len());
            // Those with a label come first, because another label costs a read of the topic.
            for has_label in [true, false] {
                let is_in_this_round =
                    |(key, _): &(&RowId, _)| self.labels.contains_key(key) == has_label;
                for (key, entry) in rows
                    .in_range(row_ids_of(table_index))
                    .filter(is_in_this_round)
                {
                    let is_keyless = self.compared_tables[table_index].is_keyless;
                    let (kind, count) =
                        difference(is_keyless, rows.in_topic(*key), entry.in_database);
                    // The counts of a keyless row can agree in a last read that overlapped a write, which proves nothing.
                    if entry.confirmations < REQUIRED_CONFIRMATIONS || count == 0 {
                        outcome.undecided += 1;
                        continue;
                    }
                    outcome.differences[kind as usize].count += count;
                    if free_lines[kind as usize] > 0 {
                        free_lines[kind as usize] -= 1;
                        listed.push((*key, kind));
                    }
                }
            }
        }
        self.find_labels(listed.iter().map(|(key, _)| *key).collect())
            .await?;
        for (key, kind) in listed {
            let rows = &mut self.outcomes[table_of(key)].differences[kind as usize];
            rows.labels.extend(self.labels.remove(&key));
        }
        Ok(())
    }

    /// Adds to a table's outcome what limits the comparison: unusable, colliding or expired records.
    fn note_history(&mut self, table_index: usize) {
        let compared = &self.compared_tables[table_index];
        let outcome = &mut self.outcomes[table_index];
        let history = &self.replay.histories[table_index];
        outcome.is_keyed = !compared.is_keyless;
        outcome.has_partial_rows |= history.has_partial_rows();
        outcome.is_ambiguous |= history.is_after_truncate(history.last_sort_key_collision.as_ref());
        if history.is_after_truncate(history.last_without_row_id.as_ref()) {
            outcome.unusable = Some(if compared.is_keyless {
                Unusable::NoOldRows
            } else {
                Unusable::OtherKey
            });
        }
        for (partition, start) in &self.topics.expired_before {
            // Expired records do not matter if a `truncate` has followed them.
            let truncate = history.truncate_offsets.get(partition);
            if partition.topic == compared.table.topic
                && truncate.is_none_or(|offset| offset < start)
            {
                outcome.expired_partition = Some(partition.to_string());
            }
        }
    }

    /// Only hashes are kept, so the key of an extra row must be found in the topic again.
    async fn find_labels(&mut self, mut keys: BTreeSet<RowId>) -> Result<()> {
        keys.retain(|key| !self.labels.contains_key(key));
        let topic = |key: &RowId| self.compared_tables[table_of(*key)].table.topic.clone();
        let mut topics = Topics::new(
            self.comparison.context,
            keys.iter().map(topic).collect(),
            self.comparison.is_throttled,
        );
        let visit = |partition: &_, message: &_| {
            if let Some((table_index, record)) = self.replay.parse(partition, message)
                && let compared = &self.compared_tables[table_index]
                && let Some(images) = record.rows(&compared.table)
                && let Some(row) = images.new
                && let Some(key) = keys.take(&compared.key(&row.values))
            {
                self.labels.insert(key, compared.label(&row.values));
            }
            Ok(())
        };
        topics.read(visit).await
    }
}

/// How the topic differs from the database at a row, and in how many rows. The two numbers count the
/// duplicates of a keyless row. Otherwise they are hashes of the row, with 0 for none.
fn difference(is_keyless: bool, in_topic: u64, in_database: u64) -> (Difference, u64) {
    match (in_topic, in_database) {
        _ if is_keyless && in_topic < in_database => (Difference::Missing, in_database - in_topic),
        _ if is_keyless => (Difference::Extra, in_topic - in_database),
        (0, _) => (Difference::Missing, 1),
        (_, 0) => (Difference::Extra, 1),
        _ => (Difference::Different, 1),
    }
}
