//! The stamp: a field in each document that records which change was last applied to it.

use std::collections::{BTreeSet, HashMap, HashSet};

use anyhow::{Context, Result, bail, ensure};
use reqwest::StatusCode;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::bulk::Version;
use super::cluster::{Cluster, Request};
use super::mapping::Mapping;
use crate::json_array::serialize_as_array;

/// The field of a document that holds its [`Stamp`].
pub(super) const STAMP: &str = "_rivven";
/// Keeps a request far below any limit on its size.
const DOCUMENTS_PER_READ: usize = 1000;
const DELETED_PREFIX: &str = "rivven-deleted-";
/// The fields of a stamp that must be keywords.
const KEYWORDS: [&str; 4] = ["table", "order", "missing", "kept"];
/// A field of the stamp that no document has. It marks the mapping of an index that the sink has created. The
/// mapping's `_meta` would not do, because it would replace that of a template.
const CREATED: &str = "typed_by_sink";

/// Empty lists are written too, because an update keeps the fields that it does not name.
#[serde_with::skip_serializing_none]
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stamp {
    /// Empty unless the record is from a table. A logged change has the table's `log_name`.
    pub(super) table: String,
    /// A sort key: later changes of a row have greater values, compared as bytes.
    pub(super) order: String,
    /// The columns for which no change has supplied a value.
    pub(super) missing: BTreeSet<String>,
    /// The columns whose values come from an earlier change, each with the `order` of that change.
    pub(super) kept: Vec<KeptColumn>,
    /// The `metadata.database` of the change. Stored documents may lack it.
    pub(super) database: Option<String>,
    /// When the broker stored the change, in milliseconds. Stored documents may lack it too.
    pub(super) published_at: Option<i64>,
    /// Only in the notes that a restarted sink must find: the table's topic.
    pub(super) topic: Option<String>,
    /// Only in the note of a deferred truncate: about when the source last read a row of the snapshot, in milliseconds.
    pub(super) active_at: Option<i64>,
    /// Only in the note of that name.
    pub(super) unfinished: Option<Box<Value>>,
}

impl Stamp {
    /// The `order` of the change that supplied the value of a column.
    pub(super) fn order_of(&self, column: &str) -> Option<&str> {
        let kept = self.kept.iter().find(|it| it.name == column);
        let order = kept.map_or(&self.order, |it| &it.order);
        (!self.missing.contains(column)).then_some(order)
    }

    /// Records that the value of a column comes from an earlier change.
    pub(super) fn keep(&mut self, column: &str, order: &str) {
        self.missing.remove(column);
        self.kept.retain(|it| it.name != column);
        self.kept.push(KeptColumn {
            name: column.to_owned(),
            order: order.to_owned(),
        });
    }
}

/// A column whose value comes from an earlier change than the rest of its document.
#[derive(Clone, Deserialize)]
pub(super) struct KeptColumn {
    name: String,
    /// The [`Stamp::order`] of that change.
    order: String,
}

serialize_as_array!(KeptColumn { name, order });

/// Where a document is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Address {
    pub(super) index: String,
    pub(super) id: String,
}

pub(super) struct Stored {
    pub(super) version: Version,
    /// A document from another writer gets the default stamp, which is older than every change.
    pub(super) stamp: Stamp,
}

#[derive(Deserialize)]
struct Response {
    docs: Vec<Document>,
}

#[derive(Deserialize)]
struct Document {
    found: Option<bool>,
    #[serde(rename = "_seq_no")]
    seq_no: Option<u64>,
    #[serde(rename = "_primary_term")]
    primary_term: Option<u64>,
    #[serde(rename = "_source")]
    source: Option<Value>,
    #[serde(default)]
    error: Value,
}

/// The index that keeps the stamps of deletes and truncates, so that an older change cannot restore a
/// row. Elasticsearch forgets a delete after a minute. The prefix keeps it from matching `INDEX*`.
pub(super) fn deleted_index(index: &str) -> String {
    format!("{DELETED_PREFIX}{index}")
}

