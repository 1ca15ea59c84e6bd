//! Space that holds no live record is not lost: that of last segments, and what XFS preallocates.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rivven_protocol::Response;
use rivven_test_support::disk::Disk;
use rivven_test_support::wait::{eventually, in_time, until};
use rivven_test_support::wire;

use crate::support::client::{Client, TOPIC};
use crate::support::files::LOG;
use crate::support::pod::{DiskReport, Pod, assert_left_alone, repair};

#[tokio::test]
async fn a_new_pod_frees_the_expired_records_of_last_segments() {
    let disk = Disk::new("ext4");
    let pod = Pod::new(&disk.path);
    let broker = pod.broker().await;
    let mut client = Client::with_topic(&pod, 3).await;
    client.publish(0, 4, 1 << 20).await.unwrap();
    let mut kept = client.publish(1, 2, 1 << 20).await.unwrap();
    client.publish(2, 1, 1000).await.unwrap();
    drop(broker);
    assert_left_alone(&disk.path);

    disk.leave(61 << 20);
    let broker = pod.broker().await;
    let proxy = pod.proxy().await;
    let contents = until("the sizes", async || DiskReport::of(&proxy).await.contents).await;
    let size = &contents.largest[0];
    assert_eq!(
        (&*size.topic, size.closed_bytes, size.closable_bytes >> 20),
        (TOPIC, 0, 6)
    );
    assert_eq!(contents.partitions, 3);
    assert!(!contents.restart_makes_room);
    let mut client = Client::at(proxy.address).await;
    client.delete_before(0, 4).await.unwrap();
    client.delete_before(1, 1).await.unwrap();
    kept.remove(&0);
    let contents = async || DiskReport::of(&proxy).await.contents();
    eventually("the advice", async || contents().await.restart_makes_room).await;
    assert_eq!(contents().await.expired_bytes >> 20, 4);

    drop(broker);
    assert_eq!(repair(&disk.path), "");
    assert_left_alone(&disk.path);
    let small = fs::read_dir(disk.path.join("orders/partition-2")).unwrap();
    assert_eq!(small.count(), 2);
    let _broker = pod.broker().await;
    // The proxy repeats the deletion by itself.
    eventually("the space", async || !DiskReport::of(&proxy).await.full).await;
    let mut client = Client::at(proxy.address).await;
    assert!(client.publish(0, 1, 1000).await.unwrap().contains_key(&4));
    assert_eq!(client.read(1).await, kept);
}

#[tokio::test]
async fn a_last_segment_stays_open_if_only_one_file_can_be_created() {
    let disk = Disk::with_size("ext4", 16 << 20);
    let pod = Pod::new(&disk.path);
    repair(&disk.path);
    let broker = pod.broker().await;
    let records = Client::with_topic(&pod, 1)
        .await
        .publish(0, 2, 1 << 20)
        .await
        .unwrap();
    drop(broker);
    // The check would free further inodes there.
    fs::rename(disk.path.join("wal"), disk.path.join(".wal")).unwrap();
    let file = |number: u32| disk.path.join(format!(".{number}"));
    let full = (0..100_000).find(|it| fs::write(file(*it), "").is_err());
    fs::remove_file(file(full.unwrap() - 1)).unwrap();
    assert_eq!(repair(&disk.path), "");
    assert!(
        !disk
            .path
            .join(format!("orders/partition-0/{:020}.log", 2))
            .exists()
    );

    fs::rename(disk.path.join(".wal"), disk.path.join("wal")).unwrap();
    (0..10).for_each(|it| fs::remove_file(file(it)).unwrap());
    let _broker = pod.broker().await;
    assert_eq!(Client::new(&pod).await.read(0).await, records);
}

#[tokio::test]
async fn records_fill_the_space_that_xfs_has_preallocated() {
    let disk = Disk::new("xfs");
    let mut pod = Pod::new(&disk.path);
    pod.segment_bytes = 4 << 20;
    let _broker = pod.broker().await;
    Client::with_topic(&pod, 3).await;
    let (proxy, _trimmer) = (pod.proxy().await, pod.trimmer().await);
    let (room, mut stored) = (disk.available() - (64 << 20), 0);
    let mut client = Client::at(proxy.address).await;
    let mut least_free = u64::MAX;
    in_time(async {
        for partition in (0..3).cycle() {
            match client
                .send(wire::publish(TOPIC, partition, vec![1; 500_000]))
                .await
            {
                Ok(Response::Published { .. }) => stored += 500_000,
                Ok(_throttled) => {}
                // Before that, the write-ahead log can take the space for a moment.
                Err(_) if stored > room * 95 / 100 => break,
                Err(error) => assert!(error.to_string().starts_with("DISK_FULL"), "{error}"),
            }
            least_free = least_free.min(disk.available());
        }
    })
    .await;
    println!(
        "{} of {} MiB hold records; XFS reported {} MiB as free",
        stored >> 20,
        room >> 20,
        least_free >> 20
    );
    assert!(stored < room + (2 << 20), "records took the reserve");
    assert!(least_free < 32 << 20, "the trimmer did not need the figure");
    assert_eq!(DiskReport::of(&proxy).await.io_error, None);
}

#[tokio::test]
async fn the_check_frees_what_xfs_had_preallocated_at_a_power_cut() {
    let disk = Disk::new("xfs");
    let pod = Pod::new(&disk.path);
    let broker = pod.broker().await;
    let mut client = Client::with_topic(&pod, 1).await;
    let excess = || {
        let file = fs::metadata(disk.path.join(LOG)).unwrap();
        file.blocks() * 512 - file.len()
    };
    while excess() < 1 << 20 {
        client.publish(0, 1, 500_000).await.unwrap();
    }
    disk.prepare_cut()();
    drop(broker);
    disk.reboot().await;
    assert!(excess() >= 1 << 20);
    repair(&disk.path);
    assert!(excess() < 8192);
}
