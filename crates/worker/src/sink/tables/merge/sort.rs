//! Sorts any number of rows in constant memory. What does not fit waits in the bucket, because a
//! worker's pod has no disk.

use std::cmp::{Ordering, Reverse};
use std::collections::VecDeque;

use anyhow::Result;

use super::failure::MergeFailure;
use super::run::{Purpose, Rows, Run, RunWriter, Storage};
use crate::sink::tables::row::Row;

const MEMORY: usize = 20 << 20;

/// Rows with the same hash come out together, the newest first.
pub(super) type Hash = [u8; 32];

pub(super) struct Hashed {
    pub(super) hash: Hash,
    pub(super) row: Row,
}

/// A sorted input, of which the next row has been read.
struct OpenRun<'a> {
    next: Hashed,
    rest: Rows<'a>,
}

/// Orders by hash, and then from the newest change to the oldest. Of the repeats of a change, the one that
/// the view prefers comes first.
fn compare(left: &Hashed, right: &Hashed) -> Ordering {
    let a = &left.row;
    let b = &right.row;
    let rank = |row: &Row| (!row.is_tombstone(), row.absent(), Reverse(row.published_at));
    left.hash
        .cmp(&right.hash)
        .then_with(|| (&b.sort_key, b.operation).cmp(&(&a.sort_key, a.operation)))
        .then_with(|| rank(a).cmp(&rank(b)))
}

pub(super) struct Sorter<'a> {
    storage: &'a Storage,
    hash: fn(&Row) -> Hash,
    rows: Vec<Hashed>,
    bytes: usize,
    runs: VecDeque<Run>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(storage: &'a Storage, hash: fn(&Row) -> Hash) -> Self {
        Self {
            storage,
            hash,
            rows: Vec::new(),
            bytes: 0,
            runs: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, row: Row) -> Result<(), MergeFailure> {
        if self.bytes >= MEMORY {
            self.spill()?;
        }
        self.bytes += row.size();
        self.rows.push(Hashed {
            hash: (self.hash)(&row),
            row,
        });
        Ok(())
    }

    /// Returns the pushed rows together with those of `sorted`, which are each in order already.
    pub(super) fn finish(mut self, mut sorted: Vec<Rows<'a>>) -> Result<Sorted<'a>, MergeFailure> {
        if self.runs.is_empty() {
            sorted.push(self.take_rows());
        } else {
            self.spill()?;
        }
        loop {
            let runs = self.take_runs();
            if self.runs.is_empty() {
                sorted.extend(runs);
                return Sorted::new(sorted, self.hash);
            }
            self.store(Sorted::new(runs, self.hash)?.map(|hashed| Ok(hashed?.row)))?;
        }
    }

    fn take_rows(&mut self) -> Rows<'a> {
        self.bytes = 0;
        self.rows.sort_unstable_by(compare);
        let rows = std::mem::take(&mut self.rows);
        Box::new(rows.into_iter().map(|hashed| Ok(hashed.row)))
    }

    /// Opens as many runs as fit into memory, and at least two.
    fn take_runs(&mut self) -> Vec<Rows<'a>> {
        let mut runs = Vec::new();
        let mut memory = 0;
        while (runs.len() < 2 || memory < MEMORY)
            && let Some(run) = self.runs.pop_front()
        {
            memory += run.memory;
            runs.push(self.storage.read(run.entries, &self.storage.schema));
        }
        runs
    }

    fn spill(&mut self) -> Result<(), MergeFailure> {
        let rows = self.take_rows();
        self.store(rows)
    }

    fn store(
        &mut self,
        rows: impl Iterator<Item = Result<Row, MergeFailure>>,
    ) -> Result<(), MergeFailure> {
        let mut writer = RunWriter::new(self.storage, Purpose::Sorting);
        for row in rows {
            writer.push(row?)?;
        }
        self.runs.push_back(writer.finish()?);
        Ok(())
    }
}

pub(super) struct Sorted<'a> {
    hash: fn(&Row) -> Hash,
    /// The inputs in descending order of their next rows, so that the last one has the row to return.
    inputs: Vec<OpenRun<'a>>,
}

impl<'a> Sorted<'a> {
    fn new(all: Vec<Rows<'a>>, hash: fn(&Row) -> Hash) -> Result<Self, MergeFailure> {
        let inputs = Vec::new();
        let mut sorted = Self { hash, inputs };
        all.into_iter().try_for_each(|rows| sorted.advance(rows))?;
        Ok(sorted)
    }

    fn advance(&mut self, mut rows: Rows<'a>) -> Result<(), MergeFailure> {
        if let Some(row) = rows.next().transpose()? {
            let next = Hashed {
                hash: (self.hash)(&row),
                row,
            };
            let at = (self.inputs).partition_point(|other| compare(&other.next, &next).is_gt());
            self.inputs.insert(at, OpenRun { next, rest: rows });
        }
        Ok(())
    }
}

impl Iterator for Sorted<'_> {
    type Item = Result<Hashed, MergeFailure>;

    fn next(&mut self) -> Option<Self::Item> {
        let OpenRun { next, rest } = self.inputs.pop()?;
        Some(self.advance(rest).map(|()| next))
    }
}
