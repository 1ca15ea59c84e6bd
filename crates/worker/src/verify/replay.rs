//! Rebuilds the rows of tables from their records, as a correct consumer would, but keeps only hashes.
//!
//! A column is *carried* if updates can omit it, like a large value in PostgreSQL. Its value may then come
//! from an older record than the rest of its row, so it is hashed separately.

use std::collections::HashMap;

use anyhow::Result;
use rivven_protocol::MessageData;

use super::history::{History, SortKeys, keep_later};
use super::record::Images;
use super::record::{ComparedTable, Row, RowId, row_ids_of};
use super::rows::{ChangeSource, Effect, Rows};
use super::rows::{ColumnHash, Phase};
use crate::broker::Partition;
use crate::change_record::{Kind, Record};

pub(crate) struct Replay<'a> {
    compared_tables: &'a [ComparedTable],
    table_indexes: HashMap<&'a str, usize>,
    /// The columns of each table whose values are kept apart from their rows.
    carried: Vec<Vec<usize>>,
    sort_keys: SortKeys,
    memory_bytes: usize,
    pub(crate) histories: Vec<History>,
    pub(crate) rows: Rows,
}

impl<'a> Replay<'a> {
    /// Takes as many keys from `start` on as fit into `memory_bytes` bytes.
    pub(crate) fn new(
        compared_tables: &'a [ComparedTable],
        carried: Vec<Vec<usize>>,
        start: RowId,
        memory_bytes: usize,
    ) -> Self {
        let names = compared_tables
            .iter()
            .map(|compared| compared.table.name.as_str());
        Self {
            compared_tables,
            table_indexes: names.zip(0..).collect(),
            carried,
            sort_keys: SortKeys::default(),
            memory_bytes,
            histories: compared_tables.iter().map(|_| History::default()).collect(),
            rows: Rows::new(start..*row_ids_of(compared_tables.len()).start()),
        }
    }

    /// The record and the number of its table, unless it is about something else.
    pub(crate) fn parse<'m>(
        &self,
        partition: &Partition,
        message: &'m MessageData,
    ) -> Option<(usize, Record<'m>)> {
        let record: Record = serde_json::from_slice(&message.value).ok()?;
        let table_index = *self.table_indexes.get(&*record.stream)?;
        (self.compared_tables[table_index].table.topic == partition.topic)
            .then_some((table_index, record))
    }

    pub(crate) fn apply(&mut self, partition: &Partition, message: &MessageData) -> Result<()> {
        let Some((table_index, record)) = self.parse(partition, message) else {
            return Ok(());
        };
        let history = &mut self.histories[table_index];
        let metadata = &record.metadata;
        let sort_key = self.sort_keys.make(&metadata.position, metadata.sequence);
        if record.kind == Kind::Truncate {
            let offsets = &mut history.truncate_offsets;
            offsets.insert(partition.clone(), message.offset);
            if keep_later(&mut history.truncated, &sort_key) {
                history.is_outdated |= self.rows.phase == Phase::Rechecking;
                self.rows.truncate(&row_ids_of(table_index), &sort_key);
            }
            return Ok(());
        }
        if !history.is_after_truncate(Some(&sort_key)) {
            return Ok(());
        }
        if self
            .sort_keys
            .collides(table_index, &sort_key, record.kind, message.key.as_deref())
        {
            keep_later(&mut history.last_sort_key_collision, &sort_key);
        }
        let transaction = record.recent_transaction();
        let origin = ChangeSource {
            sort_key,
            transaction,
        };
        if self.change(table_index, &record, &origin).is_none() {
            keep_later(
                &mut self.histories[table_index].last_without_row_id,
                &origin.sort_key,
            );
        }
        self.shrink_to_memory()
    }

    /// Returns `None` if the record does not say which row it is about.
    fn change(&mut self, table_index: usize, record: &Record, origin: &ChangeSource) -> Option<()> {
        let compared = &self.compared_tables[table_index];
        let Images { old, new } = record.rows(&compared.table)?;
        let [old_key, new_key] = [&old, &new].map(|row| Some(compared.key(&row.as_ref()?.values)));
        if compared.is_keyless {
            if record.kind != Kind::Insert && !(compared.table.logs_old_rows && old.is_some()) {
                return None;
            }
            for key in [old_key, new_key].into_iter().flatten() {
                let effect = if old_key == new_key {
                    Effect::Rewrite
                } else if old_key == Some(key) {
                    Effect::Remove
                } else {
                    Effect::Add
                };
                self.rows.add_keyless_change(key, effect, origin);
            }
            return Some(());
        }
        let has_key = |row: &Row| compared.identity.iter().all(|column| row.has[*column]);
        if !has_key(new.as_ref().or(old.as_ref())?) {
            return None;
        }
        let carried = &self.carried[table_index];
        // An update changes the key only if the table had another key then.
        if old_key != new_key
            && old.iter().all(has_key)
            && let Some(key) = old_key
        {
            self.rows.delete(key, !carried.is_empty(), origin);
        }
        if let Some((key, row)) = new_key.zip(new) {
            self.histories[table_index].note_columns(&row, &origin.sort_key);
            let mut digest = 1_u64;
            let mut apart = Vec::new();
            for (column, value) in row.values.iter().enumerate() {
                let hash = compared.hash(column, value.as_deref());
                if !carried.contains(&column) {
                    digest = digest.wrapping_add(hash);
                } else if row.has[column] {
                    apart.push(ColumnHash { column, hash });
                }
            }
            self.rows.set(key, digest, &apart, origin);
        }
        Some(())
    }

    /// Records a row that was read from the database. Returns its ID, unless it belongs to another pass or is
    /// already known to be equal.
    pub(crate) fn add_database_row(
        &mut self,
        table_index: usize,
        values: &[Option<&str>],
    ) -> Result<Option<RowId>> {
        let compared = &self.compared_tables[table_index];
        let key = compared.key(values);
        let Some(entry) = self.rows.tracked_entry(key) else {
            return Ok(None);
        };
        entry.in_database = if compared.is_keyless {
            entry.in_database + 1
        } else {
            let hashes = (0..).zip(values).map(|(at, it)| compared.hash(at, *it));
            hashes.fold(1, u64::wrapping_add)
        };
        self.shrink_to_memory().map(|()| Some(key))
    }

    /// Whether the table's rows are wrong, because a column was not known to be carried.
    pub(crate) fn has_new_carried_column(&self, table_index: usize) -> bool {
        let carried = self.histories[table_index].carried_columns();
        !carried
            .iter()
            .all(|it| self.carried[table_index].contains(it))
    }

    /// The carried columns for the next replay.
    pub(crate) fn carried(&self) -> Vec<Vec<usize>> {
        let mut all = self.carried.clone();
        for (known, history) in all.iter_mut().zip(&self.histories) {
            known.extend(history.carried_columns());
            known.sort_unstable();
            known.dedup();
        }
        all
    }

    fn shrink_to_memory(&mut self) -> Result<()> {
        self.rows
            .shrink_to_memory(self.memory_bytes, || self.sort_keys.positions())
    }
}
