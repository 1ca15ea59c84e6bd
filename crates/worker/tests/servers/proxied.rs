//! Sinks, sources and backups behind the proxy, beside the transactions of an application.

use std::net::SocketAddr;

use rivven_protocol::{Request, Response};
use rivven_test_support::disk::Disk;
use rivven_test_support::proxy::Proxy;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::backup::Archive;
use crate::support::broker::{Broker, Client};
use crate::support::postgres::Postgres;
use crate::support::process::until;
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

async fn start() -> (Broker, Proxy) {
    let broker = Broker::start().await;
    broker.create("t", 1).await;
    let proxy = Proxy::start(env!("CARGO_BIN_EXE_rivven-worker"), &broker, &[]).await;
    (broker, proxy)
}

/// Each word is `Begin`, `Commit`, `Abort`, or a record for the topic `t`.
async fn application(address: SocketAddr, words: &str) {
    let mut client = Client(TcpStream::connect(address).await.unwrap());
    for (sequence, word) in words.split(' ').enumerate() {
        let kind = match word {
            "Begin" | "Commit" | "Abort" => format!("{word}Transaction"),
            _ => "IdempotentPublish".to_owned(),
        };
        let request: Request = serde_json::from_value(json!({kind: {
            "txn_id": "job", "producer_id": 1, "producer_epoch": 0, "sequence": sequence, "timeout_ms": 600_000,
            "topic": "t", "key": null, "value": json!(word).to_string().into_bytes(),
        }})).unwrap();
        let answer = client.request(&request).await;
        assert!(!matches!(answer, Response::Error { .. }), "{answer:?}");
    }
}

