//! Keeps each table's `view.sql` consistent with its objects. A view is derived from the bucket alone,
//! so crashes, repeated records and the order of partitions do not change the result.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::identity;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use tokio::sync::Mutex;

use super::paths::{self, Newest, SCHEMA_PREFIX};
use super::schema::Schema;
use super::sql::{self, View};
use crate::sink::stores;

/// The size of the cache. An evicted table costs a few requests at its next change.
const MAX_REMEMBERED_TABLES: usize = 4096;

/// An object that was stored in the folder of a table.
pub(crate) struct Addition {
    pub(super) folder: Path,
    /// The name of the schema's folder.
    pub(super) id: String,
    pub(super) schema: Schema,
    pub(super) newest: Newest,
}

/// What a stored view covers.
struct Known {
    ids: BTreeSet<String>,
    current: Option<String>,
    /// The current schema has a change that is at least this new.
    newest: Newest,
}

impl Known {
    /// Whether the stored view already covers the new object.
    fn covers(&mut self, addition: &Addition) -> bool {
        if self.current.as_ref() == Some(&addition.id) {
            self.newest = addition
                .newest
                .clone()
                .max(std::mem::take(&mut self.newest));
            return true;
        }
        self.ids.contains(&addition.id)
            && (!addition.schema.describes_table() || addition.newest < self.newest)
    }
}

pub(crate) struct Views {
    /// The address of the bucket for DuckDB.
    url: String,
    /// Locked while a view is written, so that an older view cannot replace a newer one.
    tables: Mutex<HashMap<Path, Known>>,
}

impl Views {
    pub(crate) fn new(url: String) -> Self {
        Self {
            url,
            tables: Mutex::default(),
        }
    }

    pub(crate) async fn add(&self, store: &dyn ObjectStore, addition: Addition) -> Result<()> {
        let mut tables = self.tables.lock().await;
        if tables
            .get_mut(&addition.folder)
            .is_some_and(|known| known.covers(&addition))
        {
            return Ok(());
        }
        // Invalidate the cache first, because a failed or cancelled write may still take effect.
        tables.remove(&addition.folder);
        let written = self.write(store, &addition).await;
        let known = written.map_err(|error| error.downcast().map_or_else(identity, stores::explain)).with_context(|| {
            format!(
                "cannot update the view in {}; check that the credentials can list, read and write there",
                addition.folder
            )
        })?;
        if tables.len() >= MAX_REMEMBERED_TABLES
            && let Some(any) = tables.keys().next().cloned()
        {
            tables.remove(&any);
        }
        tables.insert(addition.folder, known);
        Ok(())
    }

    async fn write(&self, store: &dyn ObjectStore, addition: &Addition) -> Result<Known> {
        let folder = &addition.folder;
        let path = Path::parse(format!("{folder}/view.sql"))?;
        let (old, mode) = read_for_update(store, &path).await?;
        let schemas = schemas(store, addition).await?;
        let current = current(store, addition, &schemas, &old).await?;
        if let Some((id, _)) = &current {
            let view = View {
                name: folder.filename().unwrap_or_default(),
                url: &format!("{}/{folder}", self.url),
                schemas: &schemas,
                current_id: id,
                current: &schemas[id],
            };
            let new = view.sql();
            if new.as_bytes() != old {
                store.put_opts(&path, new.into(), mode.into()).await?;
            }
        }
        let (current, newest) = current.unzip();
        Ok(Known {
            ids: schemas.into_keys().collect(),
            current,
            newest: newest.unwrap_or_default(),
        })
    }
}

/// Reads a view for a conditional write: a killed worker's write can arrive after its successor's.
async fn read_for_update(store: &dyn ObjectStore, path: &Path) -> Result<(Bytes, PutMode)> {
    match store.get(path).await {
        Ok(object) => {
            let version = UpdateVersion {
                e_tag: object.meta.e_tag.clone(),
                version: object.meta.version.clone(),
            };
            Ok((object.bytes().await?, PutMode::Update(version)))
        }
        Err(object_store::Error::NotFound { .. }) => Ok((Bytes::new(), PutMode::Create)),
        Err(error) => Err(error.into()),
    }
}

/// Reads the schemas of a table, and stores the schema of `addition` if it is new.
async fn schemas(store: &dyn ObjectStore, addition: &Addition) -> Result<BTreeMap<String, Schema>> {
    let Addition {
        folder, id, schema, ..
    } = addition;
    let (mut schemas, mut is_new) = (BTreeMap::from([(id.clone(), schema.clone())]), true);
    for object in store.list_with_delimiter(Some(folder)).await?.objects {
        let path = &object.location;
        match path.filename().and_then(|name| name.strip_suffix(".json")) {
            Some(name) if name == id => is_new = false,
            Some(name) if name.starts_with(SCHEMA_PREFIX) => {
                let schema = serde_json::from_slice(&store.get(path).await?.bytes().await?)
                    .with_context(|| {
                        format!("{path} is damaged: restore it, or delete it with its folder and copy the table again")
                    })?;
                schemas.insert(name.to_owned(), schema);
            }
            _ => {}
        }
    }
    if is_new {
        let path = Path::parse(format!("{folder}/{id}.json"))?;
        store.put(&path, serde_json::to_vec(schema)?.into()).await?;
    }
    Ok(schemas)
}

/// Finds the schema with the newest change.
async fn current(
    store: &dyn ObjectStore,
    addition: &Addition,
    schemas: &BTreeMap<String, Schema>,
    old_view: &[u8],
) -> Result<Option<(String, Newest)>> {
    let candidates = schemas
        .iter()
        .filter(|(_, schema)| schema.describes_table());
    // After a restart, this shortcut usually avoids listing all objects of the table. If another schema
    // is newer than the view, its records are not committed yet and will be processed again.
    let shown = candidates
        .clone()
        .find(|(id, _)| old_view.starts_with(sql::header(id).as_bytes()));
    match shown {
        Some((id, _)) if *id == addition.id => {
            return Ok(Some((id.clone(), addition.newest.clone())));
        }
        Some((id, _)) if !addition.schema.describes_table() => {
            return Ok(Some((id.clone(), Newest::default())));
        }
        _ => {}
    }
    let mut best = None;
    for (id, _) in candidates {
        let mut objects = store.list(Some(&Path::parse(format!("{}/{id}", addition.folder))?));
        while let Some(object) = objects.try_next().await? {
            let newest = object.location.filename().and_then(paths::newest);
            best = best.max(newest.map(|newest| (newest, id)));
        }
    }
    Ok(best.map(|(newest, id)| (id.clone(), newest)))
}
