//! Rebuilds the rows of tables from their records, as a correct consumer would, but keeps only hashes.
//!
//! A column is *carried* if updates can omit it, like a large value in PostgreSQL. Its value may then come
//! from an older record than the rest of its row, so it is hashed separately.

use std::collections::HashMap;

use anyhow::Result;
use rivven_protocol::MessageData;

use super::history::{History, SortKeys, keep_later};
use super::record::{ComparedTable, Key, Row, keys_of};
use super::rows::{Effect, Origin, Rows};
use crate::broker::Partition;
use crate::change_record::{Kind, Record};

pub(crate) struct Replay<'a> {
    compared_tables: &'a [ComparedTable],
    numbers: HashMap<&'a str, usize>,
    /// The columns of each table whose values are kept apart from their rows.
    carried: Vec<Vec<usize>>,
    sort_keys: SortKeys,
    memory: usize,
    pub(crate) histories: Vec<History>,
    pub(crate) rows: Rows,
}

impl<'a> Replay<'a> {
    /// Takes as many keys from `start` on as fit into `memory` bytes.
    pub(crate) fn new(
        compared_tables: &'a [ComparedTable],
        carried: Vec<Vec<usize>>,
        start: Key,
        memory: usize,
    ) -> Self {
        let names = compared_tables
            .iter()
            .map(|compared| compared.table.name.as_str());
        Self {
            compared_tables,
            numbers: names.zip(0..).collect(),
            carried,
            sort_keys: SortKeys::default(),
            memory,
            histories: compared_tables.iter().map(|_| History::default()).collect(),
            rows: Rows::new(start..*keys_of(compared_tables.len()).start()),
        }
    }

    /// The record and the number of its table, unless it is about something else.
    pub(crate) fn parse<'m>(
        &self,
        partition: &Partition,
        message: &'m MessageData,
    ) -> Option<(usize, Record<'m>)> {
        let record: Record = serde_json::from_slice(&message.value).ok()?;
        let number = *self.numbers.get(&*record.stream)?;
        (self.compared_tables[number].table.topic == partition.topic).then_some((number, record))
    }

    pub(crate) fn apply(&mut self, partition: &Partition, message: &MessageData) -> Result<()> {
        let Some((number, record)) = self.parse(partition, message) else {
            return Ok(());
        };
        let history = &mut self.histories[number];
        let metadata = &record.metadata;
        let sort_key = self.sort_keys.make(&metadata.position, metadata.sequence);
        if record.kind == Kind::Truncate {
            let offsets = &mut history.truncate_offsets;
            offsets.insert(partition.clone(), message.offset);
            if keep_later(&mut history.truncated, &sort_key) {
                history.is_outdated |= self.rows.has_read_tables;
                self.rows.truncate(&keys_of(number), &sort_key);
            }
            return Ok(());
        }
        if !history.is_after_truncate(Some(&sort_key)) {
            return Ok(());
        }
        if self
            .sort_keys
            .collides(number, &sort_key, record.kind, message.key.as_deref())
        {
            keep_later(&mut history.ambiguous, &sort_key);
        }
        let transaction = record.recent_transaction();
        let origin = Origin {
            sort_key,
            transaction,
        };
        if self.change(number, &record, &origin).is_none() {
            keep_later(&mut self.histories[number].unusable, &origin.sort_key);
        }
        self.shrink_to_memory()
    }

    /// Returns `None` if the record does not say which row it is about.
    fn change(&mut self, number: usize, record: &Record, origin: &Origin) -> Option<()> {
        let compared = &self.compared_tables[number];
        let (old, new) = record.rows(&compared.table)?;
        let [old_key, new_key] = [&old, &new].map(|row| Some(compared.key(&row.as_ref()?.values)));
        if compared.is_keyless {
            if record.kind != Kind::Insert && !(compared.table.logs_old_rows && old.is_some()) {
                return None;
            }
            // An update that leaves the values as they are still creates a row that is missing.
            for key in [old_key, new_key].into_iter().flatten() {
                let removes = old_key == Some(key);
                let adds = new_key == Some(key);
                self.rows.step(key, Effect { removes, adds }, origin);
            }
            return Some(());
        }
        let has_key = |row: &Row| compared.identity.iter().all(|column| row.has[*column]);
        if !has_key(new.as_ref().or(old.as_ref())?) {
            return None;
        }
        let carried = &self.carried[number];
        // An update changes the key only if the table had another key then.
        if let Some(key) = old_key.filter(|_| old_key != new_key && old.iter().all(has_key)) {
            self.rows.delete(key, !carried.is_empty(), origin);
        }
        if let Some((key, row)) = new_key.zip(new) {
            self.histories[number].note_columns(&row, &origin.sort_key);
            let mut digest = 1_u64;
            let mut apart = Vec::new();
            for (column, value) in row.values.iter().enumerate() {
                let hash = compared.hash(column, value.as_deref());
                if !carried.contains(&column) {
                    digest = digest.wrapping_add(hash);
                } else if row.has[column] {
                    apart.push((column, hash));
                }
            }
            self.rows.set(key, digest, &apart, origin);
        }
        Some(())
    }

    /// Notes a row of the database. Returns its key if it belongs to this pass.
    pub(crate) fn find(&mut self, number: usize, values: &[Option<&str>]) -> Result<Option<Key>> {
        let compared = &self.compared_tables[number];
        let key = compared.key(values);
        let Some(entry) = self.rows.entry(key) else {
            return Ok(None);
        };
        entry.found = if compared.is_keyless {
            entry.found + 1
        } else {
            let hashes = (0..).zip(values).map(|(at, it)| compared.hash(at, *it));
            hashes.fold(1, u64::wrapping_add)
        };
        self.shrink_to_memory().map(|()| Some(key))
    }

    /// Whether the table's rows are wrong, because a column was not known to be carried.
    pub(crate) fn has_missed_values(&self, number: usize) -> bool {
        let carried = self.histories[number].carried_columns();
        !carried.iter().all(|it| self.carried[number].contains(it))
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
            .shrink_to_memory(self.memory, || self.sort_keys.positions())
    }
}
