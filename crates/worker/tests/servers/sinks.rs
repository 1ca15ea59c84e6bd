//! Offsets and rejections, with the sinks `http` and `elasticsearch`.

use std::time::{Duration, Instant};

use rivven_protocol::{Request, Response};
use serde_json::{Value, json};

use crate::support::broker::Broker;
use crate::support::process::{address, until};
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

pub(crate) fn webhook(receiver: &Receiver, topic: &str) -> Value {
    let config = json!({ "url": receiver.url() + "/private", "include_metadata": false });
    sink("http-webhook", "g", topic, &config)
}

#[tokio::test]
async fn the_http_sink_commits_only_after_the_receiver_accepts_the_record() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(|_| (503, "private".into())).await;
    broker.publish("t", 0, ["1", "2", "3"]).await;
    let mut sink = webhook(&receiver, "t");
    sink["config"]["auth"] = json!({ "type": "bearer", "token": "private-token" });
    sink["dead_letter_topic"] = json!("dead");
    let worker = Worker::sink(&broker, &sink);
    worker.assert_error("out", "unhealthy", "503").await;
    receiver.answer(|_| (401, String::new()));
    worker
        .reports("out", |report| {
            report["last_error"].to_string().contains("401")
        })
        .await;
    receiver.answer(|body| (if body.is_empty() { 200 } else { 302 }, String::new()));
    worker
        .reports("out", |report| {
            report["last_error"].to_string().contains("302") && report["lag"] == 3
        })
        .await;
    assert_eq!(worker.get("/health").await.0, 503);
    assert!(
        worker
            .get("/metrics")
            .await
            .1
            .contains("rivven_connect_sink_lag{sink=\"out\"} 3\n")
    );

    receiver.answer(accept);
    worker.processed("out", 3).await;
    assert_eq!(receiver.bodies(), ["1", "2", "3"]);
    assert_eq!(
        receiver.accepted()[0].headers()["authorization"],
        "Bearer private-token"
    );
    assert_eq!(worker.get("/health").await.0, 200);
    assert!(
        worker
            .get("/metrics")
            .await
            .1
            .contains("rivven_connect_sink_events_total{sink=\"out\"} 3\n")
    );
    assert!(!worker.process.log().contains("private"));
}

#[tokio::test]
async fn a_rejected_record_stops_the_sink_or_becomes_a_dead_letter() {
    let broker = Broker::start().await;
    let receiver =
        Receiver::start(|body| (if body.contains('2') { 422 } else { 200 }, String::new())).await;
    broker.publish("t", 0, ["1", "2", "3", "4", "5"]).await;
    broker.publish("rivven-operator-canary-1", 0, ["0"]).await;
    let mut sink = webhook(&receiver, "*");
    Worker::sink(&broker, &sink)
        .assert_error("out", "failed", "offset 1 of t/0 was rejected")
        .await;
    assert_eq!(broker.committed("g", "t", 0).await, Some(1));

    sink["dead_letter_topic"] = json!("dead");
    sink["config"]["batch_size"] = json!(4);
    let worker = Worker::sink(&broker, &sink);
    broker.drained("g", "t").await;
    assert_eq!(receiver.bodies(), ["1", "[3]", "[4,5]"]);
    let canary = broker.committed("g", "rivven-operator-canary-1", 0);
    assert_eq!(canary.await, None);
    assert_eq!(broker.events("dead", 1).await, [2]);
    worker
        .reports("out", |report| {
            report["dead_letters"] == 1 && report["warnings"][0]["reason"] == "DeadLetters"
        })
        .await;
}

#[tokio::test]
async fn a_new_sink_starts_at_the_oldest_record_by_default() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.publish("t", 0, ["1", "2"]).await;
    let mut sink = webhook(&receiver, "t");
    sink.as_object_mut().unwrap().remove("start_offset");
    let _worker = Worker::sink(&broker, &sink);
    broker.drained("g", "t").await;
    assert_eq!(receiver.bodies(), ["1", "2"]);
}

