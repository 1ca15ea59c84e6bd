//! A broker's whole pod, and what its users do with it at the same time.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use futures::future::try_join_all;
use http_body_util::{BodyExt, Empty};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rivven_client::{Client, Producer, ProducerConfig, ProducerState, Result};
use rivven_test_support::process::{Process, Signal, address};
use rivven_test_support::proxy::Proxy;
use rivven_test_support::servers::Released;
use serde_json::json;
use tempfile::{NamedTempFile, TempDir};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cli::PROGRAM;

pub const TOPIC: &str = "orders";
/// The value of every record whose transaction is not committed.
pub const UNCOMMITTED: &str = "uncommitted";
const BATCH: usize = 100;
/// The page of the published consumers.
const PAGE: u32 = 100;
/// How often the consumer of old records asks for a page. The bare broker answers it no more often, because
/// of its delayed ACK. A faster one would put more load on the broker behind the proxy.
const PACE: Duration = Duration::from_millis(50);

pub fn beside(name: &str) -> Command {
    Command::new(Path::new(PROGRAM).with_file_name(name))
}

pub struct Pod {
    /// Where clients connect.
    pub address: SocketAddr,
    pub proxy: Option<Proxy>,
    pub trimmer: Process,
    pub broker: Released,
}

impl Pod {
    pub async fn start(volume: TempDir, has_proxy: bool) -> Self {
        Self::around(Released::start(volume).await, has_proxy).await
    }

    pub async fn around(broker: Released, has_proxy: bool) -> Self {
        let mut trimmer = beside("rivven-wal-trimmer");
        trimmer.arg("--dir").arg(broker.data.path().join("wal"));
        let proxy = if has_proxy {
            Some(Proxy::start(PROGRAM, &broker, &[]).await)
        } else {
            None
        };
        Self {
            address: proxy.as_ref().map_or(broker.address, |it| it.address),
            proxy,
            trimmer: Process::start(trimmer, Signal::KILL),
            broker,
        }
    }

    pub async fn client(&self) -> Client {
        Client::connect(&self.address.to_string()).await.unwrap()
    }
}

pub struct Acknowledged {
    pub partition: u32,
    pub value: Bytes,
    pub at: DateTime<Utc>,
}

/// The records that each kind of client has written or read.
#[derive(Default)]
pub struct Counts {
    pub single: AtomicU64,
    pub batched: AtomicU64,
    pub at_head: AtomicU64,
    pub from_start: AtomicU64,
    pub sink: AtomicU64,
    pub acknowledged: Mutex<Vec<Acknowledged>>,
    /// The consumer of old records ignores [`PACE`].
    pub is_unpaced: AtomicBool,
}

impl Counts {
    fn acknowledge(&self, count: &AtomicU64, partition: u32, value: Bytes) {
        count.fetch_add(1, Ordering::Relaxed);
        self.acknowledged.lock().unwrap().push(Acknowledged {
            partition,
            value,
            at: Utc::now(),
        });
    }
}

/// The clients. Each stops at its first error, and all when this is dropped.
#[derive(Default)]
pub struct Load {
    pub counts: Arc<Counts>,
    clients: JoinSet<Result<()>>,
    worker: Option<(Process, NamedTempFile)>,
}

impl Load {
    /// An `http` sink with default settings, which begins at the first record.
    pub async fn add_sink(&mut self, pod: &Pod) {
        let (listener, counts) = (
            TcpListener::bind(address()).await.unwrap(),
            self.counts.clone(),
        );
        let url = format!("http://{}/", listener.local_addr().unwrap());
        self.clients.spawn(receive(listener, counts));
        let sink = json!({"connector": "http", "topics": [TOPIC], "consumer_group": "sink", "start_offset": "earliest", "config": {"url": url}});
        let config =
            json!({"broker": {"bootstrap_servers": [pod.address]}, "sinks": {"out": sink}});
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, config.to_string()).unwrap();
        let mut worker = beside("rivven-worker");
        worker
            .env_clear()
            .arg("--config")
            .arg(file.path())
            .arg("run");
        self.worker = Some((Process::start(worker, Signal::KILL), file));
    }

    /// Two kinds of producers, two kinds of consumers, and a job that aborts, all on one partition.
    pub async fn add_applications(&mut self, pod: &Pod, partition: u32) {
        let mut client = pod.client().await;
        let (start, end) = client.get_offset_bounds(TOPIC, partition).await.unwrap();
        let counts = || self.counts.clone();
        let config = ProducerConfig::builder().bootstrap_servers(vec![pod.address.to_string()]);
        let config = config
            .batch_size(1 << 20)
            .linger_ms(1)
            .enable_idempotence(false);
        let producer = Producer::new(config.build().unwrap()).await.unwrap();
        self.clients
            .spawn(send_batches(producer, partition, counts()));
        self.clients.spawn(send_singly(client, partition, counts()));
        self.clients
            .spawn(read_head(pod.client().await, partition, end, counts()));
        self.clients.spawn(read_again(
            pod.client().await,
            partition,
            start..end,
            counts(),
        ));
    }

    pub async fn add_aborts(&mut self, pod: &Pod) {
        self.clients.spawn(abort_transactions(pod.client().await));
    }

    pub fn assert_running(&mut self) {
        let ended = self.clients.try_join_next();
        assert!(ended.is_none(), "a client has stopped: {ended:?}");
    }
}