fn worker(broker: &Broker, proxy: &Proxy, mut config: Value) -> Worker {
    config["broker"] = json!({ "bootstrap_servers": [proxy.address] });
    Worker::start(broker, config)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_waits_for_an_open_transaction_and_skips_an_aborted_one() {
    let (broker, proxy) = start().await;
    application(proxy.address, "Begin aborted Abort first Begin second").await;
    let receiver = Receiver::start(accept).await;
    let sink = sink("http", "g", "t", &json!({ "url": receiver.url() }));
    let _worker = worker(&broker, &proxy, json!({ "sinks": { "out": sink } }));
    let committed = async || broker.committed("g", "t", 0).await.filter(|it| *it > 1);
    assert_eq!(until("the first record", committed).await, 2);
    application(proxy.address, "Commit Begin aborted Abort").await;
    broker.drained("g", "t").await;
    let delivered = receiver.bodies().concat();
    assert_eq!(
        ["first", "second", "aborted"].map(|it| delivered.matches(it).count()),
        [1, 1, 0]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_that_delivers_single_records_fetches_them_ahead() {
    let (broker, proxy) = start().await;
    let words: Vec<_> = (0..150).map(|number| format!("record-{number}")).collect();
    application(proxy.address, &words.join(" ")).await;
    let receiver = Receiver::start(accept).await;
    let sink = sink("http", "g", "t", &json!({ "url": receiver.url() }));
    let _worker = worker(&broker, &proxy, json!({ "sinks": { "out": sink } }));
    broker.drained("g", "t").await;
    let bodies = receiver.bodies();
    assert_eq!(bodies.len(), words.len());
    for (body, word) in bodies.iter().zip(words) {
        assert!(body.contains(&format!("\"{word}\"")), "{body}");
    }
    assert!(proxy.requests("t").await < 150 + 5);
}

/// The proxy makes a deletion final, and a new topic of the same name then looks like one whose records have expired.
#[tokio::test(flavor = "multi_thread")]
async fn a_source_takes_a_deleted_topic_for_lost_changes_and_an_expired_one_not() {
    const TOPIC: &str = "cdc.events";
    let (broker, proxy) = start().await;
    let schema = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)";
    let database = Postgres::start(schema).await;
    let source = json!({ "sources": { "in": database.source(&json!([])) } });
    let mut worker = worker(&broker, &proxy, source);
    let send = async |request| {
        let mut client = Client(TcpStream::connect(proxy.address).await.unwrap());
        let answer = client.request(&request).await;
        assert!(!matches!(answer, Response::Error { .. }), "{answer:?}");
    };
    let rows = async || {
        let mut client = Client(TcpStream::connect(proxy.address).await.unwrap());
        let mut count = 0;
        client.consume(TOPIC, 0, |page| count += page.len()).await;
        count
    };
    database.published().await;
    assert_eq!(worker.process.terminate().await, Some(0));
    send(Request::DeleteRecords {
        topic: TOPIC.to_owned(),
        partition_offsets: vec![(0, 2)],
    })
    .await;
    worker.process.restart();
    database.sql("INSERT INTO t VALUES (3)");
    database.published().await;
    assert_eq!(rows().await, 1);
    assert_eq!(worker.process.terminate().await, Some(0));

    // The source creates the topic again, and is killed before it has read a checkpoint.
    send(Request::DeleteTopic {
        name: TOPIC.to_owned(),
    })
    .await;
    worker.edit(&json!({ "password": "wrong" }));
    worker.assert_error("in", "unhealthy", "password").await;
    worker.edit(&json!({ "password": "${SOURCE_KEY_in_KEY_password}" }));
    worker
        .process
        .logs("the topic cdc.events was deleted")
        .await;
    assert_eq!(worker.exec(&["verify", "in"]).await.0, 0);
    assert!(rows().await >= 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_brings_back_only_committed_records() {
    let ((mut broker, mut proxy), archive) = (start().await, Archive::new());
    for words in [
        "Begin aborted Abort first Begin second",
        "Commit Begin aborted Abort",
        "third Begin open",
    ] {
        application(proxy.address, words).await;
        archive.create_at(proxy.address);
    }
    proxy.process.kill();
    archive.rebuild(&mut broker).await;
    proxy.restart().await;
    application(proxy.address, "fourth").await;
    let (mut client, mut records) = (
        Client(TcpStream::connect(proxy.address).await.unwrap()),
        Vec::new(),
    );
    client.consume("t", 0, |page| records.extend(page)).await;
    let values: Vec<String> = records
        .iter()
        .map(|it| serde_json::from_slice(&it.value).unwrap())
        .collect();
    assert_eq!(values, ["first", "second", "third", "fourth"]);
    assert_eq!([0, 1, 2].map(|index| records[index].offset), [1, 2, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_finds_its_records_behind_an_open_transaction_and_notices_a_loss() {
    let (mut broker, proxy) = start().await;
    application(proxy.address, "Begin open").await;
    let database =
        Postgres::start("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let mut source = database.source(&json!(["public.t"]));
    source["topic"] = json!("t");
    let worker = worker(&broker, &proxy, json!({ "sources": { "in": source } }));
    broker.events("t", 2).await;
    let copy = broker.copy_volume();
    database.sql("INSERT INTO t VALUES (2)");
    broker.events("t", 3).await;
    broker.restart().await;
    database.sql("INSERT INTO t VALUES (3)");
    broker.events("t", 4).await;
    database.published().await;
    assert!(!worker.process.log().contains("has lost records"));
    broker.put_back(&copy, "t").await;
    database.sql("INSERT INTO t VALUES (4)");
    worker.process.logs("has lost records").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_waits_for_a_full_disk_and_publishes_each_change_once() {
    let broker = Broker::start().await;
    broker.create("t", 1).await;
    let disk = Disk::new("ext4");
    let program = env!("CARGO_BIN_EXE_rivven-worker");
    let proxy = Proxy::start_before(program, [broker.address, broker.api], &disk.path, &[]).await;
    let database =
        Postgres::start("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let mut source = database.source(&json!(["public.t"]));
    source["topic"] = json!("t");
    let worker = worker(&broker, &proxy, json!({ "sources": { "in": source } }));
    broker.events("t", 1).await;
    database.published().await;

    disk.leave(1 << 20);
    database.sql("INSERT INTO t SELECT generate_series(2, 200)");
    worker.process.logs("takes records again: DISK_FULL").await;
    disk.free(u64::MAX);
    database.published().await;
    assert_eq!(broker.events("t", 200).await.len(), 200);
    assert!(!worker.process.log().contains("retries in"));
}
