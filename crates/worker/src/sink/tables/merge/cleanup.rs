//! Deletes what the index no longer lists.

use std::collections::HashSet;

use anyhow::ensure;
use anyhow::{Context, Result};
use futures::stream::TryChunksError;
use futures::{TryStreamExt, future};

use crate::sink::tables::catalog::Catalog;
use crate::sink::tables::folder::Folder;
use crate::sink::tables::index::Entry;
use crate::sink::tables::paths::{self, MERGED_SUFFIX, SCHEMA_PREFIX, WORK};
use crate::sink::tables::table::Table;

const OBJECTS_PER_REQUEST: usize = 1000;
/// The view of an older worker version reads whole folders, and would silently lack the deleted rows. This
/// object is not Parquet, so that view fails and prints its name.
const BARRIER: &str = "_view.sql-must-be-loaded-again.parquet";
const BARRIER_TEXT: &str = "Merged objects were deleted from this folder. Load view.sql again.\n";

/// Which names of an index are wanted.
#[derive(Clone, Copy, PartialEq)]
enum Depth {
    IndexOnly,
    /// Also those in its pages, each of which costs a request.
    WithPages,
}

/// Deletes the objects of the merges up to number `last` that the index does not list. None of those merges
/// may still be able to store its result.
pub(super) async fn delete_unlisted_results(folder: &Folder, last: i64) -> Result<()> {
    let listed = listed(folder, Depth::IndexOnly).await?;
    for name in folder.folders().await? {
        if name == WORK || name.starts_with(SCHEMA_PREFIX) && name.ends_with(MERGED_SUFFIX) {
            let names = folder.list(&name)?.try_filter(|name| {
                let is_over = paths::merge_of(name).is_some_and(|merge| merge <= last);
                future::ready(is_over && !listed.contains(name))
            });
            let mut chunks = names.try_chunks(OBJECTS_PER_REQUEST);
            while let Some(names) = chunks
                .try_next()
                .await
                .map_err(|TryChunksError(_, error)| error)?
            {
                folder.delete(&names).await?;
            }
        }
    }
    Ok(())
}

/// Deletes the objects of changes that are merged, truncated, or from a batch that will be repeated.
pub(super) async fn delete_merged_changes(catalog: &Catalog, folder: &Folder) -> Result<()> {
    let mut ids = folder.folders().await?;
    ids.retain(|id| id.starts_with(SCHEMA_PREFIX) && !id.ends_with(MERGED_SUFFIX));
    for id in &ids {
        let name = format!("{id}/{BARRIER}");
        let (barrier, _) = folder.get(&name).await?;
        if barrier.is_none() {
            folder.put(&name, BARRIER_TEXT.into()).await?;
        }
    }
    for id in &ids {
        let mut chunks = folder.list(id)?.try_chunks(OBJECTS_PER_REQUEST);
        while let Some(mut names) = chunks
            .try_next()
            .await
            .map_err(|TryChunksError(_, error)| error)?
        {
            // While this is locked, no upload begins: that of a repeated batch can have an old name.
            let uploads = catalog.uploads.lock().await;
            let mut needed = uploads.names(folder);
            needed.extend(listed(folder, Depth::WithPages).await?);
            names.retain(|name| paths::newest(name).is_some() && !needed.contains(name));
            folder.delete(&names).await?;
        }
    }
    Ok(())
}

async fn listed(folder: &Folder, depth: Depth) -> Result<HashSet<String>> {
    const DELETED: &str = "its index was deleted: restore it, or copy the table again";
    let mut index = Table::read(folder.clone()).await?.index;
    // An index without a merge has replaced a deleted one. The user may restore that, so its objects must
    // stay.
    ensure!(index.merge > 0, DELETED);
    if depth == Depth::WithPages {
        for page in &index.pages {
            let (entries, _) = folder.json::<Vec<Entry>>(&page.name).await?;
            index.changes.extend(entries.context(DELETED)?);
        }
    }
    let entries = index.lists().into_iter().flat_map(std::mem::take);
    Ok(entries.map(|entry| entry.name).collect())
}