#[tokio::test]
async fn start_offset_latest_reads_all_of_a_topic_that_was_created_while_the_worker_was_down() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.create("t.old", 2).await;
    broker.publish("t.old", 0, ["0"]).await;
    let first = broker.records("t.old").await[0].timestamp;
    let since = until("the clock", async || {
        Some(chrono::Utc::now()).filter(|now| now.timestamp_millis() > first)
    })
    .await;
    broker.publish("t.old", 1, ["0"]).await;
    broker.publish("t.new", 0, ["1", "2"]).await;
    let mut sink = webhook(&receiver, "t.*");
    sink["start_offset"] = json!("latest");
    sink["new_topics_since"] = json!(since);
    let worker = Worker::sink(&broker, &sink);
    worker.reports("out", |it| it["lag"] == 0).await;
    assert_eq!(receiver.bodies(), ["1", "2"]);
}

#[tokio::test]
async fn a_sink_runs_with_a_warning_until_a_topic_matches_its_pattern() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    let worker = Worker::sink(&broker, &webhook(&receiver, "t.*"));
    let report = worker.reports("out", |it| it["status"] == "running").await;
    assert_eq!(report["warnings"][0]["reason"], "NoTopicMatches");
    broker.publish("t.a", 0, ["1"]).await;
    let report = worker
        .reports("out", |it| it["events_processed"] == 1)
        .await;
    assert_eq!(report["warnings"], Value::Null);
}

#[tokio::test]
async fn start_offset_latest_skips_only_records_from_before_the_first_start() {
    let mut broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.create("t.a", 2).await;
    broker.publish("t.a", 0, ["0", "0", "0"]).await;
    broker.publish("t.a", 1, ["0"]).await;
    let mut sink = webhook(&receiver, "t.*");
    sink["start_offset"] = json!("latest");
    Worker::sink(&broker, &sink).running("out").await;
    broker.restart().await;

    let grow = |new_partition_count| Request::CreatePartitions {
        topic: "t.a".into(),
        new_partition_count,
        assignments: Vec::new(),
    };
    broker.request(grow(3)).await;
    broker.publish("t.a", 1, ["1"]).await;
    broker.publish("t.a", 2, ["2"]).await;
    let worker = Worker::sink(&broker, &sink);
    worker.processed("out", 2).await;
    broker.request(grow(4)).await;
    broker.publish("other", 0, ["0"]).await;
    broker.publish("t.a", 3, ["3"]).await;
    broker.publish("t.b", 0, ["4"]).await;
    worker.processed("out", 4).await;
    let mut bodies = receiver.bodies();
    bodies.sort();
    assert_eq!(bodies, ["1", "2", "3", "4"]);
}

#[tokio::test]
async fn a_sink_starts_at_a_time_limits_its_rate_and_reports_deleted_records() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.publish("t", 0, ["0"]).await;
    let first = broker.records("t").await[0].timestamp;
    let time = until("the clock", async || {
        Some(chrono::Utc::now()).filter(|now| now.timestamp_millis() > first)
    })
    .await;
    broker.publish("t", 0, ["1", "2", "3"]).await;
    let mut sink = webhook(&receiver, "t");
    sink["start_offset"] = json!({ "timestamp": time });
    sink["rate_limit"] = json!({ "events_per_second": 2, "burst_capacity": 1 });
    let started = Instant::now();
    Worker::sink(&broker, &sink).processed("out", 3).await;
    assert!(started.elapsed() >= Duration::from_secs(1));

    broker.publish("t", 0, ["4", "5"]).await;
    broker
        .request(Request::DeleteRecords {
            topic: "t".into(),
            partition_offsets: vec![(0, 5)],
        })
        .await;
    let worker = Worker::sink(&broker, &sink);
    worker
        .assert_error("out", "running", "offset 4 is no longer in t/0")
        .await;
    assert_eq!(receiver.bodies(), ["1", "2", "3", "5"]);
}

/// A response of the bulk API with this status for the document that has `bad` in it.
fn bulk(body: &str, status: u16, kind: &str) -> (u16, String) {
    let item = |document: &str| {
        if document.contains("bad") {
            json!({ "index": { "status": status, "error": { "type": kind } } })
        } else {
            json!({ "index": { "status": 201 } })
        }
    };
    let items: Vec<_> = body.lines().skip(1).step_by(2).map(item).collect();
    (200, json!({ "items": items }).to_string())
}

