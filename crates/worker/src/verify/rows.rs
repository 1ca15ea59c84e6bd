//! The hashes of the rows in a range of keys, from the topic and from the database. The range gets
//! shorter whenever they need too much memory. No result depends on the order of the records.
//!
//! A row is dropped as soon as both sides agree, so the entries that remain are the differences.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use anyhow::{Result, ensure};

use super::history::{SortKey, keep_later};
use super::record::Key;
use crate::database::Snapshot;

/// What an entry of a map, or a position, takes with its share of unused space.
const ITEM_BYTES: usize = 96;
/// Stands for the last `delete` among the carried values of a row.
const DELETED: usize = usize::MAX;

/// The last value of a column that updates can leave out, such as a large one in PostgreSQL.
#[derive(Clone)]
struct CarriedValue {
    sort_key: SortKey,
    hash: u64,
}

/// What the topic and the database have for one key.
#[derive(Default)]
pub(crate) struct Entry {
    /// The last change.
    sort_key: Option<SortKey>,
    transaction: Option<u32>,
    /// The row's digest in the topic, without its carried values. Without a key, a count of rows.
    replayed: u64,
    /// The same for the database, with all values.
    pub(crate) found: u64,
    /// How many reads of the table have shown a difference that no write in flight explains.
    pub(crate) confirmations: u8,
}

/// What a change does to the number of equal rows. An update can do both.
#[derive(Clone, Copy)]
pub(crate) struct Effect {
    pub(crate) removes: bool,
    pub(crate) adds: bool,
}

/// A row of a table without a key came or went.
struct Step {
    effect: Effect,
    transaction: Option<u32>,
    /// It was published after the last read of the table began.
    is_late: bool,
}

pub(crate) struct Origin {
    pub(crate) sort_key: SortKey,
    pub(crate) transaction: Option<u32>,
}

pub(crate) struct Rows {
    pub(crate) range: Range<Key>,
    entries: BTreeMap<Key, Entry>,
    /// The last value of each carried column.
    carried: BTreeMap<(Key, usize), CarriedValue>,
    /// The changes of tables without a key. Each is kept, because only its sort key distinguishes a repeated
    /// change from another equal row.
    steps: BTreeMap<(Key, Option<SortKey>), Step>,
    /// The tables have been read, so that only the rows that are still in doubt matter.
    pub(crate) has_read_tables: bool,
}

impl Rows {
    pub(crate) fn new(range: Range<Key>) -> Self {
        Self {
            range,
            entries: BTreeMap::new(),
            carried: BTreeMap::new(),
            steps: BTreeMap::new(),
            has_read_tables: false,
        }
    }

    pub(crate) fn entry(&mut self, key: Key) -> Option<&mut Entry> {
        if self.has_read_tables || !self.range.contains(&key) {
            return self.entries.get_mut(&key);
        }
        Some(self.entries.entry(key).or_default())
    }

    pub(crate) fn in_range(
        &self,
        keys: RangeInclusive<Key>,
    ) -> impl Iterator<Item = (&Key, &Entry)> {
        self.entries.range(keys)
    }

    /// Sets a row of a table with a key. The digest of a deleted row is 0.
    pub(crate) fn set(&mut self, key: Key, digest: u64, carried: &[(usize, u64)], by: &Origin) {
        let Some(entry) = self.entry(key) else { return };
        if keep_later(&mut entry.sort_key, &by.sort_key) {
            entry.replayed = digest;
            entry.transaction = by.transaction;
        }
        let found = entry.found;
        for (column, hash) in carried {
            let new = CarriedValue {
                sort_key: by.sort_key.clone(),
                hash: *hash,
            };
            let last = self.carried.entry((key, *column)).or_insert(new.clone());
            if last.sort_key < new.sort_key {
                *last = new;
            }
        }
        // The read saw a change that had not been published yet.
        if self.has_read_tables && self.replayed(key) == found {
            self.entries.remove(&key);
        }
    }

    pub(crate) fn delete(&mut self, key: Key, has_carried: bool, by: &Origin) {
        let marker: &[_] = if has_carried { &[(DELETED, 0)] } else { &[] };
        self.set(key, 0, marker, by);
    }

    /// Adds or removes one row of a table without a key.
    pub(crate) fn step(&mut self, key: Key, effect: Effect, by: &Origin) {
        let Some(entry) = self.entry(key) else { return };
        keep_later(&mut entry.sort_key, &by.sort_key);
        let at = (key, Some(by.sort_key.clone()));
        self.steps.entry(at).or_insert(Step {
            effect,
            transaction: by.transaction,
            is_late: self.has_read_tables,
        });
    }

