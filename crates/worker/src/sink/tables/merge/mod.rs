//! Merges the objects of each table into its current rows, beside the delivery of new changes.
//!
//! A merge writes new objects, and one conditional write of the index puts them in the place of the old
//! ones. It counts as unfinished until its last step, so after a kill it is repeated.

mod cleanup;
mod decode;
mod export;
mod failure;
mod fold;
mod input;
mod run;
mod sort;
mod texts;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use chrono::Utc;
use tokio::runtime::Handle;

pub(super) use self::cleanup::History;
pub(super) use self::failure::LACKS_LARGE_VALUES;
use self::failure::MergeFailure;
use self::input::Input;
use self::run::Storage;
use super::catalog::Catalog;
use super::folder::Folder;
use super::index::Index;
use super::index::VisibleSchema;
use super::paths::CURRENT;
use super::table::Table;
use crate::sink::formats::Compression;

/// How a merge has ended without an error.
pub(super) enum Outcome {
    /// The index has the merged rows or the reason why there are none, or there was nothing to merge.
    Finished,
    /// The table is merged, and has more history than one turn deletes.
    Deleting(History),
    /// The merge waits for a change that is on its way.
    Postponed,
}

#[derive(Clone, Copy)]
pub(crate) struct MergeSettings {
    pub(crate) interval: Duration,
    /// The setting `delete_merged`.
    pub(crate) deletes: bool,
    pub(crate) compression: Compression,
}

impl MergeSettings {
    /// Why a table needs a merge even if no row changes. History is deleted only after a merge, because that
    /// proves that the merged rows are still readable.
    pub(super) async fn cause_to_merge(
        self,
        catalog: &Catalog,
        folder: &Folder,
    ) -> Result<Option<&'static str>> {
        let index = Table::read(folder.clone()).await?.index;
        Ok(if index.merge == 0 || !index.can_merge() {
            None
        } else if index.unmergeable.is_some() {
            // The user may have restored a missing object.
            Some("its last merge has failed")
        } else if !folder.has(CURRENT).await? {
            Some("its folder current is missing")
        } else if self.deletes && History::exists(catalog, folder).await? {
            Some("delete_merged is set, and it has old changes")
        } else {
            None
        })
    }

    /// Merges one table, and deletes what is no longer needed. It blocks its thread.
    pub(super) fn merge(self, catalog: &Catalog, folder: &Folder) -> Result<Outcome> {
        let runtime = Handle::current();
        let Some(index) = runtime.block_on(begin(catalog, folder))? else {
            return Ok(Outcome::Finished);
        };
        let (unfit, unmergeable) = match self.write(catalog, folder, &index) {
            Ok(unfit) => (Some(unfit), None),
            Err(MergeFailure::Permanent(cause)) => (None, Some(cause)),
            Err(MergeFailure::Postponed) => return Ok(Outcome::Postponed),
            Err(MergeFailure::Retriable(error)) => return Err(error),
        };
        runtime.block_on(async {
            cleanup::delete_unlisted_results(folder, index.merge).await?;
            let rest = if self.deletes && unmergeable.is_none() {
                History::begin_deleting(catalog, folder).await?
            } else {
                None
            };
            let finish = |Table { index: now, .. }: &mut Table| {
                now.is_merging &= now.merge != index.merge;
                now.unmergeable = unmergeable.filter(|_| now.floor == index.floor);
                let newest = index.newest().map(|it| &it.sort_key).max();
                if let (Some(unfit), Some(newest)) = (&unfit, newest)
                    && *newest > now.floor
                {
                    now.misfits.note_merge(&index.misfits, unfit, newest);
                }
                Ok(())
            };
            catalog.update(folder, finish).await?;
            Ok(rest.map_or(Outcome::Finished, Outcome::Deleting))
        })
    }

    /// Computes the current rows, puts them into the index, and exports them to `current/`. Returns the columns
    /// in which a row has a value that does not fit.
    fn write(
        self,
        catalog: &Catalog,
        folder: &Folder,
        index: &Index,
    ) -> Result<BTreeSet<String>, MergeFailure> {
        let started = Instant::now();
        let VisibleSchema { id, schema, newest } =
            index.current().context("no columns: report this bug")?;
        let storage = &Storage {
            runtime: Handle::current(),
            folder: folder.clone(),
            compression: self.compression,
            merge: index.merge,
            schema: schema.clone(),
            id: id.clone(),
            written: Cell::default(),
        };
        let result = fold::fold(&Input { storage, index }, &newest.numeric)?;
        let replace = |Table { index: now, .. }: &mut Table| {
            // The later merge may have deleted the objects of this one.
            ensure!(
                now.merge == index.merge,
                "another sink merges it too: give each sink its own prefix"
            );
            now.pages.retain(|page| !index.pages.contains(page));
            now.digits.extend(&result.digits);
            now.rows = result.rows;
            now.tombstones = result.tombstones;
            Ok(())
        };
        let now = storage.runtime.block_on(catalog.update(folder, replace))?;
        let shown = now
            .for_readers(schema, &newest.numeric)
            .with_text(&now.text_types);
        let unfit = export::export(storage, now.rows, &shown)?;
        tracing::info!("merged {} in {:.1?}", folder.path, started.elapsed());
        Ok(unfit)
    }
}

/// Claims the next merge of a table, unless it cannot be merged now. Returns the index to merge, whose
/// changes have all been moved to pages, so that later ones stay apart.
async fn begin(catalog: &Catalog, folder: &Folder) -> Result<Option<Index>> {
    // Doing this first keeps a sink that may not delete from filling the bucket.
    let last = Table::read(folder.clone()).await?.index.merge;
    if last > 0 {
        cleanup::delete_unlisted_results(folder, last - 1).await?;
    }
    let claim = |table: &mut Table| {
        if table.index.can_merge() {
            table.move_changes_to_page(1)?;
            let index = &mut table.index;
            // With the time, names stay unique even if the index was deleted.
            index.merge = Utc::now().timestamp_millis().max(index.merge + 1);
            index.is_merging = true;
            index.changed_at = None;
        }
        Ok(())
    };
    Ok(Some(catalog.update(folder, claim).await?).filter(Index::can_merge))
}
