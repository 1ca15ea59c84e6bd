//! Limits the memory of large frames, in the proxy, the forwarder and the broker.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::frames::CHUNK;

/// How long a client can keep others waiting for its part of the budget.
const DEADLINE: Duration = Duration::from_secs(30);

/// `None` for a small frame.
pub(crate) type Reserved = Option<OwnedSemaphorePermit>;

#[derive(Clone)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    bytes: u32,
    /// Frames up to this size never wait, so stalled large ones cannot hold up ordinary requests.
    small: usize,
}

impl Budget {
    /// For frames that the proxy reads whole.
    pub(crate) fn in_proxy() -> Self {
        Self::new(16 << 20, CHUNK)
    }

    /// For the frames of one client address. The broker allocates a request as soon as it knows the
    /// length, and keeps an answer until it is read.
    pub(crate) fn in_broker() -> Self {
        Self::new(32 << 20, 256 << 10)
    }

    /// For the decoded requests of one client that wait for something.
    pub(crate) fn of_client() -> Self {
        Self::new(8 << 20, 4 << 10)
    }

    /// For the unanswered requests of all connections of a forwarder.
    pub(crate) fn in_forwarder() -> Self {
        Self::new(24 << 20, CHUNK)
    }

    /// For those of one connection.
    pub(crate) fn of_connection() -> Self {
        Self::new(256 << 10, 0)
    }

    fn new(bytes: u32, small: usize) -> Self {
        let free = Arc::new(Semaphore::new(bytes as usize));
        Self { free, bytes, small }
    }

    fn cost(&self, size: usize) -> Option<u32> {
        (size > self.small).then(|| self.bytes.min(size.try_into().unwrap_or(u32::MAX)))
    }

    pub(crate) async fn reserve(&self, size: usize) -> Result<Reserved> {
        Ok(match self.cost(size) {
            Some(bytes) => Some(self.free.clone().acquire_many_owned(bytes).await?),
            None => None,
        })
    }

    pub(crate) fn try_reserve(&self, size: usize) -> Option<Reserved> {
        let acquire = |bytes| self.free.clone().try_acquire_many_owned(bytes);
        self.cost(size).map(acquire).transpose().ok()
    }
}

/// Waits for a client that may hold a part of a budget.
pub(crate) async fn in_time<T>(work: impl Future<Output = std::io::Result<T>>) -> Result<T> {
    let result = timeout(DEADLINE, work).await.ok();
    Ok(result.context("the client stalled in the middle of a frame")??)
}
