//! When the proxy lets the broker compact. `campaign` waits for real compactions.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use rivven_contract::disk::{Cause, Limited};
use rivven_protocol::Request;
use rivven_test_support::disk::Disk;
use rivven_test_support::process::{address, data_directory};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::wait::{eventually, until};
use rivven_test_support::wire;
use serde_json::json;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::support::client::{Client, TOPIC};
use crate::support::pod::{DiskReport, Pod};

async fn broker_gets(pod: &Pod, policy: &str) {
    let mut direct = Client::new(pod).await;
    eventually(policy, async || direct.policy(TOPIC).await == policy).await;
}

async fn reported(proxy: &Proxy, cause: Cause, withheld: bool) -> Limited {
    until(&format!("{cause:?}"), async || {
        let limited = DiskReport::of(proxy).await.compaction.limited.pop();
        limited.filter(|it| (it.cause, it.withheld) == (cause, withheld))
    })
    .await
}

/// Clients must see the requested policy all the same.
async fn assert_withheld(pod: &Pod, proxy: &Proxy, cause: Cause) -> Limited {
    let limited = reported(proxy, cause, true).await;
    assert_eq!(Client::new(pod).await.policy(TOPIC).await, "delete");
    let mut client = Client::at(proxy.address).await;
    assert_eq!(client.policy(TOPIC).await, "compact,delete");
    limited
}

#[tokio::test]
async fn the_broker_compacts_only_what_fits_and_never_beside_a_copy() {
    let disk = Disk::new("ext4");
    let mut pod = Pod::new(&disk.path);
    pod.limit_memory(36 << 20);
    let broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    let mut proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    client.set_policy(TOPIC, "compacted").await.unwrap_err();
    client.set_policy(TOPIC, "delete,Compact").await.unwrap();
    broker_gets(&pod, "compact,delete").await;

    // These bytes would fit, but not as so many records. The broker syncs each record of a batch, so
    // a single batch would time out on a busy machine.
    for _ in 0..20 {
        client.publish(0, 500, 1).await.unwrap();
    }
    assert_withheld(&pod, &proxy, Cause::Memory).await;
    proxy.restart().await;
    let limited = assert_withheld(&pod, &proxy, Cause::Memory).await;
    let mut job = Client::at(proxy.address).await;
    job.transact("BeginTransaction").await.unwrap();
    let refusal = job.transact("IdempotentPublish").await.unwrap_err();
    assert!(refusal.to_string().contains("is compacted"), "{refusal}");
    pod.limit_memory(limited.needed_memory_bytes);
    reported(&proxy, Cause::Memory, false).await;
    broker_gets(&pod, "compact,delete").await;

    disk.leave(limited.needed_free_bytes - 100_000);
    assert_withheld(&pod, &proxy, Cause::Space).await;

    let copy = disk.path.join("orders/partition-0/.compacting");
    fs::create_dir(&copy).unwrap();
    fs::write(copy.join(format!("{:020}.log", 0)), "torn").unwrap();
    disk.free(u64::MAX);
    assert_withheld(&pod, &proxy, Cause::AbandonedCopy).await;
    assert_eq!(DiskReport::of(&proxy).await.contents().abandoned_bytes, 4);

    drop(broker);
    pod.has_launcher = true;
    let _broker = pod.broker().await;
    assert!(!copy.exists());
    broker_gets(&pod, "compact,delete").await;
}

#[tokio::test]
async fn compaction_that_was_turned_off_stays_off() {
    let data = data_directory();
    let pod = Pod::new(data.path());
    let _broker = pod.broker().await;
    let mut direct = Client::with_topic(&pod, 1).await;
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    // A refused request leaves no policy behind.
    client.set_policy("later", "compact").await.unwrap_err();
    client.send(wire::create_topic("later", 1)).await.unwrap();
    assert_eq!(client.policy("later").await, "delete");
    for address in [proxy.address, pod.address()] {
        client.set_policy(TOPIC, "compact").await.unwrap();
        broker_gets(&pod, "compact").await;
        let mut other = Client::at(address).await;
        other.set_policy(TOPIC, "delete").await.unwrap();
        eventually("the policy", async || {
            client.policy(TOPIC).await == "delete"
        })
        .await;
        assert_eq!(direct.policy(TOPIC).await, "delete");
    }
}

#[tokio::test]
async fn compaction_is_withheld_while_a_segment_cannot_be_sampled() {
    let data = data_directory();
    let pod = Pod::new(data.path());
    let _broker = pod.broker().await;
    let mut direct = Client::with_topic(&pod, 1).await;
    direct.publish(0, 10, 100).await.unwrap();
    let index = data
        .path()
        .join(format!("orders/partition-0/{:020}.index", 0));
    let aside = index.with_extension("aside");
    fs::rename(&index, &aside).unwrap();
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    client.set_policy(TOPIC, "compact,delete").await.unwrap();
    assert_withheld(&pod, &proxy, Cause::Unknown).await;
    proxy.process.logs("cannot sample").await;

    fs::rename(&aside, &index).unwrap();
    broker_gets(&pod, "compact,delete").await;
}

