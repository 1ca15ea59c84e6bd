//! Brings back the broker and the database that an earlier worker has left.
//!
//! The files of a database are too large for a fixture, and fit only one version. So a new server gets the same
//! tables and the same place in its log, and only the server's identity is replaced in the stored records.

use std::collections::BTreeSet;
use std::path::PathBuf;

use rivven_protocol::{BatchRecord, Request};
use rivven_test_support::wait::eventually;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::mysql::{Flavor, Mysql};
use crate::support::postgres::Postgres;
use crate::support::worker::Worker;

const TOPIC: &str = "cdc.events";
pub(super) const TABLES: [&str; 4] = ["orders", "people", "notes", "items"];
/// What the earlier worker has streamed after its first copies.
const STREAMED: &str = "INSERT INTO orders VALUES (2, 'streamed')";

/// A file in `tests/data/checkpoints`.
#[derive(Deserialize)]
struct Fixture {
    /// The system identifier of PostgreSQL, or the UUID of MySQL. MariaDB has none.
    server: Option<String>,
    /// The records of the source's topic, and then those of its checkpoint topic.
    records: Vec<Record>,
}

#[derive(Deserialize)]
struct Record {
    topic: String,
    key: Option<String>,
    value: String,
}

pub(super) enum Database {
    Postgres(Postgres),
    Mysql(Mysql),
}

fn path(name: &str, extension: &str) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/checkpoints");
    format!("{folder}/{name}.{extension}").into()
}

fn create(table: &str) -> String {
    format!(
        "CREATE TABLE {table} (id int PRIMARY KEY, v varchar(20)); INSERT INTO {table} VALUES (1, 'of {table}');"
    )
}

/// Starts a PostgreSQL whose tables and publication always get the same OIDs and the same transaction.
/// `more` are further statements in that transaction.
async fn postgres(more: &str) -> Postgres {
    let server = Postgres::start("").await;
    server.set("autovacuum = off");
    server.sql("DO $$ BEGIN WHILE txid_current() < 1999 LOOP COMMIT; END LOOP; END $$");
    let publication = format!("CREATE PUBLICATION shop FOR TABLE {};", TABLES.join(", "));
    let statements = TABLES.map(create).into_iter().chain([publication]);
    let with_oid = |(statement, nth): (String, u32)| {
        let oid = 17_000 + nth * 100;
        format!("DO $$ BEGIN WHILE lo_create(0) < {oid} LOOP END LOOP; END $$; {statement}")
    };
    server.sql(&(statements.zip(0..).map(with_oid).collect::<String>() + more));
    server
}

fn skip_wal_to(server: &Postgres, position: &str) {
    while server.sql(&format!("SELECT pg_current_wal_lsn() < '{position}'")) == "t" {
        // Only a segment that has something in it is switched.
        server.sql("SELECT txid_current()");
        server.sql("SELECT pg_switch_wal()");
    }
}

/// Starts a MySQL or MariaDB that writes to `log.000002`. `more` are further statements.
async fn mysql(flavor: Flavor, more: &str) -> Mysql {
    let server = Mysql::start(flavor, &[]).await;
    let tables = TABLES.map(create).concat();
    let reset = match flavor {
        Flavor::Mysql => "RESET BINARY LOGS AND GTIDS",
        Flavor::Mariadb => "RESET MASTER",
    };
    let statements = format!("USE shop; {tables} {more}; {reset}; FLUSH BINARY LOGS");
    server.sql(&statements).await;
    server
}

impl Database {
    pub(super) async fn sql(&self, statements: &str) {
        match self {
            Self::Postgres(server) => drop(server.sql(statements)),
            Self::Mysql(server) => server.sql(&format!("USE shop; {statements}")).await,
        }
    }

    async fn identity(&self) -> Option<String> {
        match self {
            Self::Postgres(server) => {
                Some(server.sql("SELECT system_identifier FROM pg_control_system()"))
            }
            Self::Mysql(server) => {
                let rows = server.rows("SHOW VARIABLES LIKE 'server_uuid'").await;
                rows.first()?[1].clone()
            }
        }
    }

