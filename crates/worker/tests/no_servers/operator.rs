//! The worker reads the configuration that the operator writes.

use std::path::Path;

use rivven_test_support::process::output;
use serde_json::json;

use crate::rendered::configured;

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
            if role == "sources" {
                connector["topic"] = json!("t");
            } else {
                connector["consumerGroup"] = connector["connector"].clone();
                connector["topics"] = json!(["t"]);
            }
        }
    }
    let worker = Path::new(env!("CARGO_BIN_EXE_rivven-worker"));
    let (mut valid, _file) = configured(worker, "localhost:1", spec.clone());
    output(valid.arg("validate"));

    spec["sources"][0]["configSecretRef"] = json!("host=postgres://u:p@localhost/shop");
    spec["sources"][0]["config"] = json!({ "exclude_tables": ["c"], "skip_failing_tables": true });
    let (mut with_url, _file) = configured(worker, "localhost:1", spec.clone());
    output(with_url.arg("validate"));

    spec["sinks"][0]["config"] = json!({ "misspelt": 1 });
    let (mut invalid, _file) = configured(worker, "localhost:1", spec);
    assert!(!invalid.arg("validate").output().unwrap().status.success());
}
