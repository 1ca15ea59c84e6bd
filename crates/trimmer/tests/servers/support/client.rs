//! Publishes to the topic `orders`, and compares what can be read with what was acknowledged.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use rivven_protocol::{PROTOCOL_VERSION, Request, Response};
use rivven_test_support::wait::in_time;
use rivven_test_support::wire;
use serde_json::json;
use tokio::net::TcpStream;

use super::pod::Pod;

pub const TOPIC: &str = "orders";

/// The values of a partition, by offset.
pub type Records = BTreeMap<u64, Vec<u8>>;

pub struct Client(TcpStream);

impl Client {
    pub async fn new(pod: &Pod) -> Self {
        Self::at(pod.address()).await
    }

    pub async fn at(address: SocketAddr) -> Self {
        let mut client = Self(TcpStream::connect(address).await.unwrap());
        client.0.set_nodelay(true).unwrap();
        let hello = Request::Handshake {
            protocol_version: PROTOCOL_VERSION,
            client_id: "test".into(),
        };
        client.send(hello).await.unwrap();
        client
    }

    pub async fn with_topic(pod: &Pod, partitions: u32) -> Self {
        let mut client = Self::new(pod).await;
        client
            .send(wire::create_topic(TOPIC, partitions))
            .await
            .unwrap();
        client
    }

    pub async fn send(&mut self, request: Request) -> io::Result<Response> {
        #[cfg(not(target_os = "linux"))]
        let without_delay = |_: &TcpStream| {};
        #[cfg(target_os = "linux")]
        let without_delay = |stream: &TcpStream| drop(stream.set_quickack(true));
        match in_time(wire::exchange(&mut self.0, &request, without_delay)).await? {
            Response::Error { message } => Err(io::Error::other(message)),
            response => Ok(response),
        }
    }

    /// Publishes unique values in one request. Their offsets are in a row only without other producers.
    pub async fn publish(
        &mut self,
        partition: u32,
        count: usize,
        size: usize,
    ) -> io::Result<Records> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let value = |_| {
            format!(
                "{}{}",
                NEXT.fetch_add(1, Ordering::Relaxed),
                ".".repeat(size)
            )
            .into_bytes()
        };
        let values: Vec<_> = (0..count).map(value).collect();
        let request = match &values[..] {
            [value] => wire::publish(TOPIC, partition, value.clone()),
            _ => wire::publish_batch(TOPIC, partition, values.clone()),
        };
        match self.send(request).await? {
            Response::Published { offset, .. }
            | Response::PublishedBatch {
                base_offset: offset,
                ..
            } => Ok((offset..).zip(values).collect()),
            other => panic!("{other:?}"),
        }
    }

    /// Sends a request of this kind for one transaction, whose only record is `order`.
    pub async fn transact(&mut self, kind: &str) -> io::Result<Response> {
        // The published clients skip a number at each failure.
        static SEQUENCE: AtomicU64 = AtomicU64::new(0);
        let fields = json!({
            "txn_id": "job", "producer_id": 1, "producer_epoch": 0, "timeout_ms": 600_000,
            "sequence": SEQUENCE.fetch_add(1, Ordering::Relaxed), "topic": TOPIC, "key": null, "value": b"order",
        });
        self.send(serde_json::from_value(json!({ kind: fields })).unwrap())
            .await
    }

    pub async fn delete_before(&mut self, partition: u32, offset: u64) -> io::Result<Response> {
        let (topic, partition_offsets) = (TOPIC.into(), vec![(partition, offset)]);
        self.send(Request::DeleteRecords {
            topic,
            partition_offsets,
        })
        .await
    }

    /// Reads as a consumer does: up to the partition's end, an error or an empty answer.
    pub async fn read(&mut self, partition: u32) -> Records {
        let bounds = self.send(wire::bounds(TOPIC, partition)).await.unwrap();
        let Response::OffsetBounds {
            earliest: mut next,
            latest,
        } = bounds
        else {
            panic!("{bounds:?}")
        };
        let mut records = Records::new();
        while next < latest
            && let Ok(Response::Messages { messages }) =
                self.send(wire::consume(TOPIC, partition, next)).await
            && !messages.is_empty()
        {
            for message in messages {
                next = next.max(message.offset + 1);
                records.insert(message.offset, message.value.to_vec());
            }
        }
        records
    }

    /// Counts the records that a consumer does not get at their offsets.
    pub async fn missing(&mut self, partition: u32, acknowledged: &Records) -> usize {
        let found = self.read(partition).await;
        acknowledged
            .iter()
            .filter(|(offset, value)| found.get(offset) != Some(value))
            .count()
    }
}
