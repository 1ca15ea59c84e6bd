//! What the records of a table say beyond its rows.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use super::record::Row;
use crate::broker::Partition;
use crate::change_record::Kind;

/// The number of records that [`Places`] remembers at most. They take 1 MiB.
const REMEMBERED: u64 = 1 << 16;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    text: Box<str>,
    /// Its count of references is the number of positions in memory.
    counter: Arc<()>,
}

/// Sorts as the manual says: by position, and then by sequence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    position: Arc<Position>,
    sequence: i64,
}

/// The hashes of a record's sort key and of its change.
struct Seen {
    place: u64,
    change: u32,
}

/// Makes places. Records that follow each other share their position, to save memory.
#[derive(Default)]
pub(crate) struct Places {
    last: Option<Arc<Position>>,
    counter: Arc<()>,
    hasher: RandomState,
    /// Hashes of a place and of its record. A newer one replaces an older one.
    seen: HashMap<u16, Seen>,
}

impl Places {
    pub(crate) fn make(&mut self, position: &str, sequence: i64) -> Place {
        let last = self.last.take().filter(|last| *last.text == *position);
        let position = last.unwrap_or_else(|| {
            Arc::new(Position {
                text: position.into(),
                counter: self.counter.clone(),
            })
        });
        Place {
            position: self.last.insert(position).clone(),
            sequence,
        }
    }

    pub(crate) fn positions(&self) -> usize {
        Arc::strong_count(&self.counter)
    }

    /// Whether another change of the table had this place. Readers would take it for a repeat.
    pub(crate) fn is_taken(
        &mut self,
        table: usize,
        at: &Place,
        kind: Kind,
        key: Option<&[u8]>,
    ) -> bool {
        let place = self
            .hasher
            .hash_one((table, &at.position.text, at.sequence));
        let change = u32::try_from(self.hasher.hash_one((kind, key)) >> 32).unwrap_or(0);
        let slot = u16::try_from(place % REMEMBERED).unwrap_or(0);
        let earlier = self.seen.insert(slot, Seen { place, change });
        earlier.is_some_and(|earlier| earlier.place == place && earlier.change != change)
    }
}

#[derive(Clone, Default)]
struct Column {
    first_present: Option<Place>,
    last_absent: Option<Place>,
}

#[derive(Default)]
pub(crate) struct History {
    /// The last `truncate`.
    pub(crate) truncated: Option<Place>,
    /// The offset of the last `truncate` in each partition.
    pub(crate) truncate_offsets: HashMap<Partition, u64>,
    /// The last change that does not say which row it is about.
    pub(crate) unusable: Option<Place>,
    /// The last change that has the place of another.
    pub(crate) ambiguous: Option<Place>,
    /// Whether a `truncate` arrived after the table was read.
    pub(crate) is_outdated: bool,
    columns: Vec<Column>,
}

impl History {
    pub(crate) fn counts(&self, place: Option<&Place>) -> bool {
        place > self.truncated.as_ref()
    }

    pub(crate) fn note_columns(&mut self, row: &Row, place: &Place) {
        self.columns.resize(row.has.len(), Column::default());
        for (column, has) in self.columns.iter_mut().zip(&row.has) {
            if !has {
                raise(&mut column.last_absent, place);
            } else if column.first_present.as_ref().is_none_or(|it| place < it) {
                column.first_present = Some(place.clone());
            }
        }
    }

    /// Whether a record since the last `truncate` lacks a column.
    pub(crate) fn has_partial_rows(&self) -> bool {
        let mut columns = self.columns.iter();
        columns.any(|column| self.counts(column.last_absent.as_ref()))
    }

    /// The columns whose value can come from an older record than the rest of its row, such as a
    /// large value that an update left alone. A column that was only added is not among them.
    pub(crate) fn carried_columns(&self) -> Vec<usize> {
        let is_carried = |index: &usize| {
            let column = &self.columns[*index];
            column.first_present.is_some() && column.first_present < column.last_absent
        };
        (0..self.columns.len()).filter(is_carried).collect()
    }
}

/// Keeps the later place, and returns whether that is the new one.
pub(crate) fn raise(last: &mut Option<Place>, place: &Place) -> bool {
    let is_later = last.as_ref() < Some(place);
    if is_later {
        *last = Some(place.clone());
    }
    is_later
}
