//! Deletes what the index no longer lists.

use std::collections::HashSet;

use anyhow::ensure;
use anyhow::{Context, Result};
use futures::stream::{self, BoxStream, TryChunksError};
use futures::{StreamExt, TryStreamExt, future};

use crate::sink::tables::catalog::Catalog;
use crate::sink::tables::folder::Folder;
use crate::sink::tables::index::{Entry, Index};
use crate::sink::tables::paths::{self, MERGED_SUFFIX, SCHEMA_PREFIX, WORK};
use crate::sink::tables::table::Table;

const OBJECTS_PER_REQUEST: usize = 1000;
/// A saved view or a query that reads whole folders would silently lack the deleted rows. This object is not
/// Parquet, so such a reader fails and prints its name.
const BARRIER: &str = "_view.sql-must-be-loaded-again.parquet";
const BARRIER_TEXT: &str = "Merged objects were deleted from this folder. Load view.sql again.\n";
const DELETED: &str = "its index was deleted: restore it, or copy the table again";

/// Deletes the objects of the merges up to number `last` that the index does not list. None of those merges
/// may still be able to store its result.
pub(super) async fn delete_unlisted_results(folder: &Folder, last: i64) -> Result<()> {
    let listed = listed(read_index(folder).await?);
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

/// A listing of a table's changes, to find those that are merged, truncated, or from a batch that will be
/// repeated. A year leaves millions, so they are deleted in parts, between the merges of other tables.
pub(crate) struct History {
    folder: Folder,
    names: BoxStream<'static, Result<String>>,
}

impl History {
    /// Whether there is anything to delete.
    pub(super) async fn exists(catalog: &Catalog, folder: &Folder) -> Result<bool> {
        let mut history = Self::list(folder, &folders_of_changes(folder).await?)?;
        loop {
            let names = history.next_part().await?;
            if names.is_empty() {
                return Ok(false);
            }
            let uploads = catalog.uploads.lock().await.names(folder);
            let Some(needed) = needed(folder, uploads).await? else {
                return Ok(false);
            };
            if names.iter().any(|name| !needed.contains(name)) {
                return Ok(true);
            }
        }
    }

    /// Deletes the first part, and returns the rest.
    pub(super) async fn begin_deleting(catalog: &Catalog, folder: &Folder) -> Result<Option<Self>> {
        let ids = folders_of_changes(folder).await?;
        for id in &ids {
            let name = format!("{id}/{BARRIER}");
            if !folder.has(&name).await? {
                folder.put(&name, BARRIER_TEXT.into()).await?;
            }
        }
        Self::list(folder, &ids)?.delete_part(catalog).await
    }

    /// Returns the rest. It stops if the table has become incomplete, and the next merge begins again.
    pub(crate) async fn delete_part(mut self, catalog: &Catalog) -> Result<Option<Self>> {
        let mut names = self.next_part().await?;
        let is_last = names.len() < OBJECTS_PER_REQUEST;
        let folder = &self.folder;
        // While this is locked, no upload begins: that of a repeated batch can have an old name.
        let uploads = catalog.uploads.lock().await;
        let Some(needed) = needed(folder, uploads.names(folder)).await? else {
            tracing::info!(
                "the old changes of {} stay until it is complete",
                folder.path
            );
            return Ok(None);
        };
        names.retain(|name| !needed.contains(name));
        folder.delete(&names).await?;
        if is_last {
            tracing::info!("deleted the old changes of {}", folder.path);
        }
        Ok((!is_last).then_some(self))
    }

    fn list(folder: &Folder, ids: &[String]) -> Result<Self> {
        let listings = ids.iter().map(|id| folder.list(id));
        let names = stream::iter(listings.collect::<Result<Vec<_>>>()?)
            .flatten()
            .try_filter(|name| future::ready(paths::newest(name).is_some()));
        Ok(Self {
            folder: folder.clone(),
            names: names.fuse().boxed(),
        })
    }

    async fn next_part(&mut self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        while names.len() < OBJECTS_PER_REQUEST
            && let Some(name) = self.names.try_next().await?
        {
            names.push(name);
        }
        Ok(names)
    }
}

async fn folders_of_changes(folder: &Folder) -> Result<Vec<String>> {
    let mut ids = folder.folders().await?;
    ids.retain(|id| id.starts_with(SCHEMA_PREFIX) && !id.ends_with(MERGED_SUFFIX));
    Ok(ids)
}

/// The objects that must stay, or `None` if all must, because the table is incomplete. The `uploads` are read
/// before the index, because an object moves from them into it.
async fn needed(folder: &Folder, uploads: HashSet<String>) -> Result<Option<HashSet<String>>> {
    let mut index = read_index(folder).await?;
    if !index.can_merge() {
        return Ok(None);
    }
    for page in &index.pages {
        let (entries, _) = folder.json::<Vec<Entry>>(&page.name).await?;
        index.changes.extend(entries.context(DELETED)?);
    }
    let mut needed = listed(index);
    needed.extend(uploads);
    Ok(Some(needed))
}

async fn read_index(folder: &Folder) -> Result<Index> {
    let index = Table::read(folder.clone()).await?.index;
    // An index without a merge has replaced a deleted one. The user may restore that, so its objects must
    // stay.
    ensure!(index.merge > 0, DELETED);
    Ok(index)
}

fn listed(mut index: Index) -> HashSet<String> {
    let entries = index.lists().into_iter().flat_map(std::mem::take);
    entries.map(|entry| entry.name).collect()
}
