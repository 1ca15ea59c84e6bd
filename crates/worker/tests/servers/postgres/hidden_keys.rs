//! Tables whose key is masked or excluded, and whose old rows PostgreSQL does not log.

use serde_json::{Value, json};

use crate::support::cdc::{Cdc, is_stale};
use crate::support::worker::Worker;

fn table(name: &str) -> String {
    format!(
        "CREATE TABLE {name} (id int PRIMARY KEY, v int); INSERT INTO {name} VALUES (1, 1), (2, 2);"
    )
}

fn without_key(name: &str) -> Value {
    json!({ "table": name, "columns": ["v"] })
}

/// The statement that the status advises for a stale table, if there is one.
async fn advice(worker: &Worker, table: &str) -> Option<String> {
    is_stale(worker, table, "publish that column").await;
    let report = worker.reports("in", |_| true).await;
    let mut stale = report["stale_tables"].as_array().unwrap().iter();
    let cause = stale.find(|it| it["table"] == table).unwrap()["cause"].as_str();
    cause.unwrap().split('`').nth(1).map(str::to_owned)
}

#[tokio::test]
async fn a_new_table_with_a_hidden_key_is_refused_until_it_logs_old_rows() {
    let tables = [table("t"), table("listed"), table("other")].concat();
    let cdc = Cdc::start(&format!(
        "{tables} CREATE PUBLICATION rivven_pub FOR TABLE t, other;
        CREATE PUBLICATION with_list FOR TABLE listed (id)"
    ))
    .await;
    let tables = json!([without_key("t"), without_key("listed"), "other"]);
    let worker = cdc.worker(&tables, &json!({}));
    let statement = advice(&worker, "public.t").await.unwrap();
    // With a column list, `REPLICA IDENTITY FULL` would make the application's updates fail.
    assert_eq!(advice(&worker, "public.listed").await, None);
    cdc.database
        .sql("INSERT INTO t VALUES (3, 3); DELETE FROM t WHERE id = 1");
    cdc.database.published().await;
    assert!(cdc.events("t").await.is_empty());

    cdc.database.sql(&statement);
    cdc.converges_to("t", "SELECT v FROM t").await;
    cdc.database.sql("DELETE FROM t WHERE id = 2");
    cdc.converges_to("t", "SELECT v FROM t").await;
}

#[tokio::test]
async fn a_captured_table_with_a_hidden_key_is_stale_from_its_first_update() {
    let cdc = Cdc::start(&table("t")).await;
    let mut worker = cdc.worker(&json!(["t"]), &json!({}));
    cdc.database.published().await;
    assert_eq!(worker.process.terminate().await, Some(0));
    worker.edit(&json!({ "tables": [without_key("t")] }));
    cdc.database.published().await;
    cdc.database.sql("INSERT INTO t VALUES (3, 3)");
    cdc.converges_to("t", "SELECT v FROM t").await;
    assert!(worker.reports("in", |_| true).await["stale_tables"].is_null());

    cdc.database.sql("UPDATE t SET v = 4 WHERE id = 1");
    advice(&worker, "public.t").await.unwrap();
    // A snapshot would not help for long, so a restart takes none.
    assert_eq!(worker.process.terminate().await, Some(0));
    worker.process.restart();
    cdc.database.published().await;
    assert_eq!(cdc.count("t", "truncate").await, 1);

    cdc.database
        .sql(&advice(&worker, "public.t").await.unwrap());
    cdc.converges_to("t", "SELECT v FROM t").await;
    worker
        .reports("in", |it| it["stale_tables"].is_null())
        .await;
}