    /// A source of these tables, which masks the column `v` of those that are `masked`.
    pub(super) fn source(&self, tables: &[&str], masked: &[&str]) -> Value {
        let entry = |table: &&str| {
            if masked.contains(table) {
                json!({ "table": table, "column_masks": { "v": "***" } })
            } else {
                json!(table)
            }
        };
        let tables = tables.iter().map(entry).collect();
        let (mut source, setting) = match self {
            Self::Postgres(server) => (server.source(&tables), "publication_name"),
            Self::Mysql(server) => (server.source(&tables), "database"),
        };
        source["config"][setting] = json!("shop");
        source
    }
}

/// A broker and a database, at the moment when an earlier worker has stopped.
pub(super) struct Installation {
    broker: Broker,
    pub(super) database: Database,
    /// How many records the earlier worker has published to the source's topic.
    stored: usize,
}

impl Installation {
    pub(super) async fn on_postgres(name: &str, more: &str) -> Self {
        let server = postgres(more).await;
        server.sql(STREAMED);
        server.sql("SELECT pg_create_logical_replication_slot('rivven_slot', 'pgoutput')");
        // The checkpoints are in the segment before this one.
        skip_wal_to(&server, "0/5000000");
        Self::with(Database::Postgres(server), name).await
    }

    /// The server gets the file of the binary log that the earlier worker has read.
    pub(super) async fn on_mysql(name: &str, flavor: Flavor, more: &str) -> Self {
        let server = mysql(flavor, more).await;
        let statements = format!("USE shop; {STREAMED}; FLUSH BINARY LOGS");
        server.sql(&statements).await;
        let folder = server.rows("SELECT @@datadir").await.remove(0).remove(0);
        let log = PathBuf::from(folder.unwrap()).join("log.000002");
        std::fs::copy(path(name, "binlog"), log).unwrap();
        Self::with(Database::Mysql(server), name).await
    }

    async fn with(database: Database, name: &str) -> Self {
        let file = std::fs::read(path(name, "json")).unwrap();
        let Fixture { server, records } = serde_json::from_slice(&file).unwrap();
        let identities = server.zip(database.identity().await);
        let broker = Broker::start().await;
        for of_topic in records.chunk_by(|a, b| a.topic == b.topic) {
            let topic = of_topic[0].topic.clone();
            let batch_record = |Record { key, value, .. }: &Record| BatchRecord {
                key: key.clone().map(Into::into),
                value: match &identities {
                    Some((stored, new)) if topic != TOPIC => value.replace(stored, new).into(),
                    _ => value.clone().into(),
                },
            };
            broker.create(&topic, 1).await;
            let request = Request::PublishBatch {
                records: of_topic.iter().map(batch_record).collect(),
                topic,
                partition: Some(0),
                leader_epoch: None,
            };
            broker.request(request).await;
        }
        Self {
            stored: records.iter().filter(|it| it.topic == TOPIC).count(),
            broker,
            database,
        }
    }

    pub(super) fn start(&self, source: &Value) -> Worker {
        Worker::source(&self.broker, source)
    }

    /// The records that today's worker has published.
    pub(super) async fn new_events(&self) -> Vec<Value> {
        self.broker.events(TOPIC, 0).await.split_off(self.stored)
    }

    /// The tables of which today's worker has copied a row.
    async fn copied(&self) -> BTreeSet<String> {
        let events = self.new_events().await.into_iter();
        let copies = events.filter(|it| it["metadata"]["snapshot"] == true);
        let inserts = copies.filter(|it| it["event_type"] == "insert");
        let table = |stream: &str| stream.rsplit('.').next().unwrap().to_owned();
        inserts
            .map(|it| table(it["stream"].as_str().unwrap()))
            .collect()
    }

    /// Waits for the copies of these tables, and asserts that no other table was copied.
    pub(super) async fn assert_copies(&self, tables: &[&str]) {
        eventually(&format!("the copies of {tables:?}"), async || {
            let copied = self.copied().await;
            tables.iter().all(|table| copied.contains(*table))
        })
        .await;
        assert_eq!(Vec::from_iter(self.copied().await), tables);
    }
}
