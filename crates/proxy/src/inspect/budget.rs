//! Limits the memory of the frames that must be read whole.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::frames::CHUNK;

const BYTES: u32 = 16 << 20;
/// How long a client can keep others waiting for its part of the budget.
const DEADLINE: Duration = Duration::from_secs(30);

pub(super) struct Budget(Semaphore);

impl Budget {
    pub(super) fn new() -> Self {
        Self(Semaphore::new(BYTES as usize))
    }

    /// Small frames never wait, so stalled large ones cannot hold up ordinary requests.
    pub(super) async fn reserve(&self, size: usize) -> Result<Option<SemaphorePermit<'_>>> {
        if size <= CHUNK {
            return Ok(None);
        }
        let bytes = u32::try_from(size)?.min(BYTES);
        Ok(Some(self.0.acquire_many(bytes).await?))
    }
}

/// Waits for a client that may hold a part of a budget.
pub(super) async fn in_time<T>(work: impl Future<Output = std::io::Result<T>>) -> Result<T> {
    let result = timeout(DEADLINE, work).await.ok();
    Ok(result.context("the client stalled in the middle of a frame")??)
}
