//! The changes that a merge reads, with the columns that the table has now.

use anyhow::{Context, Result};

use super::failure::MergeFailure;
use super::run::{Rows, Storage};
use super::texts;
use crate::sink::tables::index::{Entry, Index};
use crate::sink::tables::paths;
use crate::sink::tables::row::{Cell, Row};

pub(super) struct Input<'a> {
    pub(super) storage: &'a Storage,
    pub(super) index: &'a Index,
}

impl<'a> Input<'a> {
    /// Reads objects of one folder, without what a truncate or a dropped column has removed.
    pub(super) fn read(&self, entries: &[Entry]) -> Result<Rows<'a>> {
        let index = self.index;
        let to = &self.storage.schema;
        let Some(first) = entries.first() else {
            return Ok(Box::new(std::iter::empty()));
        };
        let version = index.versions.get(paths::schema_of(&first.name));
        let from = &version
            .context("an object has no columns: report this bug")?
            .schema;
        let columns = to.columns.iter();
        let columns: Vec<_> = columns
            .map(|it| (from.find(&it.name), &it.kind, index.dropped_at(&it.name)))
            .collect();
        let has_whole_rows = index.has_whole_rows(from);
        let convert = move |mut row: Row| {
            if row.key.is_some() != to.keyed {
                return Err(MergeFailure::Permanent(
                    "it has changes with and without a key".into(),
                ));
            }
            if !to.keyed && (!has_whole_rows || row.absent() > 0) {
                return Err(MergeFailure::Permanent(
                    "a change has neither a key nor the whole old row".into(),
                ));
            }
            let cells = columns.iter().map(|&(at, kind, dropped_at)| match at {
                Some(at) if dropped_at.is_none_or(|dropped| row.sort_key > *dropped) => {
                    let cell = std::mem::replace(&mut row.cells[at], Cell::Null);
                    texts::convert(cell, &from.columns[at].kind, kind)
                }
                _ => Cell::Null,
            });
            row.cells = cells.collect();
            Ok(row)
        };
        let needed = entries.iter().filter(|it| it.newest > index.floor);
        let rows = self.storage.read(needed.cloned().collect(), from);
        let rows = rows.filter(|row| !row.as_ref().is_ok_and(|row| row.sort_key <= index.floor));
        Ok(Box::new(rows.map(move |row| convert(row?))))
    }

    /// Visits the changes that are not merged yet.
    pub(super) fn changes(
        &self,
        mut visit: impl FnMut(Row) -> Result<(), MergeFailure>,
    ) -> Result<(), MergeFailure> {
        for Entry { name, .. } in &self.index.pages {
            let page = self.storage.folder.json::<Vec<Entry>>(name);
            let (page, _) = self.storage.runtime.block_on(page)?;
            for entry in page.ok_or_else(|| MergeFailure::bad_object(name, "missing"))? {
                for row in self.read(&[entry])? {
                    visit(row?)?;
                }
            }
        }
        Ok(())
    }
}
