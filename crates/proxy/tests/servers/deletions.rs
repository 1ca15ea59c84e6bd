//! Deleted records never return, and no others are taken for them.

use std::fs;
use std::path::PathBuf;

use rivven_protocol::{Request, Response, TopicConfigEntry};
use rivven_test_support::process::Process;
use rivven_test_support::servers::Released;
use rivven_test_support::wait::eventually;
use rivven_test_support::wire::{bounds, consume, create_topic, publish, publish_batch};
use tokio::net::TcpStream;

use crate::support::access::{assert_contains, policy, user};
use crate::support::client::{Client, handshake};
use crate::support::pod::Pod;

const CANARY: &str = "rivven-operator-canary-uid";
const DELETED_PARTITIONS: u32 = 900;
const NOTHING: [u64; 0] = [];

/// A pod whose topic `orders` has the offsets 0 to 4.
async fn start() -> (Pod, Process, Released) {
    let mut pod = Pod::inspecting();
    let (proxy, broker) = pod.start_on_volume().await;
    fill(&pod, "orders").await;
    (pod, proxy, broker)
}

async fn fill(pod: &Pod, topic: &str) {
    let records = publish_batch(topic, 0, ["x"; 5]);
    pod.stranger().await.ok(&records).await;
}

fn delete_before(offset: u64) -> Request {
    Request::DeleteRecords {
        topic: "orders".into(),
        partition_offsets: vec![(0, offset)],
    }
}

fn delete_topic(name: &str) -> Request {
    Request::DeleteTopic { name: name.into() }
}

fn managed(list: &str) -> Request {
    Request::AlterTopicConfig {
        topic: CANARY.into(),
        configs: vec![TopicConfigEntry {
            key: "rivven.managed.topics".into(),
            value: Some(list.into()),
        }],
    }
}

async fn named(pod: &Pod, client_id: &str) -> TcpStream {
    let mut stream = pod.stranger().await;
    stream.ok(&handshake(client_id)).await;
    stream
}

async fn offsets(mut stream: TcpStream, topic: &str, partition: u32) -> Vec<u64> {
    match stream.ok(&consume(topic, partition, 0)).await {
        Response::Messages { messages } => messages.iter().map(|it| it.offset).collect(),
        other => panic!("{other:?}"),
    }
}

async fn read(pod: &Pod, topic: &str) -> Vec<u64> {
    offsets(pod.stranger().await, topic, 0).await
}

/// Deletes a topic, and lets a producer create it again with one record.
async fn recreate(pod: &Pod, topic: &str) {
    let mut stream = pod.stranger().await;
    stream.ok(&delete_topic(topic)).await;
    stream.ok(&publish(topic, 0, "new")).await;
}

fn saved(broker: &Released) -> PathBuf {
    broker.data.path().join(".proxy/deleted/orders")
}

#[tokio::test]
async fn no_reader_gets_deleted_records_after_a_restart() {
    let (pod, mut proxy, mut broker) = start().await;
    // Neither a refused deletion nor a smaller one moves the start.
    for offset in [3, 9, 1] {
        pod.stranger().await.ok(&delete_before(offset)).await;
    }
    for name in [
        "shop",
        "rivven-backup",
        "rivven-worker-source",
        "rivven-operator",
    ] {
        broker.restart().await;
        assert_eq!(
            offsets(named(&pod, name).await, "orders", 0).await,
            [3, 4],
            "{name}"
        );
        broker.restart().await;
        let answer = named(&pod, name).await.ok(&bounds("orders", 0)).await;
        assert_contains(answer, "earliest: 3, latest: 5");
        drop(proxy);
        proxy = pod.start_proxy().await;
    }
}

#[tokio::test]
async fn a_segment_of_deleted_records_is_freed_once_it_is_closed_although_nobody_reads() {
    let (pod, _proxy, mut broker) = start().await;
    pod.stranger().await.ok(&delete_before(5)).await;
    // If these were checked too, the turn of `orders` would come only after minutes.
    let mut stream = pod.stranger().await;
    stream
        .ok(&create_topic("deleted", DELETED_PARTITIONS))
        .await;
    for partition in 0..DELETED_PARTITIONS {
        stream.ok(&publish("deleted", partition, "x")).await;
    }
    stream.ok(&delete_topic("deleted")).await;
    let folder = broker.data.path().join("orders/partition-0");
    let segment = |base: u64| folder.join(format!("{base:020}.log"));
    // As the volume check does when space is short.
    broker.process.kill();
    fs::write(segment(5), "").unwrap();
    broker.restart().await;
    eventually("the free space", async || !segment(0).exists()).await;
}

