//! The broker's protocol, without any code of the product.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rivven_client::{Client, ProducerState};
use rivven_protocol::{BatchRecord, MAX_MESSAGE_SIZE, Request, Response, WireFormat};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::process::address;

/// Writes one frame.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) -> io::Result<()> {
    let length = u32::try_from(body.len()).unwrap().to_be_bytes();
    stream.write_all(&[&length, body].concat()).await?;
    stream.flush().await
}

/// Reads one frame. Calls `between` after its length, and before the rest.
pub async fn receive<S: AsyncRead + Unpin>(
    stream: &mut S,
    between: impl FnOnce(&S),
) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await? as usize;
    if length > MAX_MESSAGE_SIZE {
        return Err(io::Error::other(format!("a frame of {length} bytes")));
    }
    let mut body = vec![0; length];
    between(stream);
    stream.read_exact(&mut body).await?;
    Ok(body)
}

/// Sends a request, and [receives](receive) its response.
pub async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    request: &Request,
    between: impl FnOnce(&S),
) -> io::Result<Response> {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    let sent = NEXT.fetch_add(1, Ordering::Relaxed);
    send(
        stream,
        &request.to_wire(WireFormat::Postcard, sent).unwrap(),
    )
    .await?;
    let frame = receive(stream, between).await?;
    let (response, _, answered) = Response::from_wire(&frame).map_err(io::Error::other)?;
    // The released broker refuses some requests before it has read their number.
    let is_refusal = matches!(
        response,
        Response::Error { .. } | Response::Throttled { .. }
    );
    if answered == sent || is_refusal && answered == 0 {
        return Ok(response);
    }
    Err(io::Error::other(format!(
        "request {sent} got the response to {answered}"
    )))
}

/// Starts a stand-in for a broker, which ends with the test's runtime.
pub async fn serve(answer: impl FnMut(Request) -> Response + Send + 'static) -> SocketAddr {
    let (address, answer) = (address(), Arc::new(Mutex::new(answer)));
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                while let Ok(frame) = receive(&mut stream, |_| {}).await {
                    let (request, _, correlation) = Request::from_wire(&frame).unwrap();
                    let response = answer.lock().unwrap()(request);
                    let body = response.to_wire(WireFormat::Postcard, correlation).unwrap();
                    send(&mut stream, &body).await?;
                }
                io::Result::Ok(())
            });
        }
    });
    address
}

/// Publishes a record without a key through the published client, and returns its offset.
pub async fn append(
    client: &mut Client,
    topic: &str,
    partition: u32,
    value: &str,
) -> rivven_client::Result<u64> {
    client
        .publish_to_partition(topic, partition, None::<&str>, value.to_owned())
        .await
}

/// Commits a transaction with one record of one byte in partition 0. A marker follows the record.
pub async fn append_in_transaction(
    client: &mut Client,
    producer: &mut ProducerState,
    id: &str,
    topic: &str,
) {
    client.begin_transaction(id, producer, None).await.unwrap();
    let partitions = [(topic, 0)];
    let added = client.add_partitions_to_txn(id, producer, &partitions);
    added.await.unwrap();
    let published = client.publish_transactional(id, topic, None::<&str>, "x", producer);
    published.await.unwrap();
    client.commit_transaction(id, producer).await.unwrap();
}

/// Publishes a record without a key.
pub fn publish(topic: &str, partition: u32, value: impl Into<Bytes>) -> Request {
    Request::Publish {
        topic: topic.to_owned(),
        partition: Some(partition),
        key: None,
        value: value.into(),
        leader_epoch: None,
    }
}

/// Publishes records without keys.
pub fn publish_batch(
    topic: &str,
    partition: u32,
    values: impl IntoIterator<Item: Into<Bytes>>,
) -> Request {
    let record = |value| BatchRecord { key: None, value };
    Request::PublishBatch {
        topic: topic.to_owned(),
        partition: Some(partition),
        records: values.into_iter().map(Into::into).map(record).collect(),
        leader_epoch: None,
    }
}

/// Reads up to 1000 records, without waiting for new ones.
pub fn consume(topic: &str, partition: u32, offset: u64) -> Request {
    Request::Consume {
        topic: topic.to_owned(),
        partition,
        offset,
        max_messages: 1000,
        isolation_level: None,
        max_wait_ms: None,
    }
}

/// Requests the first and the next offset of a partition.
pub fn bounds(topic: &str, partition: u32) -> Request {
    let topic = topic.to_owned();
    Request::GetOffsetBounds { topic, partition }
}

/// Creates a topic.
pub fn create_topic(name: &str, partitions: u32) -> Request {
    let (name, partitions) = (name.to_owned(), Some(partitions));
    Request::CreateTopic { name, partitions }
}
