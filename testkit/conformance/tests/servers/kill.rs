//! Tests the broker behaviour that the operator relies on to protect records against `kill -9`.
//!
//! A record is in its segment, and synced, before it is acknowledged. If a marker file states that the
//! write-ahead log was replayed, the broker deletes the log without replaying it. A release that
//! behaves differently fails here, and its capability `crash_safe_records` must reflect that.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rivven_conformance::load::{Record, read_partition};
use rivven_conformance::process::Node;
use rivven_conformance::wire::Wire;
use rivven_operator::broker::capabilities;
use rivven_operator::cluster::render::{Generation, Input, template};
use rivven_protocol::{BatchRecord, Request, Response};
use rivven_test_support::servers::released_broker;
use rivven_test_support::wire;
use serde_json::json;

const TOPIC: &str = "orders";

/// The name and content of the marker file in the data directory of a released broker's pod.
fn mark() -> (String, String) {
    let spec = serde_json::from_value(json!({ "replicas": 1, "version": "0.0.22" })).unwrap();
    let pod = template(
        Generation::NEWEST,
        &Input {
            name: "x",
            namespace: "default",
            uid: "uid",
            spec: &spec,
            has_new_defaults: false,
            capabilities: capabilities("0.0.22"),
            domain: "cluster.local",
            restarted_at: None,
            certificate: None,
            rules: &BTreeMap::new(),
        },
    );
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array();
    let mount = mounts.unwrap().iter().find(|it| it["name"] == "replayed");
    let path = mount.unwrap()["mountPath"].as_str().unwrap();
    let content = pod["metadata"]["annotations"]["rivven.io/replayed-lsn"].as_str();
    (
        path.strip_prefix("/data/").unwrap().to_owned(),
        content.unwrap().to_owned(),
    )
}

fn set_mark(node: &Node) {
    let (path, content) = mark();
    let file = node.data().join(path);
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, content).unwrap();
}

/// A released broker, not started yet, with the marker file that its pod would have.
fn marked() -> Node {
    let node = Node::new(released_broker(), "marked").unwrap();
    set_mark(&node);
    node
}

async fn create_topic(node: &Node) {
    let mut client = node.client().await.unwrap();
    client.create_topic(TOPIC, Some(1)).await.unwrap();
}

async fn read(node: &Node) -> Vec<Record> {
    read_partition(&mut node.wire().await.unwrap(), TOPIC, 0)
        .await
        .unwrap()
}

/// How many records a batch has.
const BATCH: u32 = 5;

/// A producer with a transaction.
struct Producer {
    id: u64,
    epoch: u16,
    transaction: String,
}

impl Producer {
    async fn begin(wire: &mut Wire, turn: u64) -> Self {
        let answer = wire
            .ask(&Request::InitProducerId { producer_id: None })
            .await
            .unwrap();
        let Response::ProducerIdInitialized {
            producer_id,
            producer_epoch,
        } = answer
        else {
            panic!("{answer:?}")
        };
        let txn_id = format!("t-{turn}");
        let begin = Request::BeginTransaction {
            txn_id: txn_id.clone(),
            producer_id,
            producer_epoch,
            timeout_ms: None,
        };
        wire.ask(&begin).await.unwrap();
        let partitions = vec![(TOPIC.to_owned(), 0)];
        let add = Request::AddPartitionsToTxn {
            txn_id: txn_id.clone(),
            producer_id,
            producer_epoch,
            partitions,
        };
        wire.ask(&add).await.unwrap();
        Self {
            id: producer_id,
            epoch: producer_epoch,
            transaction: txn_id,
        }
    }

    /// One request for each of the protocol's ways to publish, with its values. Together they use seven
    /// sequence numbers.
    fn requests(&self, mark: &str, sequence: i32) -> [(Vec<Bytes>, Request); 5] {
        let value = |way: &str| Bytes::from(format!("{way} {mark} {}", "x".repeat(1500)));
        let values = |way: &str| {
            (0..BATCH)
                .map(|number| value(&format!("{way} {number}")))
                .collect::<Vec<_>>()
        };
        let records = |values: &[Bytes]| {
            values
                .iter()
                .map(|value| BatchRecord {
                    key: None,
                    value: value.clone(),
                })
                .collect::<Vec<_>>()
        };
        let (topic, partition, key, leader_epoch) = (|| TOPIC.to_owned(), Some(0), None, None);
        let (producer_id, producer_epoch) = (self.id, self.epoch);
        let [alone, idempotent, transaction] = ["alone", "idempotent", "transaction"].map(value);
        let [batch, idempotent_batch] = ["batch", "idempotent batch"].map(values);
        let publish = wire::publish(TOPIC, 0, alone.clone());
        let publish_batch = wire::publish_batch(TOPIC, 0, batch.clone());
        let publish_once = Request::IdempotentPublish {
            topic: topic(),
            partition,
            key: key.clone(),
            value: idempotent.clone(),
            producer_id,
            producer_epoch,
            sequence,
            leader_epoch,
        };
        let publish_batch_once = Request::IdempotentPublishBatch {
            topic: topic(),
            partition,
            records: records(&idempotent_batch),
            producer_id,
            producer_epoch,
            base_sequence: sequence + 1,
            leader_epoch,
        };
        let publish_in_transaction = Request::TransactionalPublish {
            txn_id: self.transaction.clone(),
            topic: topic(),
            partition,
            key,
            value: transaction.clone(),
            producer_id,
            producer_epoch,
            sequence: sequence + 6,
            leader_epoch,
        };
        [
            (vec![alone], publish),
            (batch, publish_batch),
            (vec![idempotent], publish_once),
            (idempotent_batch, publish_batch_once),
            (vec![transaction], publish_in_transaction),
        ]
    }

