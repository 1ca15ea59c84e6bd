//! A volume that fills behind the proxy.

use std::fs;

use futures::future::join_all;
use rivven_protocol::Request;
use rivven_test_support::disk::Disk;
use rivven_test_support::proxy::Proxy;
use rivven_test_support::wait::{eventually, in_time};
use rivven_test_support::wire;

use crate::support::client::{Client, Records, TOPIC};
use crate::support::pod::{Pod, repair};

const CANARY: &str = "rivven-operator-canary-uid";

async fn assert_refused(client: &mut Client, request: Request, code: &str) {
    let error = client.send(request).await.unwrap_err().to_string();
    assert!(error.starts_with(code), "{error}");
}

async fn publish_until_full(proxy: &Proxy) -> Records {
    let mut client = Client::at(proxy.address).await;
    let mut acknowledged = Records::new();
    while proxy.health().await["disk"]["full"] == false {
        match client.publish(0, 1, 500_000).await {
            Ok(records) => acknowledged.extend(records),
            Err(error) => assert!(error.to_string().starts_with("DISK_FULL"), "{error}"),
        }
    }
    acknowledged
}

#[tokio::test]
async fn producers_cannot_fill_a_small_volume_and_go_on_after_retention() {
    let disk = Disk::with_size("ext4", 24 << 20);
    let mut pod = Pod::new(&disk.path);
    pod.segment_bytes = 1 << 20;
    let _broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    let proxy = pod.proxy().await;
    // Their first requests alone would fill the volume.
    let producers = (0..24).map(|_| publish_until_full(&proxy));
    let acknowledged = in_time(join_all(producers)).await;
    let acknowledged: Records = acknowledged.into_iter().flatten().collect();
    assert!(disk.available() > 2 << 20);

    disk.leave(3 << 20);
    let mut client = Client::at(proxy.address).await;
    assert_refused(&mut client, wire::publish(TOPIC, 0, "."), "DISK_FULL").await;
    assert_refused(&mut client, wire::publish(CANARY, 0, "more"), "DISK_FULL").await;
    client.send(wire::publish(CANARY, 0, ".")).await.unwrap();
    assert_eq!(client.missing(0, &acknowledged).await, 0);
    let end = acknowledged.len() as u64;
    let commit = Request::CommitOffset {
        consumer_group: "billing".into(),
        topic: TOPIC.into(),
        partition: 0,
        offset: end,
    };
    client.send(commit).await.unwrap();

    client.delete_before(0, end).await.unwrap();
    let before = disk.available();
    let _trimmer = pod.trimmer().await;
    eventually("the log's space", async || {
        disk.available() > before + (4 << 20)
    })
    .await;
    let later = client.publish(0, 10, 1000).await.unwrap();
    assert_eq!(client.read(0).await, later);
}

#[tokio::test]
async fn records_are_deleted_for_good_on_a_disk_without_a_free_block() {
    let disk = Disk::new("ext4");
    let pod = Pod::new(&disk.path);
    let broker = pod.broker().await;
    let mut direct = Client::with_topic(&pod, 1).await;
    let mut kept = direct.publish(0, 10, 1000).await.unwrap();
    let mut proxy = pod.proxy().await;
    disk.fill();
    let mut client = Client::at(proxy.address).await;
    client.delete_before(0, 4).await.unwrap();
    kept.retain(|offset, _| *offset >= 4);
    assert_eq!(client.read(0).await, kept);
    proxy.process.logs("cannot be written").await;

    disk.free(u64::MAX);
    let saved = disk.path.join(".proxy/deleted").join(TOPIC);
    eventually("the file", async || saved.exists()).await;
    drop(broker);
    proxy.replace().await;
    repair(&disk.path);
    let _broker = pod.broker().await;
    assert_eq!(Client::at(proxy.address).await.read(0).await, kept);
}

#[tokio::test]
async fn a_transaction_outlasts_a_full_disk_and_commits_only_with_the_refused_record() {
    let disk = Disk::new("ext4");
    let pod = Pod::new(&disk.path);
    let _broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    client.transact("BeginTransaction").await.unwrap();
    disk.leave(60 << 20);
    for (kind, code) in [
        ("IdempotentPublish", "DISK_FULL"),
        ("CommitTransaction", "TRANSACTION_ERROR: a record"),
    ] {
        let error = client.transact(kind).await.unwrap_err().to_string();
        assert!(error.starts_with(code), "{error}");
    }
    disk.free(u64::MAX);
    client.transact("IdempotentPublish").await.unwrap();
    client.transact("CommitTransaction").await.unwrap();
    assert_eq!(client.read(0).await, [(0, b"order".to_vec())].into());
}

#[tokio::test]
async fn after_an_io_error_only_a_new_pod_takes_records() {
    let disk = Disk::new("ext4");
    let pod = Pod::new(&disk.path);
    let broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    let mut proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    // A topic that cannot be created does not stop the others.
    fs::write(disk.path.join("file"), "").unwrap();
    assert_refused(&mut client, wire::publish("file", 0, "."), "I/O error").await;
    let mut acknowledged = client.publish(0, 10, 1000).await.unwrap();

    let canary = || wire::publish(CANARY, 0, ".");
    client.send(canary()).await.unwrap();
    disk.fill();
    while client.send(canary()).await.is_ok() {}
    disk.free(u64::MAX);
    assert_refused(&mut client, canary(), "STORAGE_ERROR").await;

    drop(broker);
    let broker = pod.broker().await;
    proxy.restart().await;
    let health = proxy.health().await;
    assert!(
        health["disk"]["ioError"]
            .to_string()
            .contains("No space left"),
        "{health}"
    );
    assert_eq!(health["disk"]["full"], false);
    let mut client = Client::at(proxy.address).await;
    assert_refused(&mut client, wire::publish(TOPIC, 0, "."), "STORAGE_ERROR").await;
    assert_eq!(client.read(0).await, acknowledged);

    drop(broker);
    repair(&disk.path);
    let _broker = pod.broker().await;
    proxy.replace().await;
    let mut client = Client::at(proxy.address).await;
    acknowledged.extend(client.publish(0, 10, 1000).await.unwrap());
    assert_eq!(client.read(0).await, acknowledged);
}
