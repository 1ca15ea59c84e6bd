//! The setting `verify`, with which a source compares its tables in the background.

use serde_json::{Value, json};

use crate::generated::{Database, Engine};
use crate::support::broker::Broker;
use crate::support::cdc::is_stale;
use crate::support::worker::Worker;
use crate::verify::forge;

/// Waits for a verdict, and returns the source's report.
async fn verdict(worker: &Worker, verdict: &str) -> Value {
    worker
        .reports("in", |it| it["verify"]["verdict"] == verdict)
        .await
}

/// Starts a source of an empty table, whose name it returns, and inserts a row.
async fn start(broker: &Broker, database: &Database, mode: &str, seconds: u32) -> (Worker, String) {
    let table = format!("{}.t", database.schema());
    database
        .execute(&["CREATE TABLE t (id int PRIMARY KEY)".into()])
        .await;
    let mut source = database.source(&json!([table]));
    source["config"]["snapshot"] = json!({ "mode": mode });
    source["config"]["verify"] = json!({ "interval_secs": seconds });
    let worker = Worker::source(broker, &source);
    worker
        .reports("in", |it| it["log_position"].is_string())
        .await;
    database.execute(&["INSERT INTO t VALUES (1)".into()]).await;
    assert_eq!(worker.exec(&["verify", "in"]).await.0, 0);
    (worker, table)
}

async fn a_difference_is_repaired(engine: Engine, seconds: u32) {
    let (broker, database) = (Broker::start().await, Database::start(engine).await);
    let (mut worker, table) = start(&broker, &database, "initial", seconds).await;
    assert_eq!(worker.process.terminate().await, Some(0));
    forge(&broker, &[("insert", &table, json!({ "id": "private" }))]).await;
    worker.process.restart();
    let report = verdict(&worker, "differs").await;
    assert!(report["verify"]["message"].to_string().contains(&table));
    let report = verdict(&worker, "equal").await;
    assert_eq!(report["stale_tables"], Value::Null);
    assert_eq!(worker.exec(&["verify", "in"]).await.0, 0);
    let metrics = worker.get("/metrics").await.1;
    for line in [
        "differences_total{source=\"in\"} 1",
        "verdict{source=\"in\",verdict=\"equal\"} 1",
        "verdict{source=\"in\",verdict=\"differs\"} 0",
    ] {
        assert!(
            metrics.contains(&format!("rivven_connect_source_verify_{line}\n")),
            "{metrics}"
        );
    }
    assert!(!worker.process.log().contains("private"));
}

#[tokio::test]
async fn a_restarted_worker_finds_and_repairs_a_difference_before_the_interval_ends() {
    a_difference_is_repaired(Engine::Postgres, 86_400).await;
}

#[tokio::test]
async fn a_difference_starts_a_copy_from_mariadb() {
    a_difference_is_repaired(Engine::Mariadb, 1).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn without_copies_a_table_is_stale_until_it_is_equal_again() {
        let broker = Broker::start().await;
        let database = Database::start(Engine::Postgres).await;
        let (worker, table) = start(&broker, &database, "never", 1).await;
        verdict(&worker, "equal").await;
        forge(&broker, &[("insert", &table, json!({ "id": "2" }))]).await;
        is_stale(&worker, &table, "").await;
        database.execute(&["INSERT INTO t VALUES (2)".into()]).await;
        verdict(&worker, "equal").await;
        worker
            .reports("in", |it| it["stale_tables"].is_null())
            .await;
        assert_eq!(broker.records("cdc.events").await.len(), 3);

        // A record without its key says nothing about any row.
        forge(&broker, &[("insert", &table, json!({}))]).await;
        let report = verdict(&worker, "unknown").await;
        assert_eq!(report["stale_tables"], Value::Null);
    }
}
