//! The smallest lake, search and `http` sinks, and the tables that their readers get.

use std::collections::{BTreeMap, HashSet};

use serde_json::{Value, json};

use super::lake::{Lake, Rows};
use super::process::client;
use super::receiver::{Receiver, accept};
use super::search;

/// The sorted rows of each stream that has any.
pub(crate) type Tables = BTreeMap<String, Rows>;

pub(crate) struct Destinations {
    pub(crate) lake: Lake,
    search: String,
    pub(crate) receiver: Receiver,
}

fn by_stream(rows: impl Iterator<Item = (String, Value)>) -> Tables {
    let mut tables = Tables::new();
    for (stream, row) in rows {
        let parsed = serde_json::from_value(row.clone());
        // A logged change is no row, and must differ from every one.
        let parsed = parsed.unwrap_or_else(|_| [("id".to_owned(), Some(row.to_string()))].into());
        tables.entry(stream).or_default().push(parsed);
    }
    for rows in tables.values_mut() {
        rows.sort();
    }
    tables
}

impl Destinations {
    pub(crate) async fn start() -> Self {
        Self {
            lake: Lake::start().await,
            search: search::start().await,
            receiver: Receiver::start(accept).await,
        }
    }

    /// Each has only a destination and its login, so all else is a default.
    pub(crate) fn sinks(&self, topic: &str) -> Value {
        let login = &self.lake.minio.sink("", "")["config"]["s3"];
        let sink = |connector, config| json!({ "connector": connector, "topics": [topic], "consumer_group": connector, "config": config });
        json!({
            "lake": sink("s3", json!({ "bucket": "lake", "prefix": "tables", "layout": "tables", "s3": login })),
            "search": sink("elasticsearch", json!({ "urls": [self.search], "index": "shop" })),
            "http": sink("http", json!({ "url": self.receiver.url() })),
        })
    }

    /// All documents of the index.
    pub(crate) async fn searchable(&self) -> Tables {
        let post = |action| {
            client()
                .post(format!("{}/shop/{action}", self.search))
                .send()
        };
        post("_refresh").await.unwrap();
        let found = post("_search").await.unwrap().text().await.unwrap();
        let found: Value = serde_json::from_str(&found).unwrap();
        let row = |hit: &Value| {
            let mut document = hit["_source"].clone();
            let stamp = document.as_object_mut().unwrap().remove("_rivven");
            let stream = document
                .get("stream")
                .or(stamp.as_ref().map(|it| &it["table"]));
            let stream = stream.and_then(Value::as_str).unwrap().to_owned();
            (stream, document)
        };
        by_stream(
            found["hits"]["hits"]
                .as_array()
                .into_iter()
                .flatten()
                .map(row),
        )
    }

    /// The tables of a receiver that drops duplicates as the manual says, and applies all else as it arrives.
    pub(crate) fn received(&self) -> Tables {
        let mut tables = BTreeMap::<String, BTreeMap<_, _>>::new();
        let mut seen = HashSet::new();
        for body in self.receiver.bodies() {
            let change = serde_json::from_str::<Value>(&body).unwrap()["data"].take();
            let (stream, metadata) = (&change["stream"], &change["metadata"]);
            if !seen.insert(
                [stream, &metadata["position"], &metadata["sequence"]].map(Value::to_string),
            ) {
                continue;
            }
            let rows = tables
                .entry(stream.as_str().unwrap().to_owned())
                .or_default();
            let row = change["data"].get("after").unwrap_or(&change["data"]);
            match change["event_type"].as_str().unwrap() {
                "truncate" => rows.clear(),
                "delete" => drop(rows.remove(&row["id"].to_string())),
                _ => drop(rows.insert(row["id"].to_string(), row.clone())),
            }
        }
        let rows = |(stream, rows): (String, BTreeMap<_, _>)| {
            rows.into_values().map(move |row| (stream.clone(), row))
        };
        by_stream(tables.into_iter().flat_map(rows))
    }
}