#[tokio::test]
async fn the_deletion_of_a_topic_frees_its_closed_segments_unless_it_is_managed() {
    for (list, is_freed) in [("", true), ("orders", false)] {
        let (pod, _proxy, mut broker) = start().await;
        let folder = broker.data.path().join("orders/partition-0");
        let segment = |base: u64| folder.join(format!("{base:020}.log"));
        broker.process.kill();
        fs::write(segment(5), "").unwrap();
        broker.restart().await;
        named(&pod, "rivven-operator")
            .await
            .ok(&managed(list))
            .await;
        pod.stranger().await.ok(&delete_topic("orders")).await;
        assert_eq!(segment(0).exists(), !is_freed);
    }
}

#[tokio::test]
async fn a_recreated_topic_has_no_old_record_even_in_partitions_that_are_added_later() {
    let (pod, proxy, mut broker) = start().await;
    recreate(&pod, "orders").await;
    assert_eq!(read(&pod, "orders").await, [5]);

    let mut stream = pod.stranger().await;
    stream.ok(&publish("orders", 2, "old")).await;
    stream.ok(&delete_topic("orders")).await;
    stream.fails(&delete_topic("orders"), "not found").await;
    stream
        .fails(&delete_topic("../x"), "INVALID_TOPIC_NAME")
        .await;
    drop(proxy);
    broker.restart().await;
    let _proxy = pod.start_proxy().await;
    let mut stream = pod.stranger().await;
    stream.ok(&create_topic("orders", 1)).await;
    assert_eq!(read(&pod, "orders").await, NOTHING);
    let grow = Request::CreatePartitions {
        topic: "orders".into(),
        new_partition_count: 3,
        assignments: Vec::new(),
    };
    stream.ok(&grow).await;
    assert_eq!(offsets(stream, "orders", 2).await, NOTHING);
}

#[tokio::test]
async fn a_record_that_is_written_during_a_deletion_belongs_to_one_of_the_two_topics() {
    let (pod, _proxy, _broker) = start().await;
    let (mut producer, mut admin) = (pod.stranger().await, pod.stranger().await);
    let record = publish("orders", 0, "x");
    for _ in 0..30 {
        let deletion = delete_topic("orders");
        tokio::join!(admin.ok(&deletion), producer.ok(&record));
        // If the topic is gone, the deletion came last.
        let answer = admin.request(&create_topic("orders", 3)).await.unwrap();
        let is_gone = matches!(answer, Response::TopicCreated { .. });
        assert_eq!(read(&pod, "orders").await.len(), usize::from(!is_gone));
    }
}

#[tokio::test]
async fn a_managed_topic_gets_its_records_back_whoever_creates_it_again() {
    let (pod, proxy, mut broker) = start().await;
    let mut operator = named(&pod, "rivven-operator").await;
    operator.ok(&create_topic(CANARY, 1)).await;
    operator.ok(&delete_before(2)).await;
    operator.ok(&managed("orders,released")).await;
    operator.ok(&create_topic("newer-than-the-list", 1)).await;
    for topic in ["newer-than-the-list", "released", "unmanaged"] {
        fill(&pod, topic).await;
        recreate(&pod, topic).await;
    }
    recreate(&pod, "orders").await;
    assert_eq!(read(&pod, "orders").await, [2, 3, 4, 5]);
    assert_eq!(read(&pod, "unmanaged").await, [5]);
    operator.ok(&managed("orders,newer-than-the-list")).await;
    assert_eq!(read(&pod, "released").await, [5]);
    assert_eq!(read(&pod, "newer-than-the-list").await.len(), 6);

    // The records are back for good, even if the topic is released later.
    operator.ok(&managed("")).await;
    drop(proxy);
    broker.restart().await;
    let _proxy = pod.start_proxy().await;
    assert_eq!(read(&pod, "orders").await, [2, 3, 4, 5]);
}