    async fn commit(self, wire: &mut Wire) {
        let Self {
            id: producer_id,
            epoch: producer_epoch,
            transaction: txn_id,
        } = self;
        wire.ask(&Request::CommitTransaction {
            txn_id,
            producer_id,
            producer_epoch,
        })
        .await
        .unwrap();
    }
}

/// The offset of the first record that a response acknowledges.
fn acknowledged_from(answer: &Response) -> u64 {
    match *answer {
        Response::Published { offset, .. }
        | Response::PublishedBatch {
            base_offset: offset,
            record_count: BATCH,
            ..
        }
        | Response::IdempotentPublished {
            offset,
            duplicate: false,
            ..
        }
        | Response::IdempotentPublishedBatch {
            base_offset: offset,
            record_count: BATCH,
            duplicate: false,
            ..
        }
        | Response::TransactionalPublished { offset, .. } => offset,
        _ => panic!("{answer:?}"),
    }
}

/// Publishes with each type of publish request, and returns the acknowledged records.
async fn publish(node: &Node, turn: u64) -> Vec<Record> {
    let mut wire = node.wire().await.unwrap();
    let producer = Producer::begin(&mut wire, turn).await;
    let mut acknowledged = Vec::new();
    for round in 0..4 {
        for (values, request) in producer.requests(&format!("{turn}-{round}"), 7 * round) {
            let first = acknowledged_from(&wire.ask(&request).await.unwrap());
            let record = |(offset, value): (u64, Bytes)| Record {
                partition: 0,
                offset,
                value: String::from_utf8(value.into()).unwrap(),
            };
            acknowledged.extend((first..).zip(values).map(record));
        }
    }
    producer.commit(&mut wire).await;
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn records_survive_kill_9_with_every_publish_method() {
    let mut node = marked();
    node.start().await.unwrap();
    create_topic(&node).await;
    let mut acknowledged = Vec::new();
    for turn in 0..3 {
        acknowledged.extend(publish(&node, turn).await);
        node.crash().await.unwrap();
        assert_eq!(read(&node).await, acknowledged, "after kill {turn}");
    }
    node.restart().await.unwrap();
    assert_eq!(read(&node).await, acknowledged, "after a stop in order");
    println!(
        "records that were acknowledged, killed three times and read: {}",
        acknowledged.len()
    );
}

/// The disk usage of the write-ahead log, in bytes.
fn log_takes(node: &Node) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let files = std::fs::read_dir(node.data().join("wal"))
        .unwrap()
        .map(Result::unwrap);
    files
        .filter(|file| file.path().extension().is_some_and(|of| of == "wal"))
        .map(|file| file.metadata().unwrap().blocks() * 512)
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_deletes_the_write_ahead_log_of_an_earlier_pod() {
    let mut node = Node::new(released_broker(), "older").unwrap();
    node.start().await.unwrap();
    create_topic(&node).await;
    let mut acknowledged = publish(&node, 0).await;
    node.kill().await.unwrap();
    let before = log_takes(&node);
    set_mark(&node);
    node.start().await.unwrap();
    let after = log_takes(&node);
    assert!(
        before > 50_000 && after < before / 2,
        "{before} bytes, then {after}"
    );
    assert_eq!(read(&node).await, acknowledged);
    acknowledged.extend(publish(&node, 1).await);
    node.crash().await.unwrap();
    assert_eq!(read(&node).await, acknowledged);
}

/// A node failure loses all unsynced data. `strace` shows the order in which the broker writes, syncs
/// and responds.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_synced_before_it_is_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let trace = folder.path().join("trace");
    let mut node = marked();
    let options = "-D -f -y -e trace=write,writev,sendto,sendmsg,fdatasync,fsync -o";
    let arguments = options.split(' ').chain(trace.to_str());
    node.run_under("strace", arguments.map(str::to_owned));
    node.start().await.expect("a Debian package has strace");
    create_topic(&node).await;
    let acknowledged = publish(&node, 0).await;
    node.stop().await.unwrap();
    let (mut unsynced, mut syncing, mut synced) = (false, BTreeSet::new(), 0);
    for line in std::fs::read_to_string(&trace).unwrap().lines() {
        let (thread, call) = line.split_once(' ').unwrap();
        let call = call.trim_start();
        let of_segment = call.contains("/partition-0/") && call.contains(".log>");
        let syncs = call.starts_with("fdatasync(") || call.starts_with("fsync(");
        if syncs && of_segment {
            syncing.insert(thread);
        }
        if (syncs || call.contains("sync resumed>"))
            && call.ends_with("= 0")
            && syncing.remove(thread)
        {
            (unsynced, synced) = (false, synced + 1);
        }
        if call.starts_with("write(") && of_segment {
            unsynced = true;
        }
        let answers = !syncs && call.contains("<socket:[");
        assert!(
            !(answers && unsynced),
            "answered before it was synced: {line}"
        );
    }
    println!(
        "{} records acknowledged, segment synced {synced} times",
        acknowledged.len()
    );
    assert!(
        synced >= acknowledged.len(),
        "{synced} of {}",
        acknowledged.len()
    );
}
