//! Unusual frames, and the memory that they take.

use futures::future::join_all;
use rivven_broker_client::wire;
use rivven_protocol::{MAX_MESSAGE_SIZE, Request, Response, WIRE_HEADER_SIZE};
use rivven_test_support::process::Signal;
use rivven_test_support::wait::in_time;
use rivven_test_support::wire::{consume, create_topic, publish, publish_batch, receive, send};
use tokio::io::AsyncWriteExt;

use crate::support::access::{PASSWORD, assert_contains, log_in, policy};
use crate::support::client::Client;
use crate::support::pod::Pod;

/// A frame of `length` bytes that has only zeros after `start`, which are empty names or records.
fn padded(start: &[u8], length: usize) -> Vec<u8> {
    let mut frame = vec![0; 4 + length];
    frame[..4].copy_from_slice(&u32::try_from(length).unwrap().to_be_bytes());
    frame[9..][..start.len()].copy_from_slice(start);
    frame
}

/// `PublishBatch` with four million records.
const BATCH_BOMB: &[u8] = b"\x26\x06orders\0\x80\x80\x80\x02";
/// `DescribeTopicConfigs` with four million names.
const LIST_BOMB: &[u8] = b"\x20\x80\x92\xf4\x01";

#[tokio::test]
async fn odd_frames_are_served_as_by_the_broker_unless_logins_are_on() {
    let mut audit = policy();
    audit["mode"] = "Audit".into();
    let (open, guarded) = (Pod::inspecting(), Pod::guarded(&audit));
    let _running = (open.start().await, guarded.start().await);
    for body in [
        &b""[..],
        b"\x01\0\0\0\0protobuf",
        b"\0\0\0\0\0\x28unknown",
        b"\0\0\0\0\0\x0dafter a ping",
        b"\0\0\0\0\0\x04\x01t\0\0\x01x\0after a record",
        b"\0\0\0\0\0\x04\x01t\0\0\x7fcut off",
    ] {
        let mut kinds = Vec::new();
        for mut stream in [open.direct().await, open.stranger().await] {
            send(&mut stream, body).await.unwrap();
            let answer = in_time(receive(&mut stream, |_| {})).await.ok();
            kinds.push((
                answer.map(|body| body[WIRE_HEADER_SIZE]),
                stream.ping().await,
            ));
        }
        assert_eq!(kinds[0], kinds[1], "{body:?}");
        let mut stream = guarded.stranger().await;
        send(&mut stream, body).await.unwrap();
        assert_contains(stream.rest().await, "INVALID_REQUEST");
    }
    assert_contains(
        log_in(&mut open.stranger().await, "a", PASSWORD).await,
        "UNSUPPORTED",
    );
}

#[tokio::test]
async fn bombs_and_oversized_frames_are_refused_before_they_have_arrived() {
    let mut pod = Pod::inspecting();
    pod.flags.push("--max-request-bytes=9000000");
    let _running = pod.start().await;
    let mut stream = pod.stranger().await;
    for bomb in [BATCH_BOMB, LIST_BOMB] {
        let frame = padded(bomb, 9_000_000);
        stream.write_all(&frame[..2000]).await.unwrap();
        assert_contains(stream.answer().await, "INVALID_REQUEST");
        stream.write_all(&frame[2000..]).await.unwrap();
        assert!(stream.ping().await);
    }
    stream.write_u32(9_000_001).await.unwrap();
    assert_contains(stream.rest().await, "MESSAGE_TOO_LARGE");
}

#[tokio::test]
async fn a_reserved_name_is_refused_unless_its_topic_exists() {
    let pod = Pod::inspecting();
    let _running = pod.start().await;
    let mut stream = pod.stranger().await;
    for name in [
        "wal",
        "raft",
        "offsets",
        "topic_metadata.json",
        "topic_metadata.json.tmp",
    ] {
        stream
            .fails(&create_topic(name, 1), "INVALID_TOPIC_NAME")
            .await;
        stream
            .fails(&publish(name, 0, "x"), "INVALID_TOPIC_NAME")
            .await;
    }
    pod.direct().await.ok(&create_topic("offsets", 1)).await;
    stream.ok(&publish("offsets", 0, "x")).await;
    stream
        .fails(&create_topic("offsets", 1), "already exists")
        .await;
}

#[tokio::test]
async fn large_batches_pass_intact_until_the_broker_has_stopped() {
    let mut pod = Pod::inspecting().with_mutual_tls();
    pod.flags.push("--advertise=broker.test:9292");
    let (mut proxy, mut broker) = pod.start().await;
    let mut stream = pod.connect(1).await;
    proxy.signal(Signal::TERM);
    let metadata = stream
        .ok(&Request::GetClusterMetadata { topics: vec![] })
        .await;
    assert_contains(metadata, r#"host: "broker.test", port: 9292"#);
    let values: Vec<_> = (0..250)
        .map(|byte| vec![byte; usize::from(byte) * 9])
        .collect();
    stream.ok(&publish_batch("t", 0, values.clone())).await;
    let Response::Messages { messages } = stream.ok(&consume("t", 0, 0)).await else {
        panic!("no records");
    };
    assert!(messages.iter().map(|message| &message.value).eq(&values));
    stream
        .write_all(&padded(LIST_BOMB, 9999)[..99])
        .await
        .unwrap();
    broker.process.kill();
    assert_eq!(proxy.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_hundred_connections_with_the_largest_frames_take_little_memory() {
    let pod = Pod::guarded(&policy()).with_mutual_tls();
    let (proxy, _broker) = pod.start_with_orders().await;
    let connect = async |client| {
        let mut stream = pod.connect(client).await;
        log_in(&mut stream, "order-service", PASSWORD)
            .await
            .unwrap();
        stream
    };
    let mut bystander = connect(200).await;
    // The broker reads all but the end of the record, which it could never send to a consumer.
    let record = wire::frame(&publish("orders", 9, vec![0; MAX_MESSAGE_SIZE - 21]), 0).unwrap();
    assert_eq!(record.len(), 4 + MAX_MESSAGE_SIZE);
    let mut streams = Vec::new();
    for client in 1..=100 {
        streams.push(connect(client).await);
    }
    let bomb = padded(LIST_BOMB, (4 << 20) - 4);
    // Most bombs wait for memory unread, so their first part must fit into the socket.
    for ((first, second), expected) in [
        (
            record.split_at(record.len() / 2),
            ["RECORD_TOO_LARGE"].as_slice(),
        ),
        (bomb.split_at(20_000), &["too long"]),
    ] {
        for stream in &mut streams {
            in_time(stream.write_all(first)).await.unwrap();
        }
        bystander.ok(&publish("orders", 0, vec![0; 1 << 20])).await;
        bystander.ok(&Request::ListTopics).await;
        let finish = streams.iter_mut().map(async |stream| {
            stream.write_all(second).await.unwrap();
            stream.flush().await.unwrap();
            let answer = format!("{:?}", stream.answer().await);
            assert!(
                expected.iter().any(|text| answer.contains(text)),
                "{answer}"
            );
        });
        in_time(join_all(finish)).await;
        let peak = proxy.peak_mib();
        println!("100 connections, answered with {expected:?}: peak RSS {peak} MiB");
        assert!(peak < 128);
    }
}
