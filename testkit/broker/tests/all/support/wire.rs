//! A client that addresses a chosen broker, and a load generator that tracks acknowledged records.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rivven_protocol::{MessageData, PartitionMetadata, Request, Response};
use rivven_test_support::wait::{eventually, until};
use rivven_test_support::wire::{bounds, consume, exchange, publish};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::Links;

/// Sends one request on a new connection.
pub async fn ask(at: SocketAddr, request: Request) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    exchange(&mut stream, &request, |_| {}).await
}

impl Links {
    /// Sends a request to one broker.
    pub async fn ask(&self, name: &str, request: Request) -> Result<Response, String> {
        let at = self.client_address(name).ok_or("not running")?;
        match tokio::time::timeout(Duration::from_mins(10), ask(at, request))
            .await
            .map_err(|_| "hangs")?
        {
            Ok(Response::Error { message }) => Err(message),
            Ok(response) => Ok(response),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The message with which a broker refuses a request.
    pub async fn refusal(&self, name: &str, request: Request) -> String {
        self.ask(name, request).await.unwrap_err()
    }

    /// A partition's metadata, as one broker reports them.
    pub async fn partition(
        &self,
        name: &str,
        topic: &str,
        partition: u32,
    ) -> Option<PartitionMetadata> {
        let request = Request::GetClusterMetadata {
            topics: vec![topic.to_owned()],
        };
        let Ok(Response::ClusterMetadata { mut topics, .. }) = self.ask(name, request).await else {
            return None;
        };
        let found = topics.pop()?;
        found.partitions.into_iter().nth(partition as usize)
    }

    /// The running leader of a partition, according to any broker.
    pub async fn partition_leader(&self, topic: &str, partition: u32) -> Option<String> {
        for name in self.running() {
            let reported = self.partition(&name, topic, partition).await;
            let leader = reported.and_then(|reported| reported.leader);
            if let Some(leader) = leader.filter(|leader| self.running().contains(leader)) {
                return Some(leader);
            }
        }
        None
    }

    /// Publishes to the leader. After an error, the record may still have been written.
    pub async fn publish(&self, topic: &str, partition: u32, value: &[u8]) -> Result<u64, String> {
        let leader = self
            .partition_leader(topic, partition)
            .await
            .ok_or("no leader")?;
        let publish = self.ask(&leader, publish(topic, partition, value.to_vec()));
        match tokio::time::timeout(Duration::from_secs(10), publish)
            .await
            .map_err(|_| "no answer")??
        {
            Response::Published { offset, .. } => Ok(offset),
            other => Err(format!("{other:?}")),
        }
    }

    /// Reads all acknowledged records of a partition from its leader.
    pub async fn read_all(&self, topic: &str, partition: u32) -> Vec<MessageData> {
        let read = async || {
            let leader = self.partition_leader(topic, partition).await?;
            self.read_from(&leader, topic, partition).await
        };
        until("all records", read).await
    }

    /// Reads all acknowledged records of a partition from one broker, which must be the leader.
    pub async fn read_from(
        &self,
        name: &str,
        topic: &str,
        partition: u32,
    ) -> Option<Vec<MessageData>> {
        let bounds = bounds(topic, partition);
        let Ok(Response::OffsetBounds { latest, .. }) = self.ask(name, bounds).await else {
            return None;
        };
        let mut all: Vec<MessageData> = Vec::new();
        while (all.len() as u64) < latest {
            let request = consume(topic, partition, all.len() as u64);
            let Ok(Response::Messages { messages }) = self.ask(name, request).await else {
                return None;
            };
            if messages.is_empty() {
                return None;
            }
            all.extend(messages);
        }
        Some(all)
    }
}

/// Publishes one record after the other until it is stopped.
pub struct Load {
    task: JoinHandle<()>,
    acknowledged: Arc<Mutex<Vec<(u64, String)>>>,
}

impl Load {
    pub fn start(links: &Links, topic: &str, partition: u32) -> Self {
        Self::marked(links, topic, partition, "v")
    }

    /// Starts a load generator. Its records begin with `mark`, which distinguishes them from other loads.
    pub fn marked(links: &Links, topic: &str, partition: u32, mark: &'static str) -> Self {
        let acknowledged: Arc<Mutex<Vec<(u64, String)>>> = Arc::default();
        let (links, topic, account) = (links.clone(), topic.to_owned(), Arc::clone(&acknowledged));
        let task = tokio::spawn(async move {
            for number in 0.. {
                let value = format!("{mark}-{partition}-{number}");
                match links.publish(&topic, partition, value.as_bytes()).await {
                    Ok(offset) => account.lock().unwrap().push((offset, value)),
                    Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                }
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        });
        Self { task, acknowledged }
    }

    pub fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// Waits until over 20 more records are acknowledged.
    pub async fn progress(&self) {
        let before = self.count();
        eventually("progress", async || self.count() > before + 20).await;
    }

    /// Stops the load, and returns the acknowledged records with their offsets.
    pub fn stop(self) -> Vec<(u64, String)> {
        self.task.abort();
        self.acknowledged.lock().unwrap().clone()
    }
}

/// Waits until each load has made progress.
pub async fn progress(loads: &[Load]) {
    for load in loads {
        load.progress().await;
    }
}

/// How many acknowledged records are not at their acknowledged offset.
pub fn missing(acknowledged: &[(u64, String)], read: &[MessageData]) -> usize {
    let there = |offset: u64, value: &str| {
        let found = usize::try_from(offset)
            .ok()
            .and_then(|index| read.get(index));
        found.is_some_and(|message| message.offset == offset && message.value == value.as_bytes())
    };
    acknowledged
        .iter()
        .filter(|(offset, value)| !there(*offset, value))
        .count()
}