/// A value of 256 bytes that no other record has.
fn value() -> Bytes {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{:256}", NEXT.fetch_add(1, Ordering::Relaxed)).into()
}

async fn send_singly(mut client: Client, partition: u32, counts: Arc<Counts>) -> Result<()> {
    loop {
        let value = value();
        let sent = client.publish_to_partition(TOPIC, partition, None::<Bytes>, value.clone());
        sent.await?;
        counts.acknowledge(&counts.single, partition, value);
    }
}

async fn send_batches(producer: Producer, partition: u32, counts: Arc<Counts>) -> Result<()> {
    let send = async |value: Bytes| {
        let sent = producer.send_to_partition(TOPIC, partition, None::<Bytes>, value.clone());
        sent.await?;
        counts.acknowledge(&counts.batched, partition, value);
        Result::Ok(())
    };
    loop {
        try_join_all(std::iter::repeat_with(value).take(BATCH).map(&send)).await?;
    }
}

async fn read_head(
    mut client: Client,
    partition: u32,
    mut next: u64,
    counts: Arc<Counts>,
) -> Result<()> {
    loop {
        let page = client
            .consume_long_poll(TOPIC, partition, next, PAGE, Some(1), 1000)
            .await?;
        next = page.last().map_or(next, |last| last.offset + 1);
        counts
            .at_head
            .fetch_add(page.len() as u64, Ordering::Relaxed);
    }
}

/// Reads the old records again and again.
async fn read_again(
    mut client: Client,
    partition: u32,
    old: std::ops::Range<u64>,
    counts: Arc<Counts>,
) -> Result<()> {
    let mut next = old.start;
    loop {
        let asked = Instant::now();
        let page = client
            .consume_long_poll(TOPIC, partition, next, PAGE, Some(1), 1000)
            .await?;
        let after = page.last().map(|last| last.offset + 1);
        next = after.filter(|next| *next < old.end).unwrap_or(old.start);
        counts
            .from_start
            .fetch_add(page.len() as u64, Ordering::Relaxed);
        if !counts.is_unpaced.load(Ordering::Relaxed) {
            sleep_until(asked + PACE).await;
        }
    }
}

/// Begins the transaction `job`, and writes `count` records in it to partition 0.
pub async fn begin(client: &mut Client, producer: &mut ProducerState, count: usize) -> Result<()> {
    client
        .begin_transaction("job", producer, Some(900_000))
        .await?;
    client
        .add_partitions_to_txn("job", producer, &[(TOPIC, 0)])
        .await?;
    for _ in 0..count {
        client
            .publish_transactional("job", TOPIC, None::<Bytes>, UNCOMMITTED, producer)
            .await?;
    }
    Ok(())
}

async fn abort_transactions(mut client: Client) -> Result<()> {
    let mut producer = client.init_producer_id(None).await?;
    loop {
        begin(&mut client, &mut producer, 3).await?;
        client.abort_transaction("job", &producer).await?;
        sleep(Duration::from_millis(500)).await;
    }
}

async fn receive(listener: TcpListener, counts: Arc<Counts>) -> Result<()> {
    let accept = async |request: hyper::Request<hyper::body::Incoming>| {
        request.into_body().collect().await?;
        counts.sink.fetch_add(1, Ordering::Relaxed);
        hyper::Result::Ok(hyper::Response::new(Empty::<Bytes>::new()))
    };
    loop {
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        let server = hyper::server::conn::http1::Builder::new();
        let _ = server.serve_connection(stream, service_fn(&accept)).await;
    }
}
