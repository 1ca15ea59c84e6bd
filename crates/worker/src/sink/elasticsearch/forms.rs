//! Decides whether an index keeps rows or a log, for a sink without `document_id`.
//!
//! An index keeps the form that it has, because its readers rely on that. An index without documents gets rows
//! at its first CDC change, unless it cannot keep them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Result;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use super::change::{Note, Table, TableEvent};
use super::cluster::{Cluster, Refusal, Request};
use super::mapping::Mapping;
use super::notes::Notes;
use super::queries::{self, has_any};
use super::stamps::{self, STAMP, Stamp, deleted_index};

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Rows,
    Log,
}

#[derive(Deserialize)]
struct Index {
    mappings: Mapping,
    settings: BTreeMap<String, Value>,
    data_stream: Option<String>,
}

impl Index {
    /// Whether later documents will go to another index, where an update could not find its row.
    fn rolls_over(&self) -> bool {
        self.data_stream.is_some()
            || self
                .settings
                .keys()
                .any(|it| it.ends_with(".rollover_alias"))
    }
}

#[derive(Default)]
pub(super) struct Forms {
    known: Mutex<HashMap<String, Form>>,
    /// The indices that get a log only because the login lacks a privilege.
    denied: Mutex<BTreeSet<String>>,
}

impl Forms {
    /// Whether the index has rows already. It creates nothing.
    pub(super) async fn has_rows(&self, cluster: &Cluster, index: &str) -> Result<bool> {
        if self.denied.lock().contains(index) {
            return Ok(false);
        }
        match self.find(cluster, index).await {
            Err(error) if error.downcast_ref().is_some_and(Refusal::is_denial) => Ok(false),
            form => Ok(form? == Some(Form::Rows)),
        }
    }

    /// Whether the index keeps rows. An index that has no form yet is prepared for them.
    pub(super) async fn keeps_rows(&self, cluster: &Cluster, index: &str) -> Result<bool> {
        let error = match self.find_or_prepare(cluster, index).await {
            Ok(form) => {
                self.denied.lock().remove(index);
                return Ok(form == Form::Rows);
            }
            Err(error) => error,
        };
        // Neither answer is remembered, because its cause may end before the first document is stored.
        match error.downcast_ref::<Refusal>() {
            Some(refusal) if refusal.is_denial() => {
                self.denied.lock().insert(index.to_owned());
                Ok(false)
            }
            // A template makes this name a data stream, which only a document can create.
            Some(refusal) if refusal.is_invalid_creation(index) => Ok(false),
            _ => Err(error),
        }
    }

    async fn find_or_prepare(&self, cluster: &Cluster, index: &str) -> Result<Form> {
        if let Some(form) = self.find(cluster, index).await? {
            return Ok(form);
        }
        stamps::prepare(cluster, index).await?;
        stamps::prepare(cluster, &deleted_index(index)).await?;
        self.known.lock().insert(index.to_owned(), Form::Rows);
        Ok(Form::Rows)
    }

    async fn find(&self, cluster: &Cluster, index: &str) -> Result<Option<Form>> {
        if let Some(form) = self.known.lock().get(index) {
            return Ok(Some(*form));
        }
        let form = inspect(cluster, index).await?;
        if form == Some(Form::Log) {
            tracing::info!("the index {index} stays a log, with one document for each record");
        }
        self.known
            .lock()
            .extend(form.map(|it| (index.to_owned(), it)));
        Ok(form)
    }

    pub(super) fn warning(&self) -> Option<String> {
        let index = self.denied.lock().first()?.clone();
        Some(format!(
            "the index {index} gets one document for each change, so deleted rows stay searchable, because the sink may not manage the index: grant manage, read and write on it and on {}, and fill a new index; or set document_id: offset",
            deleted_index(&index)
        ))
    }
}

/// Whether a change in an index of rows becomes a document of its own. A change without a key does. So does
/// a truncate of a table that has such changes, because their readers need it.
///
/// `keyless` has the tables for which this round has found that out. It lasts no longer, because a table can get a key.
pub(super) async fn is_logged(
    cluster: &Cluster,
    event: &TableEvent,
    keyless: &mut BTreeSet<Table>,
) -> Result<bool> {
    if event.has_key {
        return Ok(false);
    }
    if !keyless.contains(&event.table) {
        let notes = Notes::read(cluster, &event.table).await?;
        if notes.get(Note::Keyless).is_none() {
            if event.is_truncate {
                return Ok(false);
            }
            // No truncate deletes a stamp without a table.
            notes.put(Note::Keyless, &Stamp::default()).await?;
        }
        // Otherwise the change would create a deleted index again, and its stamp would be mapped as text.
        let index = &event.table.index;
        if !Mapping::read(cluster, index)
            .await?
            .properties
            .contains_key(STAMP)
        {
            stamps::prepare(cluster, index).await?;
        }
        keyless.insert(event.table.clone());
    }
    Ok(true)
}

/// Returns `None` if the index is missing or empty, and has never had rows.
async fn inspect(cluster: &Cluster, name: &str) -> Result<Option<Form>> {
    let indices = get(cluster, name).await?;
    if indices.len() > 1 || indices.values().any(Index::rolls_over) {
        return Ok(Some(Form::Log));
    }
    let had_rows = async || anyhow::Ok(!get(cluster, &deleted_index(name)).await?.is_empty());
    let Some(index) = indices.values().next() else {
        return Ok(had_rows().await?.then_some(Form::Rows));
    };
    // The mapping alone proves nothing, because a template can give it to a log.
    if index.mappings.properties.contains_key(STAMP) {
        let has_stamp = json!({ "exists": { "field": format!("{STAMP}.order") } });
        if has_any(cluster, name, &has_stamp).await? || had_rows().await? {
            return Ok(Some(Form::Rows));
        }
    }
    queries::refresh(cluster, name).await?;
    let has_documents = has_any(cluster, name, &json!({ "match_all": {} })).await?;
    Ok(has_documents.then_some(Form::Log))
}

/// The indices that a name stands for. An alias or a data stream can have several.
async fn get(cluster: &Cluster, name: &str) -> Result<BTreeMap<String, Index>> {
    let path = [name];
    let request = Request {
        query: &[("flat_settings", "true")],
        ..Request::get(&path)
    };
    let indices = cluster.send_expecting(&request, &[404]).await?;
    Ok(indices.unwrap_or_default())
}