/// Creates an index, or adds the stamp to its mapping: a truncate cannot compare analyzed text.
pub(super) async fn prepare(cluster: &Cluster, index: &str) -> Result<()> {
    let keyword = json!({ "type": "keyword" });
    let mut required = Value::from_iter(KEYWORDS.map(|name| (name, keyword.clone())));
    if index.starts_with(DELETED_PREFIX) {
        required["topic"] = keyword.clone();
        required["active_at"] = keyword.clone();
        required["unfinished"] = json!({ "type": "object", "enabled": false });
    }
    let mut all = required.clone();
    all["database"] = keyword.clone();
    all["published_at"] = json!({ "type": "long" });
    let mapping = |fields: &Value| json!({ "properties": { STAMP: { "properties": fields } } });
    let prepared = async {
        let path = [index, "_mapping"];
        let request = Request::put(&path, &mapping(&all));
        match cluster.send_expecting(&request, &[400, 404]).await? {
            Ok(IgnoredAny) => return Ok(IgnoredAny),
            // A reindex has given the other fields their default mapping, with which the queries work too.
            Err(StatusCode::BAD_REQUEST) => {
                return cluster
                    .send(&Request::put(&path, &mapping(&required)))
                    .await;
            }
            Err(_) => {}
        }
        all[CREATED] = keyword;
        let mut mapping = mapping(&all);
        // Otherwise the first text that looks like a date makes its column refuse all other text.
        mapping["date_detection"] = false.into();
        let settings = json!({ "mappings": mapping });
        cluster.send(&Request::put(&[index], &settings)).await
    };
    let Err(error) = prepared.await else {
        return Ok(());
    };
    if let Ok(mapping) = Mapping::read(cluster, index).await {
        check_mapping(&mapping, index)?;
    }
    Err(error.context(format!(
        "cannot map {STAMP} as keywords in {index}, which must not be a data stream"
    )))
}

pub(super) fn is_created_by_sink(mapping: &Mapping) -> bool {
    let stamp = mapping.properties.get(STAMP);
    stamp.is_some_and(|it| it.properties.contains_key(CREATED))
}

/// Fails if the index has given the stamp other types, which no request can change.
fn check_mapping(mapping: &Mapping, index: &str) -> Result<()> {
    let stamp = mapping.properties.get(STAMP);
    let mut fields = stamp.into_iter().flat_map(|it| &it.properties);
    if let Some((name, field)) =
        fields.find(|(name, field)| KEYWORDS.contains(&name.as_str()) && field.kind() != "keyword")
    {
        bail!(
            "the mapping of the index {index} has {STAMP}.{name} as {}, as after a reindex without a template: reindex into an index that maps table, order, missing and kept of {STAMP} as keyword",
            field.kind()
        );
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) documents: HashMap<Address, Stored>,
    /// One of the indices that do not exist.
    pub(super) missing_index: Option<String>,
}

/// Reads the documents that exist. Unlike a search, this sees every write immediately.
pub(super) async fn read(cluster: &Cluster, addresses: HashSet<Address>) -> Result<Found> {
    let fields =
        "error.type,docs.found,docs._seq_no,docs._primary_term,docs._source,docs.error.type";
    let query = [("_source_includes", STAMP), ("filter_path", fields)];
    let addresses = Vec::from_iter(addresses);
    let mut found = Found::default();
    for addresses in addresses.chunks(DOCUMENTS_PER_READ) {
        let wanted = addresses
            .iter()
            .map(|Address { index, id }| json!({ "_index": index, "_id": id }));
        let body = json!({ "docs": wanted.collect::<Vec<_>>() }).to_string();
        let Response { docs } = cluster
            .send(&Request::post(&["_mget"], &query, body))
            .await?;
        ensure!(
            docs.len() == addresses.len(),
            "Elasticsearch did not answer for every document: check urls"
        );
        for (address, document) in addresses.iter().zip(docs) {
            let index = &address.index;
            match (document.found, document.seq_no, document.primary_term) {
                (Some(false), ..) => {}
                (Some(true), Some(seq_no), Some(primary_term)) => {
                    let mut source = document.source.with_context(|| {
                        format!("the index {index} keeps no _source: enable it in the mapping")
                    })?;
                    let stamp = source.get_mut(STAMP).map(Value::take).unwrap_or_default();
                    let stamp = serde_json::from_value(stamp).unwrap_or_default();
                    let version = Version {
                        seq_no,
                        primary_term,
                    };
                    found
                        .documents
                        .insert(address.clone(), Stored { version, stamp });
                }
                _ => {
                    let kind = document.error["type"].as_str().unwrap_or("no answer");
                    ensure!(
                        kind == "index_not_found_exception",
                        "cannot read from Elasticsearch ({kind}): check the index {index}"
                    );
                    found.missing_index = Some(index.clone());
                }
            }
        }
    }
    Ok(found)
}
