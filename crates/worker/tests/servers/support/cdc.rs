//! Compares a table of PostgreSQL with its topic.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::broker::Broker;
use super::postgres::Postgres;
use super::process::until;
use super::worker::Worker;

/// An expression whose value is stored out of line.
pub(crate) const LARGE: &str =
    "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 200) i)";

/// A PostgreSQL server and a broker. The source writes each table to the topic `t.TABLE`.
pub(crate) struct Cdc {
    pub(crate) broker: Broker,
    pub(crate) database: Postgres,
}

impl Cdc {
    pub(crate) async fn start(schema: &str) -> Self {
        let (broker, database) = tokio::join!(Broker::start(), Postgres::start(schema));
        Self { broker, database }
    }

    pub(crate) fn worker(&self, tables: &Value, settings: &Value) -> Worker {
        let mut source = self.database.source(tables);
        source["config"]["topic_routing"] = json!("t.{table}");
        for (key, value) in settings.as_object().unwrap() {
            source["config"][key] = value.clone();
        }
        Worker::source(&self.broker, &source)
    }

    /// The records of a table, in partition order.
    pub(crate) async fn events(&self, table: &str) -> Vec<Value> {
        let records = self.broker.records(&format!("t.{table}")).await;
        let event = |record: rivven_protocol::MessageData| {
            let mut event: Value = serde_json::from_slice(&record.value).unwrap();
            event["key"] = json!(
                record
                    .key
                    .map(|key| String::from_utf8(key.to_vec()).unwrap())
            );
            event
        };
        records.into_iter().map(event).collect()
    }

    pub(crate) async fn count(&self, table: &str, kind: &str) -> usize {
        let events = self.events(table).await;
        events.iter().filter(|it| it["event_type"] == kind).count()
    }

    pub(crate) async fn converges(&self, table: &str) {
        self.converges_to(table, &format!("SELECT * FROM {table}"))
            .await;
    }

    /// Waits until replaying the records gives the query's rows, both when sorted and in partition
    /// order.
    pub(crate) async fn converges_to(&self, table: &str, query: &str) {
        let rows = self.database.sql(&format!(
            "SELECT (SELECT jsonb_object_agg(key, value) FROM jsonb_each_text(to_jsonb(t))) FROM ({query}) t"
        ));
        let rows: Vec<Row> = rows
            .lines()
            .map(|row| serde_json::from_str(row).unwrap())
            .collect();
        let columns: BTreeSet<_> = rows.iter().flat_map(Map::keys).cloned().collect();
        // A missing column counts as NULL, and a dropped one does not count.
        let texts = |rows: Vec<Row>| {
            let text = |row: Row| {
                json!(columns.iter().map(|it| row.get(it)).collect::<Vec<_>>()).to_string()
            };
            let mut texts: Vec<_> = rows.into_iter().map(text).collect();
            texts.sort();
            texts
        };
        let expected = texts(rows);
        until(&format!("the rows of {table}"), async || {
            let mut events = self.events(table).await;
            // The topic also has the streams of inheriting tables.
            events.sort_by_cached_key(|event| event["stream"].to_string());
            let streams = || events.chunk_by(|a, b| a["stream"] == b["stream"]);
            // Only a key makes a repeated change harmless.
            let has_key = events.iter().any(|event| !event["key"].is_null());
            let is_right = texts(streams().map(sorted).flat_map(replay).collect()) == expected
                && (!has_key || texts(streams().flat_map(replay).collect()) == expected);
            is_right.then_some(())
        })
        .await;
    }
}

type Row = Map<String, Value>;

pub(crate) fn sorted(events: &[Value]) -> Vec<&Value> {
    let mut sorted = BTreeMap::new();
    for event in events {
        let metadata = &event["metadata"];
        sorted.insert(
            (metadata["position"].as_str(), metadata["sequence"].as_u64()),
            event,
        );
    }
    sorted.into_values().collect()
}

/// A column that a row has never had is NULL.
fn matches(row: &Row, old: &Row) -> bool {
    old.iter()
        .all(|(column, value)| row.get(column).unwrap_or(&Value::Null) == value)
}

fn replay<'a>(events: impl IntoIterator<Item = &'a Value>) -> Vec<Row> {
    let (mut keyed, mut keyless) = (BTreeMap::<_, Row>::new(), Vec::new());
    for event in events {
        let data = &event["data"];
        let (old, new) = match event["event_type"].as_str().unwrap() {
            "insert" => (None, data.as_object()),
            "update" => (data["before"].as_object(), data["after"].as_object()),
            "delete" => (data.as_object(), None),
            _ => {
                keyed.clear();
                keyless.clear();
                continue;
            }
        };
        match (event["key"].as_str(), new) {
            (Some(key), Some(new)) => keyed.entry(key).or_default().extend(new.clone()),
            (Some(key), None) => drop(keyed.remove(key)),
            (None, _) => {
                if let Some(index) = keyless
                    .iter()
                    .position(|row| old.is_some_and(|old| matches(row, old)))
                {
                    keyless.swap_remove(index);
                }
                keyless.extend(new.cloned());
            }
        }
    }
    keyed.into_values().chain(keyless).collect()
}

/// Waits until `stale_tables` has the table with a cause that contains `cause`.
pub(crate) async fn is_stale(worker: &Worker, table: &str, cause: &str) {
    let names =
        |entry: &Value| entry["table"] == table && entry["cause"].to_string().contains(cause);
    let has_entry = |report: &Value| {
        report["stale_tables"]
            .as_array()
            .is_some_and(|all| all.iter().any(names))
    };
    worker.reports("in", has_entry).await;
}

pub(crate) async fn waits_for(worker: &Worker, text: &str) -> Value {
    let waits = |report: &Value| report["copy"]["waiting_for"].to_string().contains(text);
    worker.reports("in", waits).await
}

/// Waits for a warning, and returns its message.
pub(crate) async fn warns(worker: &Worker, reason: &str) -> String {
    let report = worker
        .reports("in", |it| it["warnings"][0]["reason"] == reason)
        .await;
    report["warnings"][0]["message"].to_string()
}