#[tokio::test]
async fn compaction_is_withheld_while_the_volume_cannot_be_measured() {
    let parent = data_directory();
    let data = parent.path().join("data");
    let pod = Pod::new(&data);
    let _broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    client.set_policy(TOPIC, "compact").await.unwrap();
    broker_gets(&pod, "compact").await;

    fs::rename(&data, parent.path().join("aside")).unwrap();
    fs::write(&data, "not a folder").unwrap();
    broker_gets(&pod, "delete").await;
}

async fn commit(proxy: &Proxy, offset: u64) {
    let request = Request::CommitOffset {
        consumer_group: "cache".into(),
        topic: TOPIC.into(),
        partition: 0,
        offset,
    };
    Client::at(proxy.address).await.send(request).await.unwrap();
}

/// Closes a segment, and returns the partition's end.
async fn close_segment(pod: &Pod) -> u64 {
    let records = Client::new(pod).await.publish(0, 5, 1000).await.unwrap();
    records.last_key_value().unwrap().0 + 1
}

pub async fn assert_waits(pod: &Pod, proxy: &Proxy) {
    eventually("the wait", async || {
        proxy.health().await["disk"]["compactionWaits"] == json!({TOPIC: "cache"})
    })
    .await;
    assert_eq!(Client::new(pod).await.policy(TOPIC).await, "delete");
    assert_eq!(
        Client::at(proxy.address).await.policy(TOPIC).await,
        "compact"
    );
    // The operator warns of each entry.
    assert_eq!(DiskReport::of(proxy).await.compaction.limited, []);
}

#[tokio::test]
async fn compaction_waits_for_a_group_behind_the_closed_segments_unless_room_is_short() {
    // So large that a sixth of it is far more than a compaction needs.
    let disk = Disk::with_size("ext4", 1 << 30);
    let mut pod = Pod::new(&disk.path);
    pod.segment_bytes = 2000;
    pod.limit_memory(1 << 30);
    let _broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    let proxy = pod.proxy().await;
    let mut client = Client::at(proxy.address).await;
    client.set_policy(TOPIC, "compact").await.unwrap();
    commit(&proxy, close_segment(&pod).await).await;
    broker_gets(&pod, "compact").await;
    let end = close_segment(&pod).await;
    assert_waits(&pod, &proxy).await;
    commit(&proxy, end).await;
    broker_gets(&pod, "compact").await;
    commit(&proxy, 1).await;
    assert_waits(&pod, &proxy).await;

    pod.limit_memory(36 << 20);
    broker_gets(&pod, "compact").await;
    pod.limit_memory(1 << 30);
    assert_waits(&pod, &proxy).await;

    disk.leave(disk.available() / 6);
    broker_gets(&pod, "compact").await;
    disk.free(u64::MAX);
    assert_waits(&pod, &proxy).await;

    let consumer_group = "cache".into();
    client
        .send(Request::DeleteGroup { consumer_group })
        .await
        .unwrap();
    broker_gets(&pod, "compact").await;
}

#[tokio::test]
async fn a_new_pod_waits_for_a_stopped_group_but_not_beyond_a_day() {
    let data = data_directory();
    let mut pod = Pod::new(data.path());
    pod.segment_bytes = 2000;
    let _broker = pod.broker().await;
    Client::with_topic(&pod, 1).await;
    close_segment(&pod).await;
    let mut proxy = pod.proxy().await;
    let mut job = Client::at(proxy.address).await;
    let offsets = json!({"AddOffsetsToTxn": {
        "txn_id": "job", "producer_id": 1, "producer_epoch": 0, "group_id": "cache", "offsets": [[TOPIC, 0, 1]],
    }});
    job.transact("BeginTransaction").await.unwrap();
    job.send(serde_json::from_value(offsets).unwrap())
        .await
        .unwrap();
    job.transact("CommitTransaction").await.unwrap();
    let file = data.path().join(".proxy/compaction-waits.json");
    let saved = until("the file", async || fs::read_to_string(&file).ok()).await;

    let long_wait = saved.replace(r#""waits":{}"#, r#""waits":{"orders":{"since":5}}"#);
    let old_commit = r#"{"commits":{"orders":{"cache":{"at":5}}},"waits":{}}"#;
    for (content, waits) in [
        (&*saved, true),
        (&long_wait, false),
        (old_commit, false),
        ("{", false),
    ] {
        proxy.process.kill();
        fs::write(&file, content).unwrap();
        Client::new(&pod)
            .await
            .set_policy(TOPIC, "delete")
            .await
            .unwrap();
        proxy.replace().await;
        let mut client = Client::at(proxy.address).await;
        client.set_policy(TOPIC, "compact").await.unwrap();
        if waits {
            assert_waits(&pod, &proxy).await;
        } else {
            broker_gets(&pod, "compact").await;
        }
    }
}

/// Forwards connections. Aborting the task closes them all.
async fn relay(from: SocketAddr, to: SocketAddr) -> JoinHandle<()> {
    let listener = TcpListener::bind(from).await.unwrap();
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut near, _)) = listener.accept().await {
            connections.spawn(async move {
                copy_bidirectional(&mut near, &mut TcpStream::connect(to).await?).await
            });
        }
    })
}

