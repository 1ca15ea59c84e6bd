//! The configuration that the operator writes, read by this worker and by the released one.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use rivven_fsm::connect::{Connector, Role};
use rivven_operator::api::RivvenConnectSpec;
use rivven_operator::connect::render::{self, translate};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::support::broker::Broker;
use crate::support::mysql::Mysql;
use crate::support::process::{Process, output, program, until};

/// A `configSecretRef` of the spec holds the Secret itself, as `key=value key=value`.
fn configured(worker: &Path, broker: &str, mut spec: Value) -> (Command, NamedTempFile) {
    spec["clusterRef"] = json!({ "name": "x" });
    spec["settings"] = json!({ "health": { "enabled": false }, "metrics": { "enabled": false } });
    let spec: RivvenConnectSpec = serde_json::from_value(spec).unwrap();
    let secret = |entries: &Option<String>| -> translate::SecretData {
        let entries = entries.iter().flat_map(|all| all.split(' '));
        entries
            .filter_map(|entry| entry.split_once('='))
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    };
    let id = |role, name: &str| Connector {
        role,
        name: name.to_owned(),
    };
    let mut all = BTreeMap::new();
    for source in &spec.sources {
        translate::check_source(source, &spec.image, &spec.version).unwrap();
        let secret = secret(&source.config_secret_ref);
        let entry = translate::source(source, &spec.image, Some(&secret));
        all.insert(id(Role::Source, &source.name), entry.unwrap());
    }
    for sink in &spec.sinks {
        let secret = secret(&sink.config_secret_ref);
        let entry = translate::sink(sink, &spec.image, &sink.topics, Some(&secret));
        all.insert(id(Role::Sink, &sink.name), entry.unwrap());
    }
    let runs = [(0, all.keys().cloned().collect())].into();
    let rendered = &render::files(&spec, broker, None, &runs, &all)[&0];
    let (mut command, file) = (Command::new(worker), NamedTempFile::new().unwrap());
    std::fs::write(&file, &rendered.text).unwrap();
    command
        .env_clear()
        .envs(&rendered.variables)
        .arg("--config")
        .arg(file.path());
    (command, file)
}

#[test]
fn the_worker_accepts_every_typed_field_that_the_operator_writes() {
    let login = "host=localhost port=1 database=shop user=u password=p";
    let url = "http://localhost:1";
    let tables = json!([{ "schema": "shop", "table": "a", "topic": "a", "columns": ["id", "email"], "columnMasks": { "email": "*" } }, { "table": "b" }]);
    let mut spec = json!({
        "image": "rivven-worker",
        "sources": [
            { "connector": "postgres-cdc", "configSecretRef": login, "topicRouting": "{table}", "topicConfig": { "partitions": 2 },
              "postgresCdc": { "slotName": "s", "publication": "p", "snapshotMode": "when_needed", "tables": tables } },
            { "connector": "mysql-cdc", "configSecretRef": login, "mysqlCdc": { "serverId": 7, "snapshotMode": "initial", "tables": tables } },
            { "connector": "http", "http": { "url": url, "pollIntervalMs": 500 } },
            { "connector": "webhook", "configSecretRef": "token=t secret=s signature.header=X-Signature", "config": { "port": 9000, "ordering": "row" } },
            { "connector": "datagen", "datagen": { "pattern": "orders", "eventsPerSecond": 1, "maxEvents": 1, "seed": 1 } },
        ],
        "sinks": [
            { "connector": "s3", "configSecretRef": "access_key_id=a secret_access_key=b session_token=c",
              "s3": { "bucket": "lake", "prefix": "p", "region": "r", "endpoint": url, "format": "parquet", "compression": "zstd", "partitioning": "day" } },
            { "connector": "azure", "configSecretRef": format!("container=lake account=a access_key=a2V5 endpoint={url}") },
            { "connector": "elasticsearch", "elasticsearch": { "urls": [url], "index": "i" }, "deadLetterTopic": "rejected" },
            { "connector": "http", "httpSink": { "url": url, "method": "put", "headers": { "a": "b" }, "batchSize": 2 },
              "rateLimit": { "eventsPerSecond": 5, "burstCapacity": 2 } },
            { "connector": "stdout", "stdout": { "format": "json", "includeMetadata": true },
              "startOffset": "timestamp", "startTime": "2026-01-05T11:00:00+01:00" },
        ],
    });
    for role in ["sources", "sinks"] {
        for connector in spec[role].as_array_mut().unwrap() {
            connector["name"] = connector["connector"].clone();
            connector["consumerGroup"] = connector["connector"].clone();
            (connector["topic"], connector["topics"]) = (json!("t"), json!(["t"]));
        }
    }
    let worker = Path::new(env!("CARGO_BIN_EXE_rivven-worker"));
    let (mut valid, _file) = configured(worker, "localhost:1", spec.clone());
    output(valid.arg("validate"));

    spec["sinks"][0]["config"] = json!({ "misspelt": 1 });
    let (mut invalid, _file) = configured(worker, "localhost:1", spec);
    assert!(!invalid.arg("validate").output().unwrap().status.success());
}

#[tokio::test]
async fn the_released_worker_publishes_only_the_listed_tables_and_columns_of_mysql() {
    let broker = Broker::start().await;
    let database = Mysql::mariadb(
        "ALTER USER cdc REQUIRE NONE;
         CREATE TABLE shop.orders (id int AUTO_INCREMENT PRIMARY KEY, card int DEFAULT 1);
         CREATE TABLE shop.other LIKE shop.orders",
    )
    .await;
    broker.create("t", 1).await;
    let server = &database.source(&Value::Null)["config"];
    let spec = json!({ "version": "0.0.22", "sources": [{
        "name": "db", "connector": "mysql-cdc", "topic": "t", "configSecretRef": "user=cdc password=hunter22",
        "config": { "host": server["host"], "port": server["port"], "tls": { "mode": "disable" } },
        "tables": [{ "schema": "shop", "table": "orders", "columns": ["id"] }],
    }] });
    let released = program("RIVVEN_RELEASED_WORKER", "connect/bin/rivven-connect");
    let (mut command, _file) = configured(&released, &broker.address.to_string(), spec);
    command.arg("run");
    let mut worker = Process::start(command, Signal::KILL);
    // It starts at the end of the log, and does not report when.
    until("records of the released worker", async || {
        worker.assert_running();
        database
            .sql("INSERT INTO shop.other VALUES (); INSERT INTO shop.orders VALUES ()")
            .await;
        (broker.records("t").await.len() >= 3).then_some(())
    })
    .await;
    for event in broker.events("t", 3).await {
        assert_eq!(event["stream"], "shop.orders");
        let columns: Vec<_> = event["data"].as_object().unwrap().keys().collect();
        assert_eq!(columns, ["id"]);
    }
}
