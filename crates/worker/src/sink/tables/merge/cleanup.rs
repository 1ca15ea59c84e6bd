//! Deletes what the index no longer lists.

use std::collections::HashSet;

use anyhow::{Context, Result};
use futures::{TryStreamExt, future};

use crate::sink::tables::catalog::Catalog;
use crate::sink::tables::folder::Folder;
use crate::sink::tables::index::Entry;
use crate::sink::tables::paths::{self, MERGED_SUFFIX, SCHEMA_PREFIX, WORK};
use crate::sink::tables::table::Table;

const OBJECTS_PER_REQUEST: usize = 1000;
/// A view without an index would show what is left of a folder. It fails at this object, which is not
/// Parquet, and prints its name.
const BARRIER: &str = "_view.sql-must-be-loaded-again.parquet";
const BARRIER_TEXT: &str = "Merged objects were deleted from this folder. Load view.sql again.\n";

/// Deletes what the merges up to `last` have written. None of them may still store its result.
pub(super) async fn leftovers(folder: &Folder, last: i64) -> Result<()> {
    let listed = listed(folder, false).await?;
    for name in folder.folders().await? {
        if name == WORK || name.starts_with(SCHEMA_PREFIX) && name.ends_with(MERGED_SUFFIX) {
            let names = folder.list(&name)?.try_filter(|name| {
                let is_over = paths::merge_of(name).is_some_and(|merge| merge <= last);
                future::ready(is_over && !listed.contains(name))
            });
            let mut chunks = names.try_chunks(OBJECTS_PER_REQUEST);
            while let Some(names) = chunks.try_next().await.map_err(|error| error.1)? {
                folder.delete(&names).await?;
            }
        }
    }
    Ok(())
}

/// Deletes the objects of changes that are merged, truncated, or from a batch that will be repeated.
pub(super) async fn changes(catalog: &Catalog, folder: &Folder) -> Result<()> {
    let mut ids = folder.folders().await?;
    ids.retain(|id| id.starts_with(SCHEMA_PREFIX) && !id.ends_with(MERGED_SUFFIX));
    for id in &ids {
        let name = format!("{id}/{BARRIER}");
        if folder.get(&name).await?.0.is_none() {
            folder.put(&name, BARRIER_TEXT.into()).await?;
        }
    }
    for id in &ids {
        let mut chunks = folder.list(id)?.try_chunks(OBJECTS_PER_REQUEST);
        while let Some(mut names) = chunks.try_next().await.map_err(|error| error.1)? {
            // While this is locked, no upload begins: that of a repeated batch can have an old name.
            let uploads = catalog.uploads.lock().await;
            let mut needed = uploads.names(folder);
            needed.extend(listed(folder, true).await?);
            names.retain(|name| paths::newest(name).is_some() && !needed.contains(name));
            folder.delete(&names).await?;
        }
    }
    Ok(())
}

async fn listed(folder: &Folder, with_pages: bool) -> Result<HashSet<String>> {
    const DELETED: &str = "its index was deleted: restore it, or copy the table again";
    let table = Some(Table::read(folder.clone()).await?);
    // A new index does not know what a restored one would need.
    let mut index = table
        .filter(|it| it.index.merge > 0)
        .context(DELETED)?
        .index;
    for page in index.pages.iter().filter(|_| with_pages) {
        let (entries, _) = folder.json::<Vec<Entry>>(&page.name).await?;
        index.changes.extend(entries.context(DELETED)?);
    }
    let entries = index.lists().into_iter().flat_map(std::mem::take);
    Ok(entries.map(|entry| entry.name).collect())
}
