//! A test case with its own database and topic on shared servers, and checks that the two match.

use std::collections::{BTreeMap, BTreeSet};

use mysql_async::Row;
use mysql_async::prelude::Queryable;
use rivven_test_support::depth::is_long;
use serde_json::{Map, Value, json};

use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use crate::support::process::until;
use crate::support::worker::Worker;

pub(super) const TABLE: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v varchar(50)); INSERT INTO t VALUES (1, 'a');";

/// Returns a generator for one random run, and prints its seed.
pub(super) fn random() -> fastrand::Rng {
    fastrand::Rng::with_seed(rivven_test_support::seed::seed(1))
}

/// Returns `usual`, or both MySQL and MariaDB in the long run. Debian has only MariaDB.
pub(super) fn flavors(usual: Flavor) -> Vec<Flavor> {
    if std::env::var_os("RIVVEN_WITHOUT_MYSQL").is_some() {
        vec![Flavor::Mariadb]
    } else if is_long() {
        vec![Flavor::Mysql, Flavor::Mariadb]
    } else {
        vec![usual]
    }
}

/// Runs each function with a [`Case`] of its name.
macro_rules! cases {
    ($broker:expr, $server:expr; $($case:ident),+ $(,)?) => {
        $(Box::pin($case(Case::new($broker, $server, stringify!($case)).await)).await;)+
    };
}

pub(super) use cases;

pub(super) struct Case<'a> {
    pub(super) broker: &'a Broker,
    pub(super) server: &'a Mysql,
    /// The name of both the database and the topic.
    pub(super) name: &'static str,
    pub(super) config: Value,
}

/// A query for the numbers from 1 to `count`, as the column `n`.
pub(super) fn numbers(count: u32) -> String {
    let digits: Vec<_> = (0..10).map(|digit| format!("SELECT {digit} d")).collect();
    let (digits, places) = (digits.join(" UNION "), 0..=(count - 1).ilog10());
    let tables: Vec<_> = places
        .clone()
        .map(|place| format!("({digits}) p{place}"))
        .collect();
    let sum: Vec<_> = places
        .map(|place| format!("p{place}.d * {}", 10_u32.pow(place)))
        .collect();
    format!(
        "(SELECT * FROM (SELECT 1 + {} n FROM {}) a WHERE n <= {count}) numbers",
        sum.join(" + "),
        tables.join(", ")
    )
}

impl<'a> Case<'a> {
    pub(super) async fn new(broker: &'a Broker, server: &'a Mysql, name: &'static str) -> Self {
        eprintln!("case {name} on {:?}", server.flavor);
        server
            .sql(&format!("CREATE DATABASE {name} CHARACTER SET utf8mb4"))
            .await;
        Self {
            broker,
            server,
            name,
            config: json!({ "database": name }),
        }
    }

    pub(super) fn is_mysql(&self) -> bool {
        self.server.flavor == Flavor::Mysql
    }

    pub(super) async fn sql(&self, sql: &str) {
        self.server.sql(&format!("USE {}; {sql}", self.name)).await;
    }

    pub(super) async fn session(&self, sql: &str) -> mysql_async::Conn {
        let mut session = self.server.connect().await;
        session
            .query_drop(format!("USE {}; {sql}", self.name))
            .await
            .unwrap();
        session
    }

    pub(super) fn source(&self) -> Value {
        let mut source = self.server.source(&json!([]));
        source["topic"] = json!(self.name);
        source["topic_config"] = json!({ "partitions": 2 });
        for (name, value) in self.config.as_object().unwrap() {
            source["config"][name] = value.clone();
        }
        source
    }

    pub(super) fn start(&self) -> Worker {
        Worker::source(self.broker, &self.source())
    }

    /// Runs the statements, starts a worker, and waits for its copies.
    pub(super) async fn capture(&self, sql: &str) -> Worker {
        self.sql(sql).await;
        let worker = self.start();
        self.idle(&worker).await;
        worker
    }

    pub(super) async fn log_end(&self) -> (String, u64) {
        self.server.log_end().await
    }

    /// Waits until the broker has all changes so far, and returns the source's status.
    pub(super) async fn streamed(
        &self,
        worker: &Worker,
        condition: impl Fn(&Value) -> bool,
    ) -> Value {
        let (file, offset) = self.log_end().await;
        let end = format!("{file}:{offset:010}");
        let has_all = |report: &Value| {
            assert_ne!(report["status"], "failed", "{report}");
            report["log_position"].as_str() >= Some(&end) && condition(report)
        };
        worker.reports("in", has_all).await
    }

    /// Like [`Self::streamed`], but also waits until all copies are complete.
    pub(super) async fn idle(&self, worker: &Worker) -> Value {
        self.streamed(worker, |report| report["copy"].is_null())
            .await
    }

    /// Stops the worker, requests a copy and restarts it, so that it finds the request immediately.
    pub(super) async fn request_copy(&self, worker: &mut Worker, table: &str) {
        assert_eq!(worker.process.terminate().await, Some(0));
        let (code, text) = worker
            .exec(&["copy", "in", &format!("{}.{table}", self.name)])
            .await;
        assert_eq!(code, 0, "{text}");
        worker.process.restart();
    }

    /// The records of a table in the order of their partitions, with `key` and `partition`.
    pub(super) async fn events(&self, table: &str) -> Vec<Value> {
        let (stream, mut events) = (format!("{}.{table}", self.name), Vec::new());
        let mut client = self.broker.connect().await;
        for partition in 0..2 {
            let add = |page: Vec<rivven_protocol::MessageData>| {
                for record in page {
                    let mut event: Value = serde_json::from_slice(&record.value).unwrap();
                    event["key"] = json!(
                        record
                            .key
                            .map(|key| String::from_utf8(key.to_vec()).unwrap())
                    );
                    event["partition"] = json!(partition);
                    events.extend((event["stream"] == stream).then_some(event));
                }
            };
            client.consume(self.name, partition, add).await;
        }
        events
    }

