//! Calls the bulk API, and decides whether an error is caused by a document or by its index.
//!
//! If an error can mean either, the sink sends a test document with the ID `rivven-probe`, which is never
//! stored. If the test document gets the same error as the record, the index is at fault. After status 500,
//! the probe is an empty document, which a healthy index refuses with status 400 or 409.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context, Result, anyhow, bail, ensure};
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::{Cluster, Request};
use super::rejection;
use crate::http::InternalError;

/// A document that tests an index. It is not JSON, so no index stores it and no record equals it.
const PROBE: &str = "{rivven_probe}";
const PROBE_ID: &str = "rivven-probe";

/// The actions of the bulk API.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Create,
    Index,
    Update,
    Delete,
}

impl Action {
    fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Index => "index",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

#[derive(Clone)]
pub(super) struct Operation {
    pub(super) action: Action,
    pub(super) index: String,
    pub(super) id: String,
    /// The operation conflicts unless the document still has this version.
    pub(super) version: Option<Version>,
    pub(super) source: Option<String>,
}

#[derive(Clone, Copy)]
pub(super) struct Version {
    pub(super) seq_no: u64,
    pub(super) primary_term: u64,
}

pub(super) enum Outcome {
    Done,
    /// The document exists already, or has changed.
    Conflict {
        in_data_stream: bool,
    },
    /// The document is at fault.
    Rejected {
        reason: String,
        in_data_stream: bool,
    },
    /// The index or the cluster is at fault.
    Failed(anyhow::Error),
}

#[derive(Deserialize)]
struct Response {
    /// One map per operation. Its only key is the name of the action.
    items: Vec<BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
struct Item {
    status: u16,
    #[serde(default, rename = "_index")]
    index: String,
    #[serde(default)]
    error: Value,
}

impl Item {
    fn kind(&self) -> &str {
        self.error["type"].as_str().unwrap_or_default()
    }

    fn in_data_stream(&self) -> bool {
        self.index.starts_with(".ds-")
    }

    fn is_done(&self) -> bool {
        self.status < 300 || (self.status == 404 && self.error.is_null())
    }

    /// Whether the document may have caused the error. Status and type are ambiguous: an
    /// `illegal_argument_exception` can mean a term that is too long, or a missing pipeline.
    fn may_be_document_error(&self) -> bool {
        match self.kind() {
            "fail_processor_exception" => true,
            "validation_exception" => false,
            kind => self.status == 400 && !kind.contains("index"),
        }
    }

    fn failure(&self, index: &str, reason: &str) -> Outcome {
        let status = self.status;
        let kind = self.kind();
        let message =
            format!("Elasticsearch answered {status} ({kind}{reason}): check the index {index}");
        Outcome::Failed(match status {
            500 => InternalError(message).into(),
            _ => anyhow!(message),
        })
    }

    /// The outcome of this item, given that the index is known to accept documents.
    fn outcome(&self, index: &str) -> Outcome {
        let in_data_stream = self.in_data_stream();
        if self.is_done() {
            Outcome::Done
        } else if self.status == 409 || self.kind() == "document_missing_exception" {
            Outcome::Conflict { in_data_stream }
        } else if self.may_be_document_error() {
            Outcome::Rejected {
                reason: rejection::describe(&self.error),
                in_data_stream,
            }
        } else {
            // Omit the reason, because it can quote the document.
            self.failure(index, "")
        }
    }
}

impl Operation {
    pub(super) fn create(index: String, id: String, source: String) -> Self {
        Self {
            action: Action::Create,
            index,
            id,
            version: None,
            source: Some(source),
        }
    }