    pub(crate) fn truncate(&mut self, keys: &RangeInclusive<Key>, at: &SortKey) {
        let is_older = |sort_key: Option<&SortKey>| sort_key <= Some(at);
        self.entries
            .extract_if(keys.clone(), |_, entry| is_older(entry.sort_key.as_ref()))
            .for_each(drop);
        self.carried
            .extract_if(within(keys), |_, value| is_older(Some(&value.sort_key)))
            .for_each(drop);
        self.steps
            .extract_if(within(keys), |(_, sort_key), _| is_older(sort_key.as_ref()))
            .for_each(drop);
    }

    /// The digest of a row in the topic. For a table without a key, the count of the last comparison.
    pub(crate) fn replayed(&self, key: Key) -> u64 {
        let digest = self.entries.get(&key).map_or(0, |entry| entry.replayed);
        with_carried(&self.carried, key, digest)
    }

    /// Forgets what the last read of a table has found. Call it before each read.
    pub(crate) fn forget_found(&mut self, keys: &RangeInclusive<Key>) {
        for (_, entry) in self.entries.range_mut(keys.clone()) {
            entry.found = 0;
        }
        for (_, step) in self.steps.range_mut(within(keys)) {
            step.is_late = false;
        }
    }

    /// Drops the equal rows of a table with a key, right after it was read. The others are dropped
    /// when a later record makes them equal.
    pub(crate) fn compare(&mut self, keys: RangeInclusive<Key>, snapshot: Option<&Snapshot>) {
        let is_equal = |key: &Key, entry: &mut Entry| {
            // A commit that waits for a standby is published before queries see it.
            entry.confirmations += u8::from(sees(snapshot, entry.transaction));
            with_carried(&self.carried, *key, entry.replayed) == entry.found
        };
        self.entries.extract_if(keys, is_equal).for_each(drop);
    }

    /// Drops the equal rows of a table without a key, once the topic has every change that the read
    /// saw. A later count that happens to fit proves nothing here: the error would still be in it.
    pub(crate) fn compare_counts(&mut self, keys: RangeInclusive<Key>, read: Option<&Snapshot>) {
        let is_equal = |key: &Key, entry: &mut Entry| {
            let mut count = 0_u64;
            let mut is_certain = true;
            for (_, step) in self.steps.range(within(&(*key..=*key))) {
                if sees(read, step.transaction) {
                    is_certain &= read.is_some() || !step.is_late;
                    count = count.saturating_sub(step.effect.removes.into());
                    count += u64::from(step.effect.adds);
                }
            }
            entry.replayed = count;
            entry.confirmations += u8::from(is_certain);
            is_certain && count == entry.found
        };
        self.entries.extract_if(keys, is_equal).for_each(drop);
    }

    pub(crate) fn discard(&mut self, keys: RangeInclusive<Key>) {
        self.entries.extract_if(keys, |_, _| true).for_each(drop);
    }

    /// Frees what belongs to rows that are no longer in doubt.
    pub(crate) fn free_unused(&mut self) {
        let entries = &self.entries;
        self.carried.retain(|(key, _), _| entries.contains_key(key));
        self.steps.retain(|(key, _), _| entries.contains_key(key));
    }

    /// Leaves the last keys to the next pass until the rest fits.
    pub(crate) fn shrink_to_memory(
        &mut self,
        bytes: usize,
        positions: impl Fn() -> usize,
    ) -> Result<()> {
        let is_full = |rows: &Self| {
            let items = rows.entries.len() + rows.carried.len() + rows.steps.len() + positions();
            items * ITEM_BYTES > bytes
        };
        while is_full(self) {
            let kept = self.entries.len() * 7 / 8;
            ensure!(
                kept > 0,
                "a table without a visible key has too many changes of equal rows: raise --memory-kib"
            );
            self.range.end = self.entries.keys().nth(kept).copied().unwrap_or_default();
            self.entries.split_off(&self.range.end);
            self.free_unused();
        }
        Ok(())
    }
}

/// The pairs that begin with one of the keys.
fn within<T: Default>(keys: &RangeInclusive<Key>) -> Range<(Key, T)> {
    (*keys.start(), T::default())..(keys.end() + 1, T::default())
}

fn sees(snapshot: Option<&Snapshot>, transaction: Option<u32>) -> bool {
    snapshot
        .zip(transaction)
        .is_none_or(|(sees, transaction)| sees(transaction))
}

fn with_carried(carried: &BTreeMap<(Key, usize), CarriedValue>, key: Key, digest: u64) -> u64 {
    if digest == 0 {
        return 0;
    }
    let deleted = carried.get(&(key, DELETED)).map(|value| &value.sort_key);
    carried
        .range((key, 0)..(key, DELETED))
        .filter(|(_, value)| Some(&value.sort_key) > deleted)
        .fold(digest, |digest, (_, value)| digest.wrapping_add(value.hash))
}
