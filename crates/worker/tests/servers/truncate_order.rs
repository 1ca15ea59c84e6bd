//! The order in which an `http` sink delivers the partitions of a topic around a truncate.

use std::collections::{BTreeSet, HashSet};

use rivven_protocol::Request;
use serde_json::{Value, json};

use crate::sinks::webhook;
use crate::support::broker::Broker;
use crate::support::packs::pack;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::Worker;

/// `number` is both the change's place in the log and the ID of its row.
fn change(kind: &str, number: u32) -> Value {
    let metadata = json!({ "position": "1", "sequence": number });
    json!({ "event_type": kind, "stream": "shop.t", "data": {}, "metadata": metadata })
}

fn inserts(numbers: impl IntoIterator<Item = u32>) -> Vec<String> {
    let insert = |number| change("insert", number).to_string();
    numbers.into_iter().map(insert).collect()
}

fn truncate(number: u32) -> Vec<String> {
    vec![change("truncate", number).to_string()]
}

/// The rows of a receiver that drops duplicates, and applies all else as it arrives.
fn rows(receiver: &Receiver) -> Vec<u64> {
    let (mut rows, mut seen) = (BTreeSet::new(), HashSet::new());
    for body in receiver.bodies() {
        let body: Value = serde_json::from_str(&body).unwrap();
        for change in body.as_array().cloned().unwrap_or_else(|| vec![body]) {
            let number = change["metadata"]["sequence"].as_u64().unwrap();
            match (seen.insert(number), change["event_type"] == "truncate") {
                (false, _) => {}
                (true, true) => rows.clear(),
                (true, false) => drop(rows.insert(number)),
            }
        }
    }
    rows.into_iter().collect()
}

#[tokio::test]
async fn a_truncate_follows_the_earlier_records_of_all_partitions() {
    let broker = Broker::start().await;
    broker.create("t", 5).await;
    let packed = vec![pack((30..35).map(|number| change("insert", number)))];
    let partitions = [
        [vec![], truncate(20), vec![], truncate(40), inserts([41])],
        [
            inserts(1..12),
            truncate(20),
            inserts([21]),
            truncate(40),
            inserts(42..44),
        ],
        [
            inserts([12]),
            truncate(20),
            packed,
            truncate(40),
            inserts([44]),
        ],
        // This one was added after the first truncate, and the last one after both.
        [vec![], vec![], inserts(22..30), truncate(40), vec![]],
    ];
    for (partition, records) in (0..).zip(partitions) {
        broker.publish("t", partition, records.concat()).await;
    }
    let sink = |receiver, group: &str, batch_size: u32| {
        let mut sink = webhook(receiver, "t");
        sink["consumer_group"] = json!(group);
        sink["config"]["batch_size"] = json!(batch_size);
        sink["config"]["batch_timeout_ms"] = json!(0);
        sink
    };
    let receivers = [Receiver::start(accept).await, Receiver::start(accept).await];
    for (receiver, group, batch_size) in [(&receivers[0], "one", 1), (&receivers[1], "many", 3)] {
        let _worker = Worker::sink(&broker, &sink(receiver, group, batch_size));
        broker.drained(group, "t").await;
        assert_eq!(rows(receiver), [41, 42, 43, 44], "{group}");
    }

    // As after a kill, the partitions stand at different truncates. The times of their records do not tell the order.
    let receiver = Receiver::start(accept).await;
    for (partition, offset) in [(0, 1), (1, 11), (2, 1)] {
        let commit = Request::CommitOffset {
            consumer_group: "killed".into(),
            topic: "t".into(),
            partition,
            offset,
        };
        broker.request(commit).await;
    }
    let _worker = Worker::sink(&broker, &sink(&receiver, "killed", 1));
    broker.drained("killed", "t").await;
    assert_eq!(rows(&receiver), [41, 42, 43, 44]);
}

#[tokio::test]
async fn a_truncate_waits_neither_for_a_missing_copy_nor_for_a_full_batch() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.create("t", 2).await;
    broker.publish("t", 0, inserts([1])).await;
    let records = [truncate(2), inserts([3, 4])].concat();
    broker.publish("t", 1, records).await;
    let mut sink = webhook(&receiver, "t");
    sink["config"]["batch_size"] = json!(2);
    sink["config"]["batch_timeout_ms"] = json!(3_600_000);
    Worker::sink(&broker, &sink).processed("out", 4).await;
    assert_eq!(rows(&receiver), [3, 4]);
}
