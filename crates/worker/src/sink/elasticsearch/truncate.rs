//! Deletes the documents of a table that are older than a truncate. Newer ones stay, because they
//! can have come through another partition.

use anyhow::{Result, bail, ensure};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::bulk::{self, Outcome};
use super::change::{Change, Fields};
use super::cluster::{Cluster, Request};
use super::stamps::{self, STAMP, Stamp};
use super::state::{State, last_truncate};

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

/// Deletes the rows, stores the truncate's stamp, and then removes the stamps of older deletes, which it
/// replaces. In this order, an interrupted truncate is repeated.
pub(super) async fn apply(cluster: &Cluster, state: &State, change: &Change<'_>) -> Result<()> {
    let address = last_truncate(change);
    if change.stamp.order.as_str() <= state.order(&address) {
        return Ok(());
    }
    delete_older(cluster, &change.index, &change.stamp).await?;
    let deleted = address.index.clone();
    let operation = state.put(address, &Fields::new(), &change.stamp)?;
    let outcomes = bulk::write(cluster, &[operation]).await?;
    match outcomes.ok().and_then(|mut outcomes| outcomes.pop()) {
        Some(Outcome::Done) => delete_older(cluster, &deleted, &change.stamp).await,
        Some(Outcome::Failed(error)) => Err(error),
        _ => bail!("cannot store a truncate: check the index {deleted}"),
    }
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
