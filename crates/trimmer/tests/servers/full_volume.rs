//! Restarts and repairs on a volume without free space.

use std::fs::{self, File};

use rivven_test_support::disk::Disk;
use rivven_test_support::wait::eventually;

use crate::support::client::{Client, Records};
use crate::support::files::{LOG, length, resize, zero};
use crate::support::pod::{Pod, check, repair};

/// Leaves some MiB in the write-ahead log, a partial record in it or in the segment, and no space.
async fn publish_until_full(disk: &Disk, pod: &Pod) -> Records {
    let (mut client, mut acknowledged) = (Client::with_topic(pod, 1).await, Records::new());
    disk.leave(12 << 20);
    while let Ok(records) = client.publish(0, 16, 20_000).await {
        acknowledged.extend(records);
    }
    disk.fill();
    assert!(File::create(disk.path.join("probe")).is_err());
    acknowledged
}

async fn assert_serves(pod: &Pod, mut acknowledged: Records) {
    let mut client = Client::new(pod).await;
    acknowledged.extend(client.publish(0, 16, 20_000).await.unwrap());
    assert_eq!(client.missing(0, &acknowledged).await, 0);
}

#[tokio::test]
async fn the_check_frees_the_log_that_an_earlier_release_left_on_a_full_xfs() {
    let disk = Disk::new("xfs");
    let pod = Pod::new(&disk.path);
    let broker = pod.broker().await;
    let log = disk.path.join("wal/00000000000000000000.wal");
    fs::rename(&log, log.with_extension("1.trimmed")).unwrap();
    let acknowledged = publish_until_full(&disk, &pod).await;
    drop(broker);
    repair(&disk.path);
    let _broker = pod.broker().await;
    assert_serves(&pod, acknowledged).await;
}

#[tokio::test]
async fn a_full_xfs_gets_the_space_of_the_log_when_only_the_broker_restarts() {
    for is_graceful in [true, false] {
        let disk = Disk::new("xfs");
        let pod = Pod::new(&disk.path);
        let (mut broker, _trimmer) = (pod.broker().await, pod.trimmer().await);
        let acknowledged = publish_until_full(&disk, &pod).await;
        eventually("the open log to be deleted", async || {
            let mut files = fs::read_dir(disk.path.join("wal")).unwrap().flatten();
            files.all(|file| file.metadata().is_ok_and(|file| file.len() < 1 << 20))
        })
        .await;
        assert!(
            disk.available() < 1 << 20,
            "space under a broker whose write has failed"
        );
        if is_graceful {
            broker.terminate().await;
        }
        drop(broker);
        eventually("free space", async || disk.available() > 4 << 20).await;
        let _broker = pod.broker().await;
        assert_serves(&pod, acknowledged).await;
    }
}

#[tokio::test]
async fn the_broker_starts_again_and_again_on_a_full_xfs_without_a_log_to_free() {
    let disk = Disk::new("xfs");
    let pod = Pod::new(&disk.path);
    repair(&disk.path);
    let (mut broker, trimmer) = (pod.broker().await, pod.trimmer().await);
    let acknowledged = Client::with_topic(&pod, 1)
        .await
        .publish(0, 2, 10)
        .await
        .unwrap();
    let log = disk.path.join("wal/00000000000000000000.wal");
    // More often than there are spare files.
    for _ in 0..10 {
        disk.fill();
        eventually("a spare log", async || {
            fs::metadata(&log).is_ok_and(|log| log.len() == 0)
        })
        .await;
        drop(broker);
        broker = pod.broker().await;
        assert_eq!(Client::new(&pod).await.missing(0, &acknowledged).await, 0);
    }
    drop(trimmer);
    broker.terminate().await;
    repair(&disk.path);
    let _broker = pod.broker().await;
    assert_eq!(Client::new(&pod).await.missing(0, &acknowledged).await, 0);
}

#[tokio::test]
async fn a_repair_needs_no_space() {
    for kind in ["ext4", "xfs"] {
        let disk = Disk::new(kind);
        let pod = Pod::new(&disk.path);
        repair(&disk.path);
        let mut broker = pod.broker().await;
        let mut intact = Client::with_topic(&pod, 1)
            .await
            .publish(0, 10, 5000)
            .await
            .unwrap();
        broker.terminate().await;
        let log = disk.path.join(LOG);
        zero(&log, 6000..7000);
        resize(&log, length(&log) - 100);
        intact.retain(|offset, _| ![1, 9].contains(offset));
        disk.reboot().await;
        disk.fill();
        let repaired = repair(&disk.path);
        assert!(repaired.contains("no room for a copy"), "{repaired}");
        let _broker = pod.broker().await;
        assert_eq!(Client::new(&pod).await.read(0).await, intact);
    }
}

#[tokio::test]
async fn records_that_were_acknowledged_behind_a_failed_write_are_kept() {
    let disk = Disk::new("ext4");
    let pod = Pod::new(&disk.path);
    let broker = pod.broker().await;
    let mut client = Client::with_topic(&pod, 1).await;
    let mut acknowledged = client.publish(0, 16, 4000).await.unwrap();
    // The record fits into the write-ahead log, and only a part of it into the segment.
    disk.leave(1_400_000);
    client.publish(0, 1, 900_000).await.unwrap_err();
    resize(&disk.path.join("ballast"), 0);
    for _ in 0..3 {
        acknowledged.extend(client.publish(0, 16, 4000).await.unwrap());
    }
    drop(broker);
    let summary = check(&disk.path);
    assert!(
        summary
            .repaired
            .contains("unreadable bytes before offset 16"),
        "{summary:?}"
    );
    let _broker = pod.broker().await;
    assert_serves(&pod, acknowledged).await;
}
