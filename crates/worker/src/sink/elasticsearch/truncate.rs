//! Deletes the documents of a table that are older than a truncate. Newer ones stay, because they
//! can have come through another partition.

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::change::Note;
use super::cluster::{Cluster, Request};
use super::notes::Notes;
use super::stamps::{self, STAMP, Stamp};

/// Few enough that a request ends within its timeout.
const DOCUMENTS_PER_REQUEST: &str = "5000";

#[derive(Deserialize)]
struct Refreshed {
    #[serde(rename = "_shards")]
    shards: Shards,
}

#[derive(Deserialize)]
struct Shards {
    failed: u64,
}

#[derive(Deserialize)]
struct Deleted {
    total: u64,
    timed_out: bool,
    failures: Vec<IgnoredAny>,
}

/// Deletes the rows, stores the truncate's stamp, and then removes the older notes and stamps of deletes,
/// which it replaces. In this order, an interrupted truncate is repeated.
pub(super) async fn apply(notes: &Notes<'_>, order: &str) -> Result<()> {
    if order <= notes.order(Note::LastTruncate) {
        return Ok(());
    }
    let Notes { cluster, table, .. } = notes;
    let stamp = table.stamp(order);
    delete_older(cluster, &table.index, &stamp).await?;
    notes.put(Note::LastTruncate, &stamp).await?;
    delete_older(cluster, &stamps::deleted_index(&table.index), &stamp).await
}

async fn delete_older(cluster: &Cluster, index: &str, truncate: &Stamp) -> Result<()> {
    // Fails if the index was replaced by one in which the query would match other documents.
    stamps::prepare(cluster, index).await?;
    let filter = json!([
        { "term": { format!("{STAMP}.table"): truncate.table } },
        { "range": { format!("{STAMP}.order"): { "lt": truncate.order } } },
    ]);
    let body = json!({ "query": { "bool": { "filter": filter } } });
    let query = [
        ("conflicts", "proceed"),
        ("max_docs", DOCUMENTS_PER_REQUEST),
    ];
    let refresh = [index, "_refresh"];
    let delete = [index, "_delete_by_query"];
    let refresh = Request::post(&refresh, &[], String::new());
    let delete = Request::post(&delete, &query, body.to_string());
    loop {
        // The query sees only what was written before a refresh.
        let Refreshed { shards } = cluster.send(&refresh).await?;
        let deleted: Deleted = cluster.send(&delete).await?;
        ensure!(
            shards.failed == 0 && !deleted.timed_out && deleted.failures.is_empty(),
            "cannot delete all rows of the truncated table {}: check the shards of the index {index}",
            truncate.table
        );
        if deleted.total == 0 {
            return Ok(());
        }
    }
}
