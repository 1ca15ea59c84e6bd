//! Sinks on a broker whose data went back to an earlier state, or was rebuilt with a gap.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use rivven_protocol::Request;
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

use crate::sinks::webhook;
use crate::support::backup::Archive;
use crate::support::broker::Broker;
use crate::support::process::{data_directory, output, until};
use crate::support::receiver::{Receiver, accept};
use crate::support::worker::{Worker, sink};

/// Copies the data of an idle broker.
fn save(broker: &Broker) -> TempDir {
    let copy = data_directory();
    let data = broker.data.path().join(".");
    output(Command::new("cp").arg("-a").arg(data).arg(copy.path()));
    copy
}

/// Replaces folders of the data by their saved state, and restarts the broker.
async fn restore(broker: &mut Broker, copy: &TempDir, folders: &[&str]) {
    broker.process.kill();
    for folder in folders {
        let target = broker.data.path().join(folder);
        fs::remove_dir_all(&target).unwrap();
        fs::rename(copy.path().join(folder), target).unwrap();
    }
    broker.restart().await;
}

async fn commit(broker: &Broker, group: &str, offset: u64) {
    let request = Request::CommitOffset {
        consumer_group: group.into(),
        topic: "t".into(),
        partition: 0,
        offset,
    };
    broker.request(request).await;
}

fn log_file(broker: &Broker, base: u64) -> PathBuf {
    let name = format!("t/partition-0/{base:020}.log");
    broker.data.path().join(name)
}

async fn received(receiver: &Receiver, last: &str) -> Vec<String> {
    let has_last = |bodies: &Vec<String>| bodies.iter().any(|body| body.contains(last));
    until(last, async || Some(receiver.bodies()).filter(has_last)).await
}

#[tokio::test]
async fn a_running_sink_delivers_the_records_that_replace_lost_ones() {
    // The new end offset is before, at or past the sink's position. The commit is restored or kept.
    for (new, folders) in [
        (&["7"][..], &["t", "offsets"][..]),
        (&["7", "8"], &["t", "offsets"]),
        (&["7", "8", "9"], &["t"]),
    ] {
        let mut broker = Broker::start().await;
        let receiver = Receiver::start(accept).await;
        broker.publish("t", 0, ["1"]).await;
        let worker = Worker::sink(&broker, &webhook(&receiver, "t"));
        worker.processed("out", 1).await;
        let copy = save(&broker);
        broker.publish("t", 0, ["2", "3"]).await;
        worker.processed("out", 3).await;
        // The broker writes the offset to disk.
        for _ in 0..50 {
            commit(&broker, "g", 3).await;
        }

        worker.process.signal(Signal::STOP);
        restore(&mut broker, &copy, folders).await;
        broker.publish("t", 0, new.to_vec()).await;
        worker.process.signal(Signal::CONT);
        let bodies = received(&receiver, new[new.len() - 1]).await;
        assert!(
            bodies[3..].ends_with(&new.iter().map(ToString::to_string).collect::<Vec<_>>()),
            "{bodies:?}"
        );
        worker.assert_error("out", "running", "t/0 went back").await;
    }
}

#[tokio::test]
async fn a_sink_neither_repeats_nor_skips_records_after_a_broker_restart_or_restore() {
    let mut broker = Broker::start().await;
    let receiver = Receiver::start(accept).await;
    broker.publish("t", 0, ["1"]).await;
    let mut sink = webhook(&receiver, "t");
    sink["rate_limit"] = json!({ "events_per_second": 1, "burst_capacity": 1 });
    let worker = Worker::sink(&broker, &sink);
    worker.processed("out", 1).await;
    // The killed broker forgets the commit.
    broker.restart().await;
    broker.publish("t", 0, ["2"]).await;
    assert_eq!(received(&receiver, "2").await, ["1", "2"]);
    worker.processed("out", 2).await;

    // The rate limit holds back a record that was read before the restore.
    let copy = save(&broker);
    broker.publish("t", 0, ["3", "4"]).await;
    worker.processed("out", 3).await;
    worker.process.signal(Signal::STOP);
    restore(&mut broker, &copy, &["t", "offsets"]).await;
    broker.publish("t", 0, ["7", "8"]).await;
    worker.process.signal(Signal::CONT);
    let bodies = received(&receiver, "8").await;
    assert!(bodies.ends_with(&["7".into(), "8".into()]), "{bodies:?}");
}

