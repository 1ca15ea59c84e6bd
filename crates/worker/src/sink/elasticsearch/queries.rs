//! Finds and deletes documents by query. A query sees only what was written before a refresh.

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::cluster::{Cluster, Request};
use super::stamps::{self, STAMP};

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

#[derive(Deserialize)]
struct Counted {
    count: u64,
}

pub(super) fn stamp_is(field: &str, value: &str) -> Value {
    json!({ "term": { format!("{STAMP}.{field}"): value } })
}

/// `operator` is one of a `range` query, such as `lt`.
pub(super) fn stamp_compares(field: &str, operator: &str, value: impl Into<Value>) -> Value {
    json!({ "range": { format!("{STAMP}.{field}"): { operator: value.into() } } })
}

pub(super) fn all_of(queries: &[Value]) -> Value {
    json!({ "bool": { "filter": queries } })
}

pub(super) fn any_of(queries: &[Value]) -> Value {
    json!({ "bool": { "should": queries } })
}

pub(super) async fn refresh(cluster: &Cluster, index: &str) -> Result<()> {
    let path = [index, "_refresh"];
    let request = Request::post(&path, &[], String::new());
    let _: Result<IgnoredAny, _> = cluster.send_expecting(&request, &[404]).await?;
    Ok(())
}

/// Whether the index exists, and has a document that matches.
pub(super) async fn has_any(cluster: &Cluster, index: &str, query: &Value) -> Result<bool> {
    let path = [index, "_count"];
    let body = json!({ "query": query }).to_string();
    let request = Request::post(&path, &[("terminate_after", "1")], body);
    let counted = cluster.send_expecting(&request, &[404]).await?;
    Ok(counted.is_ok_and(|Counted { count }| count > 0))
}

/// Deletes the documents of `table` that match.
pub(super) async fn delete(
    cluster: &Cluster,
    index: &str,
    table: &str,
    query: &Value,
) -> Result<()> {
    // Fails if the index was replaced by one in which the query would match other documents.
    stamps::prepare(cluster, index).await?;
    let body = json!({ "query": query });
    let options = [
        ("conflicts", "proceed"),
        ("max_docs", DOCUMENTS_PER_REQUEST),
    ];
    let refresh = [index, "_refresh"];
    let delete = [index, "_delete_by_query"];
    let refresh = Request::post(&refresh, &[], String::new());
    let delete = Request::post(&delete, &options, body.to_string());
    loop {
        let Refreshed { shards } = cluster.send(&refresh).await?;
        let deleted: Deleted = cluster.send(&delete).await?;
        ensure!(
            shards.failed == 0 && !deleted.timed_out && deleted.failures.is_empty(),
            "cannot delete all old rows of the table {table}: check the shards of the index {index}"
        );
        if deleted.total == 0 {
            return Ok(());
        }
    }
}
