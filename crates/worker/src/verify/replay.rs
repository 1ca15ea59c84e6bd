//! Applies records as the manual says, for the tables of one pass.

use std::collections::HashMap;

use anyhow::Result;
use rivven_protocol::MessageData;

use super::history::{History, Places, raise};
use super::record::{Key, Row, Subject, keys_of};
use super::rows::{Effect, Origin, Rows};
use crate::broker::Partition;
use crate::change_record::{Kind, Record};

pub(crate) struct Replay<'a> {
    subjects: &'a [Subject],
    numbers: HashMap<&'a str, usize>,
    /// The columns of each table whose values are kept apart from their rows.
    carried: Vec<Vec<usize>>,
    places: Places,
    memory: usize,
    pub(crate) histories: Vec<History>,
    pub(crate) rows: Rows,
}

impl<'a> Replay<'a> {
    /// Takes as many keys from `start` on as fit into `memory` bytes.
    pub(crate) fn new(
        subjects: &'a [Subject],
        carried: Vec<Vec<usize>>,
        start: Key,
        memory: usize,
    ) -> Self {
        let names = subjects.iter().map(|subject| subject.table.name.as_str());
        Self {
            subjects,
            numbers: names.zip(0..).collect(),
            carried,
            places: Places::default(),
            memory,
            histories: subjects.iter().map(|_| History::default()).collect(),
            rows: Rows::new(start..*keys_of(subjects.len()).start()),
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
        (self.subjects[number].table.topic == partition.topic).then_some((number, record))
    }

    pub(crate) fn apply(&mut self, partition: &Partition, message: &MessageData) -> Result<()> {
        let Some((number, record)) = self.parse(partition, message) else {
            return Ok(());
        };
        let (history, metadata) = (&mut self.histories[number], &record.metadata);
        let place = self.places.make(&metadata.position, metadata.sequence);
        if record.kind == Kind::Truncate {
            let offsets = &mut history.truncate_offsets;
            offsets.insert(partition.clone(), message.offset);
            if raise(&mut history.truncated, &place) {
                history.is_outdated |= self.rows.is_closed;
                self.rows.truncate(&keys_of(number), &place);
            }
            return Ok(());
        }
        if !history.counts(Some(&place)) {
            return Ok(());
        }
        if self
            .places
            .is_taken(number, &place, record.kind, message.key.as_deref())
        {
            raise(&mut history.ambiguous, &place);
        }
        let transaction = record.recent_transaction();
        let origin = Origin { place, transaction };
        if self.change(number, &record, &origin).is_none() {
            raise(&mut self.histories[number].unusable, &origin.place);
        }
        self.fit()
    }

    /// Returns `None` if the record does not say which row it is about.
    fn change(&mut self, number: usize, record: &Record, origin: &Origin) -> Option<()> {
        let subject = &self.subjects[number];
        let (old, new) = record.rows(&subject.table)?;
        let [old_key, new_key] = [&old, &new].map(|row| Some(subject.key(&row.as_ref()?.values)));
        if subject.is_keyless {
            if record.kind != Kind::Insert && !(subject.table.logs_old_rows && old.is_some()) {
                return None;
            }
            // An update that leaves the values as they are still creates a row that is missing.
            for key in [old_key, new_key].into_iter().flatten() {
                let (removes, adds) = (old_key == Some(key), new_key == Some(key));
                self.rows.step(key, Effect { removes, adds }, origin);
            }
            return Some(());
        }
        let has_key = |row: &Row| subject.identity.iter().all(|column| row.has[*column]);
        if !has_key(new.as_ref().or(old.as_ref())?) {
            return None;
        }
        let carried = &self.carried[number];
        // An update changes the key only if the table had another key then.
        if let Some(key) = old_key.filter(|_| old_key != new_key && old.iter().all(has_key)) {
            self.rows.delete(key, !carried.is_empty(), origin);
        }
        if let Some((key, row)) = new_key.zip(new) {
            self.histories[number].note_columns(&row, &origin.place);
            let (mut digest, mut apart) = (1_u64, Vec::new());
            for (column, value) in row.values.iter().enumerate() {
                let hash = subject.hash(column, value.as_deref());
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
        let subject = &self.subjects[number];
        let key = subject.key(values);
        let Some(entry) = self.rows.entry(key) else {
            return Ok(None);
        };
        entry.found = if subject.is_keyless {
            entry.found + 1
        } else {
            let hashes = (0..).zip(values).map(|(at, it)| subject.hash(at, *it));
            hashes.fold(1, u64::wrapping_add)
        };
        self.fit().map(|()| Some(key))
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

    fn fit(&mut self) -> Result<()> {
        self.rows.fit(self.memory, || self.places.positions())
    }
}