#[tokio::test]
async fn after_the_restore_of_a_deleted_topic_a_stopped_sink_delivers_only_what_it_had_not() {
    let (broker, archive) = (Broker::start().await, Archive::new());
    let receiver = Receiver::start(accept).await;
    broker.publish("t", 0, ["1", "2"]).await;
    let worker = Worker::sink(&broker, &webhook(&receiver, "t"));
    broker.drained("g", "t").await;
    drop(worker);
    broker.publish("t", 0, ["3", "4"]).await;
    archive.create(&broker);
    broker
        .request(Request::DeleteTopic { name: "t".into() })
        .await;
    archive.restore_into(&broker);

    let _worker = Worker::sink(&broker, &webhook(&receiver, "t"));
    assert_eq!(received(&receiver, "4").await, ["1", "2", "3", "4"]);
}

#[tokio::test]
async fn records_with_reused_offsets_do_not_overwrite_an_object() {
    let mut broker = Broker::start().await;
    let store = Receiver::start(accept).await;
    broker.publish("t", 0, ["1"]).await;
    let login =
        json!({ "endpoint": store.url(), "access_key_id": "id", "secret_access_key": "key" });
    let config =
        json!({ "bucket": "lake", "batch_size": 2, "flush_interval_secs": 3600, "s3": login });
    let worker = Worker::sink(&broker, &sink("s3", "g", "t", &config));
    worker.running("out").await;
    let copy = save(&broker);
    broker.publish("t", 0, ["2"]).await;
    worker.processed("out", 2).await;

    // Both objects begin with the same record and end at the same offset.
    restore(&mut broker, &copy, &["t", "offsets"]).await;
    broker.publish("t", 0, ["7"]).await;
    received(&store, "\"value\":7").await;
    let uploads = store.accepted().into_iter();
    let bucket: HashMap<_, _> = uploads
        .map(|put| (put.uri().clone(), put.into_body()))
        .collect();
    assert_eq!(bucket.len(), 2, "{bucket:?}");
    assert!(bucket.values().all(|object| object.lines().count() == 2));
}

#[tokio::test]
async fn a_sink_skips_a_large_offset_gap_quickly() {
    let mut broker = Broker::start().await;
    let (receiver, store) = (Receiver::start(accept).await, Receiver::start(accept).await);
    broker.publish("t", 0, ["1"]).await;
    let mut append = async |base: u64, content: &[u8], value: &'static str| {
        broker.process.kill();
        let mut log = fs::read(log_file(&broker, base)).unwrap_or_default();
        log.extend(content);
        fs::write(log_file(&broker, base), log).unwrap();
        broker.restart().await;
        broker.publish("t", 0, [value]).await;
    };
    // Simulate a rebuild: a transaction marker at offset 2^28 ends the gap.
    let marker = b"\x80\x80\x80\x80\x01\0\0\x141970-01-01T00:00:00Z\0\0\0\x01\0\x01";
    let (checksum, length) = (
        crc32fast::hash(marker),
        u32::try_from(marker.len()).unwrap(),
    );
    let frame = [&checksum.to_be_bytes()[..], &length.to_be_bytes(), marker].concat();
    append(0, &frame, "2").await;
    // Simulate compaction: each segment ends long before the next begins.
    append(1_000_000_000, &[], "3").await;
    append(2_000_000_000, &[], "4").await;

    // The second sink starts inside a gap, so it does not know the time of the record before.
    commit(&broker, "lake", 500_000_000).await;
    let login =
        json!({ "endpoint": store.url(), "access_key_id": "id", "secret_access_key": "key" });
    let config = json!({ "bucket": "lake", "s3": login });
    let sinks =
        json!({ "hook": webhook(&receiver, "t"), "lake": sink("s3", "lake", "t", &config) });
    let _worker = Worker::start(&broker, json!({ "sinks": sinks }));
    assert_eq!(received(&receiver, "4").await, ["1", "2", "3", "4"]);
    let objects = received(&store, "\"value\":4").await;
    assert_eq!(objects[0].lines().count(), 2);
    // The name of an object with missing offsets has the number of its records.
    assert!(store.accepted()[0].uri().path().ends_with("-2.jsonl"));
}
