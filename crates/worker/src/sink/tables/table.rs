//! Reads and writes the index of one table, and keeps its `view.sql` consistent with it.

use std::collections::BTreeSet;

use anyhow::Result;
use futures::TryStreamExt;
use futures::stream::TryChunksError;
use object_store::PutMode;
use tokio::sync::Mutex;

use super::file::{MetaColumns, Writer};
use super::folder::Folder;
use super::index::MERGE_AT_ONCE;
use super::index::{Entry, Index, NewestChange};
use super::paths::{self, INDEX, SCHEMA_PREFIX, VIEW};
use super::schema::Schema;
use super::sql::{self, View};
use super::uploads::Uploads;
use crate::sink::formats::Compression;

const PAGE_ENTRIES: usize = 250;

/// An object with older entries of [`Index::changes`].
struct Page {
    name: String,
    content: Vec<u8>,
}

pub(super) struct Table {
    pub(super) folder: Folder,
    pub(super) index: Index,
    /// The index as it was read, to detect changes.
    stored: Index,
    /// The pages to store before the index.
    pages: Vec<Page>,
    /// The condition that keeps the write from replacing a newer index.
    mode: PutMode,
}

impl Table {
    pub(super) async fn read(folder: Folder) -> Result<Self> {
        let (stored, mode) = folder.json::<Index>(INDEX).await?;
        let stored = stored.unwrap_or_default();
        Ok(Self {
            folder,
            index: stored.clone(),
            pages: Vec::new(),
            stored,
            mode,
        })
    }

    /// Whether the table has a view that reads whole folders, so that no index lists all its objects.
    pub(super) async fn is_legacy(folder: &Folder) -> Result<bool> {
        let (view, _) = folder.get(VIEW).await?;
        Ok(view.is_some_and(|view| sql::is_without_index(&view)))
    }

    /// Adds the objects of a table whose view reads whole folders to the index. It leaves out the `uploads` of this
    /// sink, which are added when their batch is committed.
    pub(super) async fn import_legacy(&mut self, uploads: &Mutex<Uploads>) -> Result<()> {
        // These objects do not show where a copy ends, so nothing else would end it.
        self.index.finish_copy();
        self.index.copied.get_or_insert_default();
        for id in self.folder.folders().await? {
            if !id.starts_with(SCHEMA_PREFIX) {
                continue;
            }
            let (Some(schema), _) = self.folder.json::<Schema>(&format!("{id}.json")).await? else {
                continue;
            };
            let mut pages = self.folder.list(&id)?.try_chunks(PAGE_ENTRIES);
            while let Some(names) = pages
                .try_next()
                .await
                .map_err(|TryChunksError(_, error)| error)?
            {
                let unlisted = uploads.lock().await.names(&self.folder);
                for name in names.iter().filter(|name| !unlisted.contains(*name)) {
                    self.import_object(&id, &schema, name);
                }
                self.store_pages().await?;
            }
        }
        self.index.changed_at = Some(MERGE_AT_ONCE);
        Ok(())
    }

    fn import_object(&mut self, id: &str, schema: &Schema, name: &str) {
        let Some((sort_key, published_at)) = paths::newest(name) else {
            return;
        };
        if schema.is_truncate_schema() {
            return self.index.truncate(&sort_key);
        }
        self.index.add_object(name, &sort_key);
        let newest = NewestChange {
            sort_key,
            published_at,
            numeric: BTreeSet::new(),
        };
        self.index.add_version(id, schema, newest);
    }

    /// Moves the entries of the changes to a page, if there are at least `count`.
    pub(super) fn move_changes_to_page(&mut self, count: usize) -> Result<()> {
        let index = &mut self.index;
        let newest = index.changes.iter().map(|it| &it.newest).max().cloned();
        if index.changes.len() >= count
            && let Some(newest) = newest
        {
            let entries = index.changes.drain(..);
            let entries: Vec<_> = entries.map(|it| Entry::new(it.name, it.newest)).collect();
            let content = serde_json::to_vec(&entries)?;
            // The number of the next merge keeps a running one from deleting the page.
            let name = paths::page(index.merge + 1, &content);
            self.pages.push(Page {
                name: name.clone(),
                content,
            });
            index.pages.push(Entry::new(name, newest));
        }
        Ok(())
    }

    async fn store_pages(&mut self) -> Result<()> {
        self.move_changes_to_page(PAGE_ENTRIES)?;
        while let Some(Page { name, content }) = self.pages.pop() {
            self.folder.put(&name, content).await?;
        }
        Ok(())
    }

    /// Stores the index if it has changed, and then the view unless it is known to have that version.
    /// `url` is the address of the bucket for DuckDB.
    pub(super) async fn write(mut self, url: &str, known_view: Option<&str>) -> Result<Index> {
        self.store_pages().await?;
        let folder = self.folder;
        let mut index = self.index;
        let stored = self.stored;
        // After a new copy, the schemas and the view are written again, in case a lifecycle rule has deleted
        // them.
        let is_copied = stored.copied.is_some() && stored.copied != index.copied;
        for (id, version) in &index.versions {
            if !stored.versions.contains_key(id) || is_copied {
                describe(&folder, id, &version.schema).await?;
            }
        }
        index.problem = index.find_problem();
        // Only a merge counts the digits of the values from before a column became numeric.
        if let (Some(old), Some(new)) = (stored.current(), index.current())
            && !new.newest.numeric.is_subset(&old.newest.numeric)
        {
            index.changed_at = Some(MERGE_AT_ONCE);
        }
        let shown = (index.current()).map(|it| index.for_readers(it.schema, &it.newest.numeric));
        let ids: Vec<_> = index.schemas().map(|(id, _)| id).collect();
        let version = serde_json::to_vec(&(ids, index.current().map(|it| it.id), &shown))?;
        paths::hash(&version)[..16].clone_into(&mut index.view);
        if index != stored {
            folder
                .put_if(INDEX, serde_json::to_vec(&index)?, self.mode)
                .await?;
        }
        if let (Some(current), Some(shown)) = (index.current(), &shown)
            && (is_copied
                || stored.is_new()
                || known_view != Some(&index.view)
                || stored.passed_schemas() != index.passed_schemas())
        {
            let view = View {
                name: folder.name(),
                url: &format!("{url}/{}", folder.path),
                index: &index,
                current: current.schema,
                shown,
            };
            let new = view.sql();
            let (old, mode) = folder.get(VIEW).await?;
            if old.is_none_or(|old| old != new) {
                folder.put_if(VIEW, new.into(), mode).await?;
            }
        }
        Ok(index)
    }
}

/// Stores a schema as JSON, and an empty Parquet object from which DuckDB takes its columns.
async fn describe(folder: &Folder, id: &str, schema: &Schema) -> Result<()> {
    if !schema.is_truncate_schema() {
        let empty = Writer::new(schema, MetaColumns::All, Compression::None)?.finish()?;
        folder.put(&paths::placeholder(id), empty).await?;
    }
    folder
        .put(&format!("{id}.json"), serde_json::to_vec(schema)?)
        .await
}
