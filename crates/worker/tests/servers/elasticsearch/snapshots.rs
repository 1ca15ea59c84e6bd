//! The truncate of a snapshot with markers, which waits for the snapshot's end.

use rivven_protocol::BatchRecord;
use rivven_test_support::wait::eventually;
use serde_json::{Value, json};

use super::Servers;
use super::tables::change;
use crate::support::worker::Worker;

pub(super) async fn all(servers: &Servers) {
    a_truncate_waits_for_all_partitions_through_restarts(servers).await;
    a_stopped_snapshot_is_reported_until_a_later_truncate(servers).await;
}

pub(super) fn insert(table: &str, id: u64, number: u64) -> BatchRecord {
    change("insert", table, &json!({ "id": id.to_string() }), number)
}

pub(super) fn truncate(table: &str, number: u64) -> BatchRecord {
    change("truncate", table, &json!({}), number)
}

pub(super) fn edit(mut record: BatchRecord, edit: impl FnOnce(&mut Value)) -> BatchRecord {
    let mut event: Value = serde_json::from_slice(&record.value).unwrap();
    edit(&mut event);
    record.value = event.to_string().into();
    record
}

/// Makes the record part of the snapshot that began with the change `begin`.
pub(super) fn marked(record: BatchRecord, begin: u64) -> BatchRecord {
    let first: Value = serde_json::from_slice(&truncate("", begin).value).unwrap();
    edit(record, |it| {
        it["metadata"]["copy"] = first["metadata"].clone();
    })
}

fn last(record: BatchRecord, begin: u64) -> BatchRecord {
    edit(marked(record, begin), |it| {
        it["metadata"]["copy"]["end"] = json!(true);
    })
}

impl Servers {
    pub(super) async fn ids(&self, index: &str) -> String {
        let rows = self.rows(index).await.into_values();
        rows.map(|row| row["id"].as_str().unwrap().to_owned())
            .collect()
    }
}

async fn a_truncate_waits_for_all_partitions_through_restarts(servers: &Servers) {
    const TABLE: &str = "shop.t";
    let (topic, index) = ("deferred", "deferred-t");
    servers.broker.create(topic, 2).await;
    let mut sink = servers.sink(topic, "deferred-{table}");
    let begin = || marked(truncate(TABLE, 10), 10);
    let old = (1..5).map(|id| insert(TABLE, id, id));
    servers.publish(topic, 0, old.collect()).await;
    servers.deliver(&sink).await;
    for partition in 0..2 {
        servers.publish(topic, partition, vec![begin()]).await;
    }
    servers.deliver(&sink).await;
    assert_eq!(servers.ids(index).await, "1234");

    // The snapshot lacks the row 4. Its first row waits for a full batch, while its end is delivered.
    let rows = vec![marked(insert(TABLE, 1, 11), 10)];
    servers.publish(topic, 1, rows).await;
    let rows = vec![
        marked(insert(TABLE, 2, 12), 10),
        last(insert(TABLE, 3, 13), 10),
    ];
    servers.publish(topic, 0, rows).await;
    sink["config"]["batch_size"] = json!(2);
    sink["config"]["batch_timeout_ms"] = json!(3_600_000);
    let mut worker = Worker::sink(&servers.broker, &sink);
    worker.processed("out", 2).await;
    worker.process.restart();
    worker.process.logs("waits for deferred/1").await;
    assert_eq!(servers.ids(index).await, "1234");

    // No further record of the table reminds the sink of its truncate.
    drop(worker);
    sink["config"]["batch_timeout_ms"] = json!(0);
    sink["config"]["document_id"] = json!("key");
    let worker = servers.deliver(&sink).await;
    eventually("the truncate", async || servers.ids(index).await == "123").await;

    // Neither an old row nor a repeated truncate has any effect, and an empty snapshot acts at once.
    let repeated = vec![insert(TABLE, 4, 4), begin()];
    servers.publish(topic, 1, repeated).await;
    servers.broker.drained(topic, topic).await;
    assert_eq!(servers.ids(index).await, "123");
    let empty = vec![
        marked(truncate(TABLE, 20), 20),
        last(truncate(TABLE, 21), 20),
    ];
    servers.publish(topic, 0, empty).await;
    servers.broker.drained(topic, topic).await;
    assert_eq!(servers.ids(index).await, "");
    assert_eq!(worker.reports("out", |_| true).await["errors_count"], 0);
}

async fn a_stopped_snapshot_is_reported_until_a_later_truncate(servers: &Servers) {
    let long_ago = |record| edit(record, |it| it["timestamp"] = json!("2020-01-05T10:00:00Z"));
    let mut records = Vec::new();
    for (table, id) in [("shop.a", 1), ("shop.b", 2), ("shop.running", 3)] {
        records.push(insert(table, id, 1));
        records.push(long_ago(marked(truncate(table, 10), 10)));
    }
    // The end of an earlier attempt does not count.
    records.push(long_ago(last(insert("shop.b", 4, 6), 5)));
    servers.publish("stopped", 0, records).await;
    let sink = servers.sink("stopped", "stopped");
    servers.deliver(&sink).await;
    let recent = vec![marked(insert("shop.running", 5, 11), 10)];
    servers.publish("stopped", 0, recent).await;
    servers.deliver(&sink).await;
    let worker = Worker::sink(&servers.broker, &sink);
    let report = worker
        .reports("out", |it| it["stale_tables"].is_array())
        .await;
    let stale = report["stale_tables"].as_array().unwrap();
    let tables: Vec<_> = stale.iter().map(|it| &it["table"]).collect();
    assert_eq!(tables, ["shop.a", "shop.b"]);
    assert!(stale[0]["cause"].to_string().contains("stood still"));
    assert_eq!(servers.ids("stopped").await, "12435");

    let later = vec![
        truncate("shop.a", 20),
        marked(truncate("shop.b", 21), 21),
        last(insert("shop.b", 6, 22), 21),
    ];
    servers.publish("stopped", 0, later).await;
    eventually("both truncates", async || {
        servers.ids("stopped").await == "635"
    })
    .await;
    worker
        .reports("out", |it| it["stale_tables"].is_null())
        .await;
}