#[tokio::test]
async fn elasticsearch_gets_the_same_ids_on_a_retry() {
    let broker = Broker::start().await;
    let node = Receiver::start(|body| bulk(body, 429, "es_rejected_execution_exception")).await;
    broker
        .publish("t", 0, ["{\n\"n\":1}", r#"{"n":"bad"}"#])
        .await;
    let urls = [format!("http://{}", address()), node.url()];
    let config = json!({ "urls": urls, "index": "orders", "api_key": "abcd", "batch_size": 2, "document_id": "offset" });
    let mut sink = sink("elasticsearch", "g", "t", &config);
    sink["dead_letter_topic"] = json!("dead");
    let worker = Worker::sink(&broker, &sink);
    worker.assert_error("out", "unhealthy", "429").await;
    assert_eq!(broker.committed("g", "t", 0).await, Some(0));

    node.answer(|body| bulk(body, 400, "document_parsing_exception"));
    broker.drained("g", "t").await;
    assert_eq!(broker.events("dead", 1).await, [json!({ "n": "bad" })]);
    let requests = node.accepted();
    assert_eq!(requests[0].uri().path(), "/_bulk");
    assert_eq!(
        requests[0].headers()["content-type"],
        "application/x-ndjson"
    );
    assert_eq!(requests[0].headers()["authorization"], "ApiKey abcd");
    assert!(requests[1].body().contains(r#""_id":"t+0+1+"#));
    // The first document was stored, so the retry has only the second.
    assert_eq!(requests[1].body().lines().count(), 2);
    assert!(requests[0].body().ends_with(requests[1].body()));
}

#[tokio::test]
async fn a_batch_larger_than_one_broker_response_is_delivered() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    for size in [1_000_000, 10_000_000] {
        broker
            .publish("t", 0, [format!("\"{}\"", "x".repeat(size))])
            .await;
    }
    let mut sink = webhook(&receiver, "t");
    sink["config"]["batch_size"] = json!(1000);
    sink["config"]["batch_timeout_ms"] = json!(0);
    Worker::sink(&broker, &sink).processed("out", 2).await;
    assert!(receiver.bodies().concat().len() > 11_000_000);
}

#[tokio::test]
async fn a_record_that_the_broker_cannot_send_is_rejected() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.publish("t", 0, [vec![b'x'; 10_485_740]]).await;
    broker.publish("t", 0, ["1"]).await;
    let mut sink = webhook(&receiver, "t");
    Worker::sink(&broker, &sink)
        .assert_error(
            "out",
            "failed",
            "offset 0 of t/0 was rejected (it is too large",
        )
        .await;
    sink["dead_letter_topic"] = json!("dead");
    let _worker = Worker::sink(&broker, &sink);
    broker.drained("g", "t").await;
    assert_eq!(broker.events("dead", 1).await[0]["offset"], 0);
    assert_eq!(receiver.bodies().last().unwrap(), "1");
}

#[tokio::test]
async fn an_offset_without_a_record_is_skipped_with_a_warning() {
    let broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.create("t", 1).await;
    let Response::ProducerIdInitialized {
        producer_id,
        producer_epoch,
    } = broker
        .request(Request::InitProducerId { producer_id: None })
        .await
    else {
        panic!("no producer id")
    };
    // The record gets offset 0, and the marker of the commit offset 1.
    for request in [
        Request::BeginTransaction {
            txn_id: "txn".into(),
            producer_id,
            producer_epoch,
            timeout_ms: None,
        },
        Request::AddPartitionsToTxn {
            txn_id: "txn".into(),
            producer_id,
            producer_epoch,
            partitions: vec![("t".into(), 0)],
        },
        Request::TransactionalPublish {
            txn_id: "txn".into(),
            topic: "t".into(),
            partition: Some(0),
            key: None,
            value: "1".into(),
            producer_id,
            producer_epoch,
            sequence: 0,
            leader_epoch: None,
        },
        Request::CommitTransaction {
            txn_id: "txn".into(),
            producer_id,
            producer_epoch,
        },
    ] {
        broker.request(request).await;
    }
    let worker = Worker::sink(&broker, &webhook(&receiver, "t"));
    broker.drained("g", "t").await;
    broker.publish("t", 0, ["2"]).await;
    worker.processed("out", 2).await;
    assert_eq!(receiver.bodies(), ["1", "2"]);
    let log = worker.process.log();
    assert!(log.contains("no record at 1 of the offsets 1..2 of t/0"));
}
