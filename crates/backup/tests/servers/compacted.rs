//! A restore of a compacted topic has the keys that the broker has.
//!
//! A second broker stands for the first one after a compaction, which would take a minute. `histories` waits
//! for real ones.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use bytes::Bytes;
use rivven_backup::format::Record;
use rivven_protocol::Request;
use rivven_test_support::wire::send;
use tokio::io::{self, AsyncReadExt};
use tokio::net::{TcpListener, TcpStream};

use crate::broker::Released;
use crate::cli::{Site, until_now};
use crate::made::{files, orders, record};

/// Keys by offset. A capital letter deletes its key, and compaction has removed the records at the dots.
fn log(keys: &str) -> Vec<Record> {
    let keys = (0..).zip(keys.chars()).filter(|(_, key)| *key != '.');
    let records = keys.map(|(offset, key)| Record {
        key: Some(format!("key {}", key.to_lowercase()).into()),
        value: if key.is_uppercase() {
            Bytes::new()
        } else {
            format!("value {offset}").into()
        },
        ..record(offset)
    });
    records.collect()
}

async fn compacted(keys: &str) -> Released {
    let broker = Released::with(&orders(log(keys))).await;
    broker.set_compacted("orders").await;
    broker
}

async fn saved(keys: &str) -> Site {
    let site = Site::new();
    site.create(&compacted(keys).await, "").await;
    site
}

async fn newest(site: &Site) -> Vec<Record> {
    let archive = site.archive();
    let point = archive.point(None).await.unwrap();
    let partition = &point.topics["orders"].partitions[0];
    let mut records = Vec::new();
    for file in &partition.files {
        let blocks = archive.read(("orders", 0), partition.epoch, file).await;
        records.extend(blocks.unwrap().flat_map(Result::unwrap));
    }
    records.retain(|it| (partition.start..partition.end).contains(&it.offset));
    records
}

#[tokio::test]
async fn deleted_keys_and_replaced_values_leave_the_archive_with_its_retention() {
    let site = saved("abcd").await;
    let (before, old_file) = (until_now().await, site.files(".avro").remove(0));
    let broker = compacted("a..d.ce").await;
    site.create(&broker, "").await;
    site.assert_restores(&broker).await;
    let earlier = site.restored(&before).await.records("orders").await;
    assert_eq!(earlier[..4], log("abcd"));

    // Nothing saved is removed, so the run only appends.
    let grown = compacted("a..d.ce.f").await;
    site.try_create(&grown, "--keep-last 1")
        .await
        .prints("5 records, 1 of them new");
    assert!(!old_file.exists());
}

#[tokio::test]
async fn a_kept_point_says_that_a_topic_is_compacted_after_the_broker_has_forgotten_it() {
    for (keep, expected) in [("", "a.cd.e"), ("--keep-last 1", "abcd.e")] {
        let site = saved("abcd").await;
        let restarted = Released::with(&orders(log("abcd"))).await;
        for _ in 0..2 {
            site.create(&restarted, keep).await;
        }
        site.create(&Released::with(&orders(log("a.cd.e"))).await, "")
            .await;
        assert_eq!(newest(&site).await, log(expected), "{keep}");
    }
}

#[tokio::test]
async fn the_old_files_stay_while_a_loss_or_damage_is_reported() {
    let (site, broker) = (saved("abcd").await, compacted("a.cd.e").await);
    let result = site.create(&broker, "--broker-damaged --keep-last 1").await;
    assert!(
        result["incomplete"]
            .to_string()
            .contains("orders/0 keeps its earlier files")
    );
    assert_eq!(newest(&site).await, log("abcd.e"));

    // The next broker has lost a record of another topic.
    broker.publish("audit", log("a")).await;
    let protected = site.create(&broker, "--broker-damaged").await["point"].take();
    let broker = compacted("a.cd.e").await;
    broker.create_topic("audit", 1).await;
    for _ in 0..2 {
        assert!(site.create(&broker, "").await["incomplete"].is_string());
        assert_eq!(newest(&site).await, log("abcd.e"));
    }
    let confirm = format!("--confirm-loss {}", protected.as_str().unwrap());
    assert!(site.create(&broker, &confirm).await["incomplete"].is_null());
    assert_eq!(newest(&site).await, log("a.cd.e"));
}

