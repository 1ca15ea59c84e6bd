//! The order of a table's records, and what they show besides rows: truncates, omitted columns, and changes
//! that readers cannot apply.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use super::record::Row;
use crate::broker::Partition;
use crate::change_record::Kind;

/// The number of records that [`SortKeys`] remembers at most. They take 1 MiB.
const REMEMBERED: u64 = 1 << 16;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    text: Box<str>,
    /// All positions share this, so its reference count is the number of positions in memory.
    counter: Arc<()>,
}

/// Orders changes as consumers must: by `metadata.position`, and then by `metadata.sequence`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SortKey {
    position: Arc<Position>,
    sequence: i64,
}

/// The hashes of a record's sort key and of its change.
struct Seen {
    sort_key: u64,
    change: u32,
}

/// Creates sort keys. Consecutive records share the text of their position, to save memory.
#[derive(Default)]
pub(crate) struct SortKeys {
    last: Option<Arc<Position>>,
    counter: Arc<()>,
    hasher: RandomState,
    /// A cache of recent records for [`Self::collides`]. A newer one replaces an older one in its slot.
    seen: HashMap<u16, Seen>,
}

impl SortKeys {
    pub(crate) fn make(&mut self, position: &str, sequence: i64) -> SortKey {
        let last = self.last.take().filter(|last| *last.text == *position);
        let position = last.unwrap_or_else(|| {
            Arc::new(Position {
                text: position.into(),
                counter: self.counter.clone(),
            })
        });
        SortKey {
            position: self.last.insert(position).clone(),
            sequence,
        }
    }

    pub(crate) fn positions(&self) -> usize {
        Arc::strong_count(&self.counter)
    }

    /// Whether another change of the table had this sort key. Readers would take it for a repeat.
    pub(crate) fn collides(
        &mut self,
        table: usize,
        at: &SortKey,
        kind: Kind,
        key: Option<&[u8]>,
    ) -> bool {
        let sort_key = self
            .hasher
            .hash_one((table, &at.position.text, at.sequence));
        let change = u32::try_from(self.hasher.hash_one((kind, key)) >> 32).unwrap_or(0);
        let slot = u16::try_from(sort_key % REMEMBERED).unwrap_or(0);
        let earlier = self.seen.insert(slot, Seen { sort_key, change });
        earlier.is_some_and(|earlier| earlier.sort_key == sort_key && earlier.change != change)
    }
}

/// The first change that has a column, and the last that omits it.
#[derive(Clone, Default)]
struct Column {
    first_present: Option<SortKey>,
    last_absent: Option<SortKey>,
}

#[derive(Default)]
pub(crate) struct History {
    /// The last `truncate`.
    pub(crate) truncated: Option<SortKey>,
    /// The offset of the last `truncate` in each partition.
    pub(crate) truncate_offsets: HashMap<Partition, u64>,
    /// The last change that does not say which row it is about.
    pub(crate) last_without_row_id: Option<SortKey>,
    /// The last change that has the sort key of another.
    pub(crate) last_sort_key_collision: Option<SortKey>,
    /// Whether a `truncate` arrived after the table was read.
    pub(crate) is_outdated: bool,
    columns: Vec<Column>,
}

impl History {
    pub(crate) fn is_after_truncate(&self, sort_key: Option<&SortKey>) -> bool {
        sort_key > self.truncated.as_ref()
    }

    pub(crate) fn note_columns(&mut self, row: &Row, sort_key: &SortKey) {
        self.columns.resize(row.has.len(), Column::default());
        for (column, has) in self.columns.iter_mut().zip(&row.has) {
            if !has {
                keep_later(&mut column.last_absent, sort_key);
            } else if column.first_present.as_ref().is_none_or(|it| sort_key < it) {
                column.first_present = Some(sort_key.clone());
            }
        }
    }

    /// Whether a record since the last `truncate` lacks a column.
    pub(crate) fn has_partial_rows(&self) -> bool {
        let mut columns = self.columns.iter();
        columns.any(|column| self.is_after_truncate(column.last_absent.as_ref()))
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

/// Keeps the later sort key, and returns whether that is the new one.
pub(crate) fn keep_later(last: &mut Option<SortKey>, sort_key: &SortKey) -> bool {
    let is_later = last.as_ref().is_none_or(|last| last < sort_key);
    if is_later {
        *last = Some(sort_key.clone());
    }
    is_later
}