#[tokio::test]
async fn a_deletion_waits_for_the_list_of_an_operator_that_is_down() {
    let (pod, proxy, _broker) = start().await;
    pod.direct().await.ok(&create_topic(CANARY, 1)).await;
    for topic in ["unmanaged", "created-again", "by-operator"] {
        fill(&pod, topic).await;
    }
    recreate(&pod, "orders").await;
    recreate(&pod, "unmanaged").await;
    pod.stranger()
        .await
        .ok(&delete_topic("created-again"))
        .await;
    assert_eq!(read(&pod, "orders").await.len(), 6);
    drop(proxy);
    let _proxy = pod.start_proxy().await;
    let mut operator = named(&pod, "rivven-operator").await;
    operator.ok(&delete_topic("by-operator")).await;
    for (topic, records) in [("by-operator", 0), ("created-again", 5)] {
        operator.ok(&create_topic(topic, 1)).await;
        assert_eq!(read(&pod, topic).await.len(), records, "{topic}");
    }
    operator.ok(&managed("orders")).await;
    assert_eq!(read(&pod, "orders").await.len(), 6);
    assert_eq!(read(&pod, "created-again").await.len(), 5);
    assert_eq!(read(&pod, "unmanaged").await, [5]);
}

#[tokio::test]
async fn only_the_operator_deletes_the_current_canary() {
    const EARLIER: &str = "rivven-operator-canary-earlier";
    let (pod, _proxy, _broker) = start().await;
    for topic in [CANARY, EARLIER] {
        pod.direct().await.ok(&create_topic(topic, 1)).await;
    }
    let mut client = pod.stranger().await;
    client.fails(&delete_topic(EARLIER), "lost volume").await;

    let mut operator = named(&pod, "rivven-operator").await;
    operator.ok(&managed("")).await;
    client.fails(&delete_topic(CANARY), "lost volume").await;
    client.ok(&delete_topic(EARLIER)).await;
    operator.ok(&delete_topic(CANARY)).await;
}

#[tokio::test]
async fn only_an_administrator_names_the_managed_topics() {
    let mut policy = policy();
    policy["users"]["tuner"] = user(serde_json::json!({"topics": {"*": ["Alter"]}}));
    let pod = Pod::guarded(&policy);
    let _running = pod.start().await;
    let list = managed("orders");
    pod.as_user("tuner").await.fails(&list, "needs admin").await;
    pod.as_user("rivven:operator").await.ok(&list).await;
    assert_contains(
        pod.get("/health").await.1.replace('"', ""),
        "takesManagedTopics:true",
    );
}

#[tokio::test]
async fn new_records_at_the_offsets_of_deleted_ones_stay() {
    // The partition's new end lies below the saved start, at it, or above it.
    for count in [2, 5, 7] {
        let (pod, proxy, mut broker) = start().await;
        pod.stranger().await.ok(&delete_before(5)).await;
        drop(proxy);
        broker.process.kill();
        fs::remove_dir_all(broker.data.path().join("orders/partition-0")).unwrap();
        broker.restart().await;
        let records = publish_batch("orders", 0, vec!["new"; count]);
        pod.direct().await.ok(&records).await;
        let proxy = pod.start_proxy().await;
        assert_eq!(read(&pod, "orders").await.len(), count);
        proxy.logs("discarding the deletion").await;

        pod.stranger().await.ok(&delete_before(1)).await;
        broker.restart().await;
        assert_eq!(read(&pod, "orders").await.len(), count - 1);
    }
}

#[tokio::test]
async fn a_damaged_or_newer_file_deletes_nothing_and_stops_nothing() {
    let (pod, proxy, mut broker) = start().await;
    pod.stranger().await.ok(&delete_before(2)).await;
    drop(proxy);
    let whole = fs::read_to_string(saved(&broker)).unwrap();
    for (from, to, words) in [
        (r#""offset":2"#, r#""offset":4"#, "is damaged"),
        (r#""version":1"#, r#""version":2"#, "has version 2"),
    ] {
        fs::write(saved(&broker), whole.replace(from, to)).unwrap();
        broker.restart().await;
        let proxy = pod.start_proxy().await;
        assert_eq!(read(&pod, "orders").await.len(), 5);
        assert_contains(proxy.log(), words);
    }
}

#[tokio::test]
async fn a_deletion_that_cannot_be_saved_works_and_is_saved_later() {
    let (pod, proxy, mut broker) = start().await;
    let obstacle = saved(&broker).with_file_name(".tmp");
    fs::create_dir_all(&obstacle).unwrap();
    pod.stranger().await.ok(&delete_before(3)).await;
    proxy.logs("cannot be written").await;
    broker.restart().await;
    assert_eq!(read(&pod, "orders").await, [3, 4]);

    fs::remove_dir(obstacle).unwrap();
    eventually("the file", async || saved(&broker).exists()).await;
    drop(proxy);
    broker.restart().await;
    let _proxy = pod.start_proxy().await;
    assert_eq!(read(&pod, "orders").await, [3, 4]);
}
