//! The sink `elasticsearch`. Each case runs with a stand-in, and in the long run with `OpenSearch`. Those in
//! [`mappings`] always need `OpenSearch`.

mod faults;
mod forms;
mod mappings;
mod snapshots;
mod stored;
mod tables;
mod whole_tables;

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::opensearch::OpenSearch;
use crate::support::process::client;
use crate::support::search;
use crate::support::worker::{Worker, sink};

/// The servers that the cases share. Each case has topics and indices of its own.
struct Servers {
    broker: Broker,
    url: String,
}

impl Servers {
    async fn with_stand_in() -> Self {
        Self {
            broker: Broker::start().await,
            url: search::start().await,
        }
    }

    async fn call(&self, method: Method, path: &str, body: &Value) -> Value {
        let mut request = client().request(method, format!("{}/{path}", self.url));
        if !body.is_null() {
            let json = request.header("content-type", "application/json");
            request = json.body(body.to_string());
        }
        let response = request.send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_success(), "{path}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    async fn put(&self, path: &str, body: Value) {
        self.call(Method::PUT, path, &body).await;
    }

    /// Writes a document as another writer would.
    async fn store(&self, index: &str, id: &str, document: &Value) {
        let action = json!({ "index": { "_index": index, "_id": id } });
        let request = client().post(format!("{}/_bulk", self.url));
        let request = request.header("content-type", "application/x-ndjson");
        let response = request.body(format!("{action}\n{document}\n")).send().await;
        assert!(response.unwrap().status().is_success());
    }

    /// The documents of an index by ID.
    async fn documents(&self, index: &str) -> BTreeMap<String, Value> {
        let [refresh, search] =
            ["_refresh", "_search?size=10000"].map(|to| format!("{index}/{to}"));
        self.call(Method::POST, &refresh, &Value::Null).await;
        let found = self.call(Method::POST, &search, &Value::Null).await;
        let hits = found["hits"]["hits"].as_array().unwrap().iter();
        hits.map(|hit| (hit["_id"].as_str().unwrap().into(), hit["_source"].clone()))
            .collect()
    }

    /// A sink whose group is named like its topic, with dead letters in `TOPIC.dead`.
    fn sink(&self, topic: &str, index: &str) -> Value {
        let config = json!({ "urls": [self.url], "index": index, "batch_timeout_ms": 0 });
        let mut sink = sink("elasticsearch", topic, topic, &config);
        sink["dead_letter_topic"] = json!(format!("{topic}.dead"));
        sink
    }

    /// Runs a sink until it has committed all of its topic.
    async fn deliver(&self, sink: &Value) -> Worker {
        let worker = Worker::sink(&self.broker, sink);
        let [group, topic] = [&sink["consumer_group"], &sink["topics"][0]].map(Value::as_str);
        self.broker.drained(group.unwrap(), topic.unwrap()).await;
        worker
    }

    /// The offsets of the records that became dead letters.
    async fn dead(&self, topic: &str) -> Vec<u64> {
        let records = self.broker.records(topic).await;
        let letters = self.broker.records(&format!("{topic}.dead")).await;
        let offset = |value| {
            records
                .iter()
                .find(|record| record.value == value)
                .unwrap()
                .offset
        };
        letters
            .into_iter()
            .map(|letter| offset(letter.value))
            .collect()
    }
}

#[tokio::test]
async fn dead_letters_come_from_bad_records_and_not_from_index_errors() {
    faults::all(&Servers::with_stand_in().await).await;
}

#[tokio::test]
async fn an_index_mirrors_its_tables_when_document_ids_are_keys() {
    tables::all(&Servers::with_stand_in().await).await;
}

#[tokio::test]
async fn by_default_a_new_index_keeps_rows_and_a_log_stays_a_log() {
    let servers = Servers::with_stand_in().await;
    forms::all(&servers).await;
    forms::a_login_without_privileges_writes_a_log_and_warns(&servers).await;
}

#[tokio::test]
async fn the_old_rows_stay_searchable_until_a_snapshot_is_complete() {
    snapshots::all(&Servers::with_stand_in().await).await;
}

#[tokio::test]
async fn an_index_equals_its_tables_after_a_snapshot_or_the_sink_reports_them() {
    whole_tables::all(&Servers::with_stand_in().await).await;
}

mod long {
    use super::*;

    mod with_opensearch {
        use super::*;

        #[tokio::test]
        async fn opensearch_gives_the_same_results_as_the_stand_in() {
            let broker = Broker::start().await;
            let server = OpenSearch::start().await;
            let url = server.url.clone();
            let servers = Servers { broker, url };
            faults::all(&servers).await;
            tables::all(&servers).await;
            forms::all(&servers).await;
            snapshots::all(&servers).await;
            whole_tables::all(&servers).await;
            whole_tables::ranges_compare_numbers_and_times(&servers).await;
        }
    }
}