#[tokio::test]
async fn a_damaged_segment_is_not_taken_for_a_compaction() {
    let (site, broker) = (saved("abcd").await, compacted("abcd").await);
    let segment = files(&broker.volume().join("orders"), ".log").remove(0);
    let place = fs::read(&segment)
        .unwrap()
        .windows(7)
        .position(|it| it == b"value 2")
        .unwrap();
    let file = fs::File::options().write(true).open(segment).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"?", place as u64).unwrap();
    let result = site.create(&broker, "--keep-last 1").await;
    assert!(
        result["incomplete"]
            .to_string()
            .contains("cannot read all of it"),
        "{result}"
    );
    assert_eq!(newest(&site).await, log("abcd"));
}

async fn frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut body = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

/// Passes requests to the first broker, and after `left` reads of records or bounds to the second.
async fn relay(
    mut client: TcpStream,
    brokers: [String; 2],
    left: Arc<AtomicI32>,
) -> io::Result<()> {
    let mut brokers = [
        TcpStream::connect(&brokers[0]).await?,
        TcpStream::connect(&brokers[1]).await?,
    ];
    loop {
        let body = frame(&mut client).await?;
        let is_read = matches!(
            Request::from_wire(&body).unwrap().0,
            Request::Consume { .. } | Request::GetOffsetBounds { .. }
        );
        let broker =
            &mut brokers[usize::from(left.fetch_sub(is_read.into(), Ordering::Relaxed) <= 0)];
        send(broker, &body).await?;
        send(&mut client, &frame(broker).await?).await?;
    }
}

fn table(records: Vec<Record>) -> BTreeMap<Option<Bytes>, Bytes> {
    let mut table: BTreeMap<_, _> = records.into_iter().map(|it| (it.key, it.value)).collect();
    table.retain(|_, value| !value.is_empty());
    table
}

#[tokio::test]
async fn a_compaction_at_any_moment_of_a_run_neither_loses_nor_revives_a_key() {
    // The first removes a saved key with its deletion. The second replaces an unsaved value beyond the old end.
    for logs in [["abcBde", "a.c.de"], ["abcde", "abc.edf"]] {
        let (first, brokers) = (
            compacted("abc").await,
            [compacted(logs[0]).await, compacted(logs[1]).await],
        );
        let (listener, left) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            Arc::new(AtomicI32::new(0)),
        );
        let address = listener.local_addr().unwrap().to_string();
        let (addresses, shared) = (
            brokers.each_ref().map(|it| it.address.clone()),
            left.clone(),
        );
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, addresses.clone(), shared.clone()));
            }
        });
        for reads in 0..100 {
            let site = Site::new();
            site.create(&first, "").await;
            left.store(reads, Ordering::Relaxed);
            site.run(&site.creation(&address)).await.ok();
            let restored = table(newest(&site).await);
            assert!(
                logs.map(log).map(table).contains(&restored),
                "after {reads} reads: {restored:?}"
            );
            if left.load(Ordering::Relaxed) > 0 {
                break;
            }
        }
    }
}

#[tokio::test]
async fn compare_counts_the_keys_that_only_the_restore_has() {
    let (site, restored) = (Site::new(), compacted("abcdC.de").await);
    let live = compacted("a.....de").await;
    let message = site
        .compare(&live.address, &restored)
        .await
        .fails(1, "1 keys of orders/0");
    assert!(!message.contains("key b"), "{message}");
    for (key, extra) in [("f", 1), ("b", 0)] {
        live.publish("orders", log(key)).await;
        assert_eq!(
            site.compare(&live.address, &restored).await.ok()["extraKeys"],
            extra
        );
    }
}

#[tokio::test]
async fn a_broker_from_before_a_compaction_is_saved_with_all_its_keys() {
    let site = saved("a.cd").await;
    site.create(&compacted("abcd").await, "").await;
    assert_eq!(newest(&site).await, log("abcd"));
}
