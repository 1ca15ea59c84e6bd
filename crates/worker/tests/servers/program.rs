//! Tests the worker's configuration file, its exit codes and the simple connectors.

use std::collections::HashSet;
use std::mem::discriminant;
use std::sync::Mutex;

use futures::stream::{StreamExt, unfold};
use rivven_protocol::{
    BrokerInfo, PartitionMetadata, Request, Response, TopicMetadata, WireFormat,
};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::broker::{Broker, Client};
use crate::support::process::address;
use crate::support::receiver::Receiver;
use crate::support::worker::{Worker, sink};

fn datagen(topic: &str, max_events: u64) -> Value {
    let config = json!({ "pattern": "orders", "events_per_second": 100, "max_events": max_events, "seed": 1 });
    json!({ "connector": "datagen", "topic": topic, "config": config })
}

#[tokio::test]
async fn the_worker_exits_with_zero_only_when_all_finite_sources_have_ended() {
    let broker = Broker::start().await;
    let mut worker = Worker::start(
        &broker,
        json!({ "sources": { "a": datagen("a", 1), "b": datagen("b", 20) } }),
    );
    assert_eq!(worker.process.exit_code().await, Some(0));
    let (a, b) = (broker.events("a", 0).await, broker.events("b", 0).await);
    assert!(b.iter().map(|event| &event["data"]["_sequence"]).eq(0..20));
    assert_eq!(a[0]["data"]["customer_id"], b[0]["data"]["customer_id"]);

    let mut worker = Worker::source(&broker, &datagen("c", 1_000_000));
    worker.processed("in", 1).await;
    assert_eq!(worker.process.terminate().await, Some(1));
}

#[tokio::test]
async fn an_invalid_connector_does_not_stop_the_others() {
    let broker = Broker::start().await;
    broker.create("t", 1).await;
    let server = Receiver::start(|_| (200, "12345678901234567890.10".into())).await;
    let config = json!({
        "sources": {
            "in": { "connector": "http", "topic": "t", "config": { "url": server.url(), "poll_interval_ms": 50 } },
            "typo": { "connector": "datagen", "topic": "t", "config": { "patern": "users" } },
            "off": { "connector": "kafka", "enabled": false },
        },
        "sinks": { "out": sink("stdout", "g", "t", &json!({ "format": "json", "color": false })) },
    });
    let mut worker = Worker::start(&broker, config);
    worker
        .assert_error("typo", "failed", "unknown field `patern`")
        .await;
    worker.processed("out", 2).await;
    assert_eq!(worker.get("/live").await, (200, r#"{"alive":true}"#.into()));
    assert_eq!(
        worker.get("/ready").await,
        (200, r#"{"ready":true}"#.into())
    );
    assert!(!worker.get("/health").await.1.contains("\"off\""));
    assert_eq!(worker.process.terminate().await, Some(0));
    let printed = worker
        .process
        .log()
        .matches(r#""data":12345678901234567890.10,"#)
        .count();
    assert_eq!(broker.committed("g", "t", 0).await, Some(printed as u64));
}

/// No released broker forms a cluster, so a stand-in plays the broker that is not the leader.
#[tokio::test]
async fn requests_are_sent_to_the_partition_leader() {
    let broker = Broker::start().await;
    let follower = TcpListener::bind(address()).await.unwrap();
    let servers = [address(), follower.local_addr().unwrap()];
    let config =
        json!({ "broker": { "bootstrap_servers": servers }, "sources": { "in": datagen("t", 3) } });
    let mut worker = Worker::start(&broker, config);
    let mut client = Client(follower.accept().await.unwrap().0);
    while let Some(frame) = client.receive().await {
        let response = match Request::from_wire(&frame).unwrap().0 {
            Request::PublishBatch { .. } => Response::Error {
                message: "NOT_LEADER_FOR_PARTITION".into(),
            },
            Request::GetClusterMetadata { .. } => Response::ClusterMetadata {
                controller_id: None,
                brokers: vec![BrokerInfo {
                    node_id: "b".into(),
                    host: broker.address.ip().to_string(),
                    port: broker.address.port(),
                    rack: None,
                }],
                topics: vec![TopicMetadata {
                    name: "t".into(),
                    is_internal: false,
                    partitions: vec![PartitionMetadata {
                        partition: 0,
                        leader: Some("b".into()),
                        replicas: Vec::new(),
                        isr: Vec::new(),
                        offline: false,
                    }],
                }],
            },
            other => broker.connect().await.request(&other).await,
        };
        client
            .send(&response.to_wire(WireFormat::Postcard, 0).unwrap())
            .await;
    }
    assert_eq!(worker.process.exit_code().await, Some(0));
    assert_eq!(broker.records("t").await.len(), 3);
}

/// The stand-in lists more topics than the protocol library accepts, and limits the first read and
/// the first write as the released broker does.
#[tokio::test]
async fn connectors_survive_many_topics_and_the_rate_limit() {
    let broker = Broker::start().await;
    let listener = TcpListener::bind(address()).await.unwrap();
    let config = json!({
        "broker": { "bootstrap_servers": [listener.local_addr().unwrap()] },
        "sources": { "in": { "connector": "datagen", "topic": "t", "config": {} } },
        "sinks": { "out": sink("stdout", "g", "t*", &json!({})) },
    });
    let worker = Worker::start(&broker, config);
    let limited = Mutex::new(HashSet::new());
    let serve = async |stream| {
        let (mut client, mut upstream) = (Client(stream), broker.connect().await);
        while let Some(frame) = client.receive().await {
            let request = Request::from_wire(&frame).unwrap().0;
            let response = match request {
                Request::Consume { .. } | Request::PublishBatch { .. }
                    if limited.lock().unwrap().insert(discriminant(&request)) =>
                {
                    let message = "RATE_LIMIT_EXCEEDED: Too many requests".into();
                    Response::Error { message }
                }
                Request::ListTopics => {
                    let others = (0..10_000).map(|number| format!("other-{number}"));
                    let topics = others.chain(["t".into()]).collect();
                    Response::Topics { topics }
                }
                _ => upstream.request(&request).await,
            };
            client
                .send(&response.to_wire(WireFormat::Postcard, 0).unwrap())
                .await;
        }
    };
    let streams = unfold((), async |()| Some((listener.accept().await.ok()?.0, ())));
    tokio::select! {
        () = streams.for_each_concurrent(None, &serve) => panic!("the stand-in ended"),
        () = worker.processed("out", 2) => {}
    }
    // The source repeated the request, and did not start again.
    assert_eq!(limited.lock().unwrap().len(), 2);
    assert_eq!(broker.events("t", 2).await[0]["data"]["_sequence"], 0);
    worker
        .assert_error("in", "running", "limits the rate")
        .await;
    assert!(!worker.process.log().contains("source in is unhealthy"));
}