    /// The records of a table, sorted as the manual describes.
    pub(super) async fn sorted(&self, table: &str) -> Vec<Value> {
        in_order(self.events(table).await)
    }

    /// The first letter of each record's type, in upper case for those of a copy.
    pub(super) async fn history(&self, table: &str) -> String {
        let letter = |event: &Value| {
            let letter = event["event_type"].as_str().unwrap()[..1].to_owned();
            if event["metadata"]["snapshot"] == true {
                letter.to_uppercase()
            } else {
                letter
            }
        };
        self.sorted(table).await.iter().map(letter).collect()
    }

    /// Checks that replaying the records gives the table, both when sorted and in partition order.
    pub(super) async fn assert_equal(&self, worker: &Worker, table: &str) -> Value {
        let report = self.idle(worker).await;
        assert_eq!(report["stale_tables"], Value::Null, "{report}");
        self.assert_rows(table).await;
        report
    }

    pub(super) async fn assert_rows(&self, table: &str) {
        let mut session = self.session("DO 1").await;
        let rows: Vec<Row> = session
            .query(format!("SELECT * FROM {table}"))
            .await
            .unwrap();
        let fields = |row: Row| {
            let columns = row.columns();
            let values = columns.iter().zip(row.unwrap());
            let field = |(column, value): (&mysql_async::Column, _)| {
                (
                    column.name_str().into_owned(),
                    json!(mysql_async::from_value::<Option<String>>(value)),
                )
            };
            text(&values.map(field).collect())
        };
        let mut wanted: Vec<_> = rows.into_iter().map(fields).collect();
        wanted.sort();
        assert_same(&replay(&self.sorted(table).await), &wanted, table);
        let (mut events, mut seen) = (self.events(table).await, BTreeSet::new());
        // Without a key, a reader must recognize a repeated record.
        events.retain(|event| {
            !event["key"].is_null()
                || event["event_type"] == "truncate"
                || seen.insert(place(event))
        });
        let partitions = events.chunk_by(|a, b| a["partition"] == b["partition"]);
        let mut found: Vec<_> = partitions.flat_map(replay).collect();
        found.sort();
        assert_same(
            &found,
            &wanted,
            &format!("{table} in the order of partitions"),
        );
    }

    /// Waits until a checkpoint contains `text`, and returns all checkpoints.
    pub(super) async fn checkpoints(&self, text: &str) -> String {
        until("a checkpoint", async || {
            let records = self.broker.records(&self.state_topic()).await;
            let values = records
                .iter()
                .map(|record| str::from_utf8(&record.value).unwrap());
            Some(values.collect::<String>()).filter(|all| all.contains(text))
        })
        .await
    }

    pub(super) fn state_topic(&self) -> String {
        let hash = crc32fast::hash(format!("{}\0{}", self.name, 1001).as_bytes());
        format!("rivven-connect-state.in.{hash:08x}")
    }
}

fn assert_same(found: &[String], wanted: &[String], table: &str) {
    let lacks = |rows: &[String], row: &String| rows.binary_search(row).is_err();
    let extra = found.iter().find(|row| lacks(wanted, row));
    let missing = wanted.iter().find(|row| lacks(found, row));
    assert!(
        found == wanted,
        "{table}: {} rows for {}, extra {extra:.200?}, missing {missing:.200?}",
        found.len(),
        wanted.len()
    );
}

pub(super) fn place(event: &Value) -> (String, u64) {
    let metadata = &event["metadata"];
    (
        metadata["position"].as_str().unwrap().to_owned(),
        metadata["sequence"].as_u64().unwrap(),
    )
}

pub(super) fn in_order(mut events: Vec<Value>) -> Vec<Value> {
    events.sort_by_cached_key(place);
    events.dedup_by_key(|event| place(event));
    events
}

/// A missing column is the same as NULL.
fn text(row: &Map<String, Value>) -> String {
    let fields: BTreeMap<_, _> = row.iter().filter(|(_, value)| !value.is_null()).collect();
    json!(fields).to_string()
}

pub(super) fn replay(events: &[Value]) -> Vec<String> {
    let (mut keyed, mut others) = (BTreeMap::<&str, Map<String, Value>>::new(), Vec::new());
    for event in events {
        let data = &event["data"];
        let (before, after) = match event["event_type"].as_str().unwrap() {
            "insert" => (None, data.as_object()),
            "update" => (data["before"].as_object(), data["after"].as_object()),
            "delete" => (data.as_object(), None),
            _ => {
                (keyed, others) = Default::default();
                continue;
            }
        };
        match (event["key"].as_str(), after) {
            (Some(key), Some(row)) => keyed.entry(key).or_default().extend(row.clone()),
            (Some(key), None) => drop(keyed.remove(key)),
            (None, _) => {
                let before = before.map(text);
                if let Some(index) = others.iter().position(|row| Some(row) == before.as_ref()) {
                    others.swap_remove(index);
                }
                others.extend(after.map(text));
            }
        }
    }
    others.extend(keyed.values().map(text));
    others.sort();
    others
}

/// The cause for which a status lists this table as stale.
pub(super) fn stale<'a>(report: &'a Value, table: &str) -> Option<&'a str> {
    let entries = report["stale_tables"].as_array()?;
    let entry = entries.iter().find(|entry| {
        entry["table"]
            .as_str()
            .unwrap()
            .ends_with(&format!(".{table}"))
    });
    entry?["cause"].as_str()
}
