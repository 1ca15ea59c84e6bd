//! What protects the broker's volume. It measures the volume outside the path of writes, and reports on it.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use rivven_contract::canary;
use rivven_contract::disk::{Contents, DiskHealth, TopicSize};
use rivven_protocol::{Request, Response};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::compaction::Guard;
use super::io_error::IoError;
use super::preallocation;
use super::reserve::{Reserve, Usage};
use super::volume::{PartitionFiles, TopicFiles, Volume};
use crate::metrics::{DiskSizes, MAX_TOPICS};
use crate::upstream::Upstream;

/// A volume that hangs must not fail the probes of the pod.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(1);
const LEAST_INTERVAL: Duration = Duration::from_millis(100);
const LONGEST_INTERVAL: Duration = Duration::from_secs(10);
const REPORTED_TOPICS: usize = 20;

pub(super) struct Disk {
    pub(super) reserve: Reserve,
    pub(super) io_error: IoError,
    pub(super) compaction: Guard,
    /// The broker's data directory.
    pub(super) data: PathBuf,
    broker: SocketAddrV4,
    pub(super) volume: watch::Sender<Arc<Volume>>,
    /// See [`Contents::expired_bytes`].
    expired: AtomicU64,
}

impl Disk {
    /// `folder` is the proxy's own in the broker's data directory.
    pub(super) fn new(
        folder: &Path,
        state_dir: &Path,
        broker: SocketAddrV4,
        compaction: Guard,
    ) -> Result<Self> {
        Ok(Self {
            reserve: Reserve::new(folder),
            io_error: IoError::load(state_dir, broker)?,
            compaction,
            data: folder.with_file_name("."),
            broker,
            volume: watch::Sender::default(),
            expired: AtomicU64::new(0),
        })
    }

    /// Never returns. Each job has its own loop, because a compaction can delay the broker's answers.
    pub(super) async fn maintain(&self) {
        let guard = self.compaction.run(self.volume.subscribe(), &self.reserve);
        let measure = async {
            loop {
                let began = Instant::now();
                if let Err(error) = self.measure().await {
                    tracing::warn!("cannot measure {}: {error:#}", self.data.display());
                    self.volume
                        .send_modify(|it| Arc::make_mut(it).is_outdated = true);
                    sleep(LONGEST_INTERVAL).await;
                }
                // A volume with many files is measured less often.
                let took = began.elapsed();
                sleep((4 * took).clamp(LEAST_INTERVAL, INTERVAL)).await;
                let pause = (100 * took).clamp(INTERVAL, LONGEST_INTERVAL);
                let _ = timeout(pause, self.reserve.outdated.notified()).await;
            }
        };
        let find_expired = async {
            loop {
                let began = Instant::now();
                if let Ok(bytes) = self.expired_bytes().await {
                    self.expired.store(bytes, Ordering::Relaxed);
                }
                sleep((20 * began.elapsed()).clamp(INTERVAL, LONGEST_INTERVAL)).await;
            }
        };
        tokio::join!(guard, measure, find_expired);
    }

    async fn measure(&self) -> Result<()> {
        let before = self.reserve.before_measuring().await;
        let data = self.data.clone();
        let measure = move || {
            let volume = Volume::measure(&data, |_| true)?;
            let bytes = volume.sum(|it| it.preallocated);
            anyhow::Ok((volume, preallocation::share(&data, bytes).then_some(bytes)))
        };
        let (volume, preallocated) = spawn_blocking(measure).await??;
        self.reserve.correct(before, preallocated).await;
        self.volume.send_replace(volume.into());
        Ok(())
    }

    async fn expired_bytes(&self) -> Result<u64> {
        if !self.reserve.usage().await.is_some_and(Usage::is_full) {
            return Ok(0);
        }
        let volume = self.volume.borrow().clone();
        let mut broker = Upstream::in_background(self.broker).await?;
        let mut bytes = 0;
        for (topic, files) in &volume.topics {
            for partition in files.partitions.iter().filter(|it| it.closable_bytes() > 0) {
                let request = Request::GetOffsetBounds {
                    topic: topic.clone(),
                    partition: partition.number,
                };
                if let Response::OffsetBounds { earliest, latest } = broker.insist(&request).await?
                    && earliest >= latest
                {
                    bytes += partition.closable_bytes();
                }
            }
        }
        Ok(bytes)
    }

    async fn usage(&self) -> Option<Usage> {
        timeout(USAGE_TIMEOUT, self.reserve.usage()).await.ok()?
    }

    /// For `/health`.
    pub(super) async fn health(&self) -> DiskHealth {
        let usage = self.usage().await;
        DiskHealth {
            full: usage.is_some_and(Usage::is_full),
            io_error: self.io_error.message(),
            usage: usage.map(Usage::report),
            contents: self.contents(usage),
            compaction: Some(self.compaction.report()),
            compaction_waits: self.compaction.waiting(),
        }
    }

    /// For `/metrics`.
    pub(super) async fn sizes(&self) -> DiskSizes {
        let usage = self.usage().await;
        let volume = self.volume.borrow();
        let largest = volume.largest(MAX_TOPICS).into_iter();
        DiskSizes {
            used: usage.map(|it| it.used),
            writable: usage.map(|it| it.writable),
            topics: largest
                .map(|(name, it)| (name.clone(), it.bytes()))
                .collect(),
        }
    }

    /// Returns `None` if the proxy sees no topic, as in a pod that mounts only the proxy's folder.
    fn contents(&self, usage: Option<Usage>) -> Option<Contents> {
        let volume = self.volume.borrow();
        if volume.topics.is_empty() {
            return None;
        }
        let largest = volume.largest(REPORTED_TOPICS).into_iter();
        let mut contents = Contents {
            topic_bytes: volume.sum(|it| it.bytes),
            ..Contents::default()
        };
        let topics = volume.topics.iter();
        let in_use = topics.filter(|(name, it)| !it.is_deleted && !canary::is_reserved(name));
        contents.partitions = in_use.map(|(_, it)| it.partitions.len() as u64).sum();
        contents.largest = largest.map(|(name, it)| self.size(name, it)).collect();
        contents.abandoned_bytes = self.compaction.abandoned_bytes(&volume);
        contents.expired_bytes = self.expired.load(Ordering::Relaxed);
        let freed = contents.abandoned_bytes + contents.expired_bytes;
        contents.restart_makes_room =
            usage.is_some_and(|it| it.is_full() && it.available + freed >= it.reserve);
        Some(contents)
    }

    fn size(&self, topic: &str, files: &TopicFiles) -> TopicSize {
        let mut size = TopicSize::default();
        topic.clone_into(&mut size.topic);
        size.bytes = files.bytes();
        size.closed_bytes = files.sum(PartitionFiles::closed_bytes);
        size.closable_bytes = files.sum(PartitionFiles::closable_bytes);
        size.compacted = self.compaction.policies.has(topic);
        size.deleted = files.is_deleted;
        size
    }
}