#[tokio::test]
async fn compaction_is_reported_as_withheld_only_once_the_broker_has_been_told() {
    let data = data_directory();
    let mut pod = Pod::new(data.path());
    let _broker = pod.broker().await;
    let mut direct = Client::with_topic(&pod, 1).await;
    let (relayed, actual) = (address(), pod.address());
    let link = relay(relayed, actual).await;
    pod.addresses[0] = relayed;
    let proxy = pod.proxy().await;
    pod.addresses[0] = actual;
    let mut client = Client::at(proxy.address).await;
    client.set_policy(TOPIC, "compact,delete").await.unwrap();
    broker_gets(&pod, "compact,delete").await;

    link.abort();
    link.await.unwrap_err();
    pod.limit_memory(1);
    let limited = until("a limit", async || {
        DiskReport::of(&proxy).await.compaction.limited.pop()
    })
    .await;
    assert_eq!(direct.policy(TOPIC).await, "compact,delete");
    assert!(!limited.withheld);
    proxy
        .process
        .logs("cannot set cleanup policies: cannot connect")
        .await;

    let _link = relay(relayed, actual).await;
    assert_withheld(&pod, &proxy, Cause::Memory).await;
}

mod long {
    use std::time::Instant;

    use futures::future::join_all;
    use rivven_core::Message;
    use rivven_test_support::process::Process;

    use super::*;
    use crate::support::files::Volume;

    /// Leaves out mapped files, which the kernel can drop.
    fn heap(process: &Process) -> u64 {
        let status = fs::read_to_string(process.proc("status")).unwrap();
        let (_, rest) = status.split_once("RssAnon:").unwrap();
        rest.split_whitespace()
            .next()
            .unwrap()
            .parse::<u64>()
            .unwrap()
            << 10
    }

    /// This is the worst case: each segment is copied, and keeps nearly all of its records.
    async fn nearly_unique(records: u64, key_bytes: usize, value_bytes: usize) -> Volume {
        let volume = Volume::new(8 << 20);
        let message = |offset: u64| Message {
            key: Some(format!("{:0key_bytes$}", offset - u64::from(offset % 50 == 1)).into()),
            ..Message::new(vec![1; value_bytes].into())
        };
        let (mut log, _) = volume.start().await;
        log.append_batch((0..records).map(|it| (it, message(it))).collect())
            .await
            .unwrap();
        log.flush().await.unwrap();
        let last = format!("orders/partition-0/{records:020}.log");
        fs::write(volume.file(&last), "").unwrap();
        volume
    }

    /// Waits longer than other tests do, because the broker starts to compact only after a minute.
    async fn compacted(broker: &Process) {
        let deadline = Instant::now() + Duration::from_mins(10);
        while !broker.log().contains("Log compaction completed") {
            assert!(Instant::now() < deadline, "the broker did not compact");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns the limit that the proxy asks for, and the broker's peak.
    async fn measure(volume: &Volume) -> (u64, u64) {
        let pod = Pod::new(volume.path());
        pod.limit_memory(1);
        let broker = pod.broker().await;
        let proxy = pod.proxy().await;
        let mut client = Client::at(proxy.address).await;
        client.set_policy(TOPIC, "compact").await.unwrap();
        let needed = reported(&proxy, Cause::Memory, true)
            .await
            .needed_memory_bytes;
        pod.limit_memory(needed);
        let mut peak = 0;
        let watch = async {
            loop {
                peak = peak.max(heap(&broker));
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            () = compacted(&broker) => {}
            () = watch => {}
        }
        (needed, peak)
    }

    mod many_brokers {
        use super::*;

        #[tokio::test]
        async fn the_estimate_covers_the_memory_of_a_compaction() {
            // The broker's map has just doubled at 229,377 keys.
            let shapes = [
                (235_000, 8, 8),
                (60_000, 1000, 8),
                (60_000, 16, 1010),
                (800, 16, 100_000),
            ];
            let volumes =
                join_all(shapes.map(|(records, key, value)| nearly_unique(records, key, value)))
                    .await;
            let results = join_all(volumes.iter().map(measure)).await;
            for ((records, key, value), (needed, peak)) in shapes.into_iter().zip(&results) {
                println!(
                    "{records} records with keys of {key} and values of {value} bytes: the broker took {} MiB, or {} bytes a record; the proxy asked for {} MiB",
                    peak >> 20,
                    peak / records,
                    needed >> 20
                );
            }
            let is_close =
                |(needed, peak): &(u64, u64)| (needed / 3..needed * 3 / 4).contains(peak);
            assert!(results.iter().all(is_close));
        }
    }
}
