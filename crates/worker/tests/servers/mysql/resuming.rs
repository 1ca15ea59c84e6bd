//! Restarts of the worker, the broker and the database.

use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::mysql::Mysql;
use crate::support::process::until;
use crate::support::worker::Worker;

const TOPIC: &str = "cdc.events";

#[tokio::test]
async fn the_source_resumes_at_its_checkpoint_after_restarts() {
    let mut broker = Broker::start().await;
    let mut database =
        Mysql::mariadb("CREATE TABLE shop.t (id int PRIMARY KEY); INSERT INTO shop.t VALUES (1)")
            .await;
    let mut source = database.source(&json!(["shop.t"]));
    let mut worker = Worker::source(&broker, &source);
    worker.processed("in", 1).await;
    database.sql("INSERT INTO shop.t VALUES (2)").await;
    worker.processed("in", 2).await;
    assert_eq!(worker.process.terminate().await, Some(0));
    database
        .sql("INSERT INTO shop.t VALUES (3); FLUSH BINARY LOGS; INSERT INTO shop.t VALUES (4)")
        .await;
    worker.process.restart();
    let ids = |events: &[Value]| -> String {
        events
            .iter()
            .map(|event| event["data"]["id"].as_str().unwrap())
            .collect()
    };
    assert_eq!(ids(&broker.events(TOPIC, 4).await), "1234");

    broker.process.kill();
    database.sql("INSERT INTO shop.t VALUES (5), (6)").await;
    worker
        .assert_error("in", "unhealthy", "is unavailable")
        .await;
    worker.process.kill();
    database.process.restart();
    broker.restart().await;
    database.sql("INSERT INTO shop.t VALUES (7)").await;
    worker.process.restart();
    let mut events = until("the last row", async || {
        Some(broker.events(TOPIC, 7).await).filter(|events| ids(events).ends_with('7'))
    })
    .await;
    events.sort_by_key(|event| event["metadata"].to_string());
    events.dedup();
    assert_eq!(ids(&events), "1234567");

    assert_eq!(worker.process.terminate().await, Some(0));
    database.process.restart();
    database.sql("RESET MASTER").await;
    Worker::source(&broker, &source)
        .assert_error("in", "unhealthy", "changes may be missing")
        .await;
    source["config"]["snapshot"] = json!({ "mode": "when_needed" });
    Worker::source(&broker, &source).processed("in", 7).await;
    source["config"]["snapshot"] = json!({ "mode": "initial_only" });
    assert_eq!(
        Worker::source(&broker, &source).process.exit_code().await,
        Some(0)
    );
    database
        .sql("SET GLOBAL binlog_row_metadata = MINIMAL")
        .await;
    Worker::source(&broker, &source)
        .assert_error("in", "unhealthy", "set binlog_row_metadata = FULL")
        .await;
}