    fn write(&self, body: &mut String) {
        let mut target = json!({ "_index": self.index, "_id": self.id });
        if let Some(version) = self.version {
            target["if_seq_no"] = version.seq_no.into();
            target["if_primary_term"] = version.primary_term.into();
        }
        body.extend([&json!({ self.action.name(): target }).to_string(), "\n"]);
        if let Some(source) = &self.source {
            body.extend([source, "\n"]);
        }
    }
}

/// Returns the outcome of each operation. If the cluster refused the whole request because of one
/// operation or the total size, returns the status instead.
pub(super) async fn write(
    cluster: &Cluster,
    operations: &[Operation],
) -> Result<Result<Vec<Outcome>, StatusCode>> {
    let mut items = send(cluster, operations).await?;
    if let (Err(StatusCode::BAD_REQUEST), [first, ..]) = (&items, operations) {
        // A request that changes nothing. If it is refused too, the URL, a header or a proxy is at
        // fault.
        let harmless = Operation {
            action: Action::Update,
            ..Operation::create(first.index.clone(), PROBE_ID.into(), r#"{"doc":{}}"#.into())
        };
        if let Err(status) = send(cluster, &[harmless]).await? {
            bail!("Elasticsearch answered {status} to every request: check urls and headers");
        }
        // The fault may have ended before the harmless request.
        items = send(cluster, operations).await?;
    }
    match items {
        Ok(items) => Ok(Ok(classify_items(cluster, operations, &items).await)),
        Err(status) => Ok(Err(status)),
    }
}

/// Turns the items of a response into outcomes. An ambiguous error costs further requests.
async fn classify_items(
    cluster: &Cluster,
    operations: &[Operation],
    items: &[Item],
) -> Vec<Outcome> {
    let pairs = || operations.iter().zip(items);
    // Updates and deletes do not show that an index works, because they bypass its pipeline.
    let working: HashSet<_> = pairs()
        .filter(|(operation, item)| {
            item.is_done() && matches!(operation.action, Action::Create | Action::Index)
        })
        .map(|(operation, _)| &operation.index)
        .collect();
    let mut outcomes = Vec::new();
    let mut failing = HashSet::new();
    for (operation, item) in pairs() {
        let index = &operation.index;
        // A response names a data stream's backing index only if the document reached a shard.
        let outcome = if !item.may_be_document_error() || item.in_data_stream() {
            item.outcome(index)
        } else if failing.contains(index) {
            item.failure(index, "")
        } else {
            let examined = find_cause(cluster, operation, working.contains(index)).await;
            examined.unwrap_or_else(Outcome::Failed)
        };
        if matches!(outcome, Outcome::Failed(_)) {
            failing.insert(index);
        }
        outcomes.push(outcome);
    }
    outcomes
}

/// Determines whether the document caused an error. Error messages are compared, but never parsed.
async fn find_cause(
    cluster: &Cluster,
    operation: &Operation,
    index_works: bool,
) -> Result<Outcome> {
    let index = &operation.index;
    let alone = async || {
        let item = send_one(cluster, operation).await?;
        item.context("Elasticsearch refused a request that it had taken before")
    };
    // In a pipeline, one document that cannot be parsed gives its error to all others of a request.
    let first = alone().await?;
    if index_works || !first.may_be_document_error() {
        return Ok(first.outcome(index));
    }
    // A working index refuses the probe as malformed.
    let probe = Operation::create(index.clone(), PROBE_ID.into(), PROBE.into());
    let probe = send_one(cluster, &probe).await?;
    // Retry the document, because the index may have recovered before the probe.
    let item = alone().await?;
    Ok(match probe {
        _ if !item.may_be_document_error() => item.outcome(index),
        // The probe got the same error, so the reason does not quote the document.
        Some(probe) if probe.error == item.error => {
            let reason = item.error["reason"].as_str().unwrap_or_default();
            item.failure(index, &format!(": {reason}"))
        }
        _ if first.kind() != item.kind() => item.failure(index, ""),
        Some(probe) if !probe.is_done() && !probe.may_be_document_error() => {
            probe.failure(index, "")
        }
        // Without a result for the probe, only a parsing error is certainly the document's fault.
        None if !item.kind().ends_with("parsing_exception") => item.failure(index, ""),
        _ => item.outcome(index),
    })
}

/// Whether an empty document gets through the pipeline and to the shard of this ID, or is refused as
/// invalid. It is never stored, because it demands a version that no document has.
pub(super) async fn handles_empty_document(
    cluster: &Cluster,
    index: String,
    id: String,
) -> Result<bool> {
    const NEVER: u64 = 1 << 62;
    let probe = Operation {
        action: Action::Index,
        version: Some(Version {
            seq_no: NEVER,
            primary_term: NEVER,
        }),
        ..Operation::create(index, id, "{}".into())
    };
    let item = send_one(cluster, &probe).await?;
    Ok(item.is_some_and(|item| matches!(item.status, 400 | 409)))
}

/// Returns `None` if the request was refused as a whole.
async fn send_one(cluster: &Cluster, operation: &Operation) -> Result<Option<Item>> {
    let items = send(cluster, std::slice::from_ref(operation)).await?;
    Ok(items.ok().and_then(|mut items| items.pop()))
}

async fn send(
    cluster: &Cluster,
    operations: &[Operation],
) -> Result<Result<Vec<Item>, StatusCode>> {
    let count = operations.len();
    let mut body = String::new();
    if count == 0 {
        return Ok(Ok(Vec::new()));
    }
    for operation in operations {
        operation.write(&mut body);
    }
    let fields = "error.type,items.*.status,items.*._index,items.*.error";
    let query = [("filter_path", fields)];
    let request = Request::post(&["_bulk"], &query, body);
    let items = match cluster.send_expecting(&request, &[400, 413]).await? {
        Ok(Response { items }) => items.into_iter().flat_map(BTreeMap::into_values),
        Err(status) => return Ok(Err(status)),
    };
    let items: Vec<_> = items.collect();
    ensure!(
        items.len() == count,
        "Elasticsearch did not answer for every document: check urls"
    );
    Ok(Ok(items))
}
