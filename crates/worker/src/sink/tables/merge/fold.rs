//! Reduces the changes of a table to its rows, by the same rules as the view.

use std::collections::BTreeSet;

use anyhow::Result;
use chrono::Utc;
use sha2::{Digest, Sha256};

use super::failure::{LACKS_LARGE_VALUES, MergeFailure};
use super::input::Input;
use super::run::{Purpose, RunWriter};
use super::sort::Hashed;
use super::sort::{Hash, Sorter};
use crate::sink::tables::index::Entry;
use crate::sink::tables::numeric::Digits;
use crate::sink::tables::row::{Cell, Operation, Row};
use crate::sink::tables::schema::Schema;

/// How long a removed row is remembered, so that a repeated insert does not bring it back. Three days cover
/// what a source repeats after a restore from a daily backup.
const TOMBSTONE_MILLIS: i64 = 3 * 86_400_000;
/// How long a merge waits for the change that removes a row without its large values.
const INCOMPLETE_MILLIS: i64 = 600_000;

pub(super) struct Folded {
    pub(super) rows: Vec<Entry>,
    pub(super) tombstones: Vec<Entry>,
    pub(super) digits: Digits,
}

pub(super) fn fold(input: &Input<'_>, numeric: &BTreeSet<String>) -> Result<Folded, MergeFailure> {
    let mut output = Output {
        schema: &input.storage.schema,
        numeric,
        now: Utc::now().timestamp_millis(),
        rows: RunWriter::new(input.storage, Purpose::Result),
        tombstones: RunWriter::new(input.storage, Purpose::Result),
        digits: Digits::default(),
    };
    if output.schema.keyed {
        by_key(input, &mut output)?;
    } else {
        by_values(input, &mut output)?;
    }
    Ok(Folded {
        rows: output.rows.finish()?.entries,
        tombstones: output.tombstones.finish()?.entries,
        digits: output.digits,
    })
}

struct Output<'a> {
    schema: &'a Schema,
    numeric: &'a BTreeSet<String>,
    now: i64,
    rows: RunWriter<'a>,
    tombstones: RunWriter<'a>,
    digits: Digits,
}

impl Output<'_> {
    fn keep(&mut self, row: Row) -> Result<()> {
        self.digits.count(self.schema, self.numeric, &row);
        self.rows.push(row)
    }

    fn remove(&mut self, hash: &Hash, mut row: Row) -> Result<()> {
        if !row.is_tombstone() {
            row.cells.fill(Cell::Null);
            row.key = row.key.map(|_| hex::encode(hash));
            row.offset = None;
            row.published_at = self.now;
        }
        if self.now - row.published_at > TOMBSTONE_MILLIS {
            return Ok(());
        }
        self.tombstones.push(row)
    }
}

/// Merged rows are stored in the order of this hash, so it must not change.
fn hash_key(row: &Row) -> Hash {
    let key = row.key.as_deref().unwrap_or_default();
    if row.is_tombstone() {
        let hash = hex::decode(key)
            .ok()
            .and_then(|bytes| bytes.try_into().ok());
        return hash.unwrap_or_default();
    }
    Sha256::digest(key).into()
}

fn hash_values(row: &Row) -> Hash {
    let mut hash = Sha256::new();
    for text in row.cells.iter().map(Cell::text) {
        hash.update(text.map_or(u64::MAX, |it| it.len() as u64).to_le_bytes());
        hash.update(text.unwrap_or_default());
    }
    hash.finalize().into()
}

/// Keeps the newest change of each key, and fills the values that it omits from older ones.
fn by_key(input: &Input<'_>, output: &mut Output<'_>) -> Result<(), MergeFailure> {
    let index = input.index;
    let mut sorter = Sorter::new(input.storage, hash_key);
    input.changes(|row| sorter.push(row))?;
    let merged = vec![input.read(&index.rows)?, input.read(&index.tombstones)?];
    let mut changes = sorter.finish(merged)?.peekable();
    while let Some(Hashed { hash, mut row }) = changes.next().transpose()? {
        // The oldest operation that was applied. Those before an insert are of another row.
        let mut oldest = row.operation;
        while let Some(older) = changes.next_if(|it| !matches!(it, Ok(it) if it.hash != hash)) {
            let older = older?.row;
            if oldest == Operation::Update && older.operation.sets_row() {
                oldest = older.operation;
                for (cell, older) in row.cells.iter_mut().zip(older.cells) {
                    if *cell == Cell::Absent {
                        *cell = older;
                    }
                }
            }
        }
        if !row.operation.sets_row() {
            output.remove(&hash, row)?;
        } else if oldest == Operation::Insert && row.absent() > 0 {
            // The values are under the old key, which the merge would erase. A source leaves them out
            // only if a later change has removed the row.
            return Err(if output.now - row.published_at > INCOMPLETE_MILLIS {
                MergeFailure::Permanent(LACKS_LARGE_VALUES.to_owned())
            } else {
                MergeFailure::Postponed
            });
        } else {
            output.keep(row)?;
        }
    }
    Ok(())
}

/// Merges a table without a key. A first sort drops repeated changes, and a second brings equal rows
/// together, where each removal cancels one of them.
fn by_values(input: &Input<'_>, output: &mut Output<'_>) -> Result<(), MergeFailure> {
    let index = input.index;
    let storage = input.storage;
    // A tombstone has no values, so only the order of sort keys brings it next to its repeats.
    let mut by_sort_key = Sorter::new(storage, |_| Hash::default());
    input.changes(|row| by_sort_key.push(row))?;
    for row in input
        .read(&index.rows)?
        .chain(input.read(&index.tombstones)?)
    {
        by_sort_key.push(row?)?;
    }
    let mut sorter = Sorter::new(storage, hash_values);
    let mut last = None;
    let mut is_before_copy = false;
    for change in by_sort_key.finish(Vec::new())? {
        let Hashed { hash, row } = change?;
        is_before_copy |= row.snapshot;
        if is_before_copy && !row.snapshot {
            return Err(MergeFailure::Permanent(
                "it has no key and changed during its copy".into(),
            ));
        }
        let identity = Some((row.sort_key.clone(), row.operation));
        // A source repeats changes after a restart.
        if identity == last {
            continue;
        }
        last = identity;
        if row.is_tombstone() {
            output.remove(&hash, row)?;
        } else {
            sorter.push(row)?;
        }
    }

    let mut values = None;
    let mut removals = 0_u64;
    for change in sorter.finish(Vec::new())? {
        let Hashed { hash, row } = change?;
        if values.replace(hash) != Some(hash) {
            removals = 0;
        }
        // A change removes the newest of the earlier rows with its old values.
        if !row.operation.sets_row() {
            removals += 1;
            output.remove(&hash, row)?;
        } else if removals > 0 {
            removals -= 1;
            output.remove(&hash, row)?;
        } else {
            output.keep(row)?;
        }
    }
    Ok(())
}
