//! Fault: the broker writes until its disk is full, and does not recover from the failed write. So the
//! proxy refuses records while less than a reserve is free.
//!
//! Bound: one counter.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rivven_broker_client::Refused;
use rivven_protocol::Response;
use serde::Serialize;
use tokio::task::spawn_blocking;

use crate::frames::error;

/// Half of it holds the largest request twice. The trimmer needs the other half to free the broker's log.
const MAX_RESERVE: u64 = 64 << 20;

/// The space of a file system, counted as the kubelet counts it.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Usage {
    #[serde(rename = "capacityBytes")]
    capacity: u64,
    #[serde(rename = "usedBytes")]
    used: u64,
    #[serde(rename = "availableBytes")]
    available: u64,
    #[serde(rename = "reserveBytes")]
    reserve: u64,
}

impl Usage {
    /// Returns `None` for a file system that reports no size.
    fn new(capacity: u64, used: u64, available: u64) -> Option<Self> {
        (capacity > 0).then_some(Self {
            capacity,
            used,
            available,
            reserve: MAX_RESERVE.min(capacity / 4),
        })
    }

    fn read(folder: &Path) -> Option<Self> {
        // The folder may not exist before the first transaction.
        let mut folders = folder.ancestors();
        let volume = folders.find_map(|it| rustix::fs::statvfs(it).ok())?;
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        let used = volume.f_blocks.saturating_sub(volume.f_bfree);
        Self::new(bytes(volume.f_blocks), bytes(used), bytes(volume.f_bavail))
    }

    pub(super) fn is_full(self) -> bool {
        self.available < self.reserve
    }

    /// A write may use half of the reserve. Otherwise large ones would be refused on a disk that is
    /// not reported as full. The text has no changing figure, because workers copy it into a status.
    fn refusal(self, under_way: u64, bytes: u64) -> Option<&'static str> {
        let available = self.available.saturating_sub(under_way);
        if available < self.reserve {
            Some(
                "the broker's disk is full, so the records were not stored: send them again later; writes resume when storage.size is raised or records expire",
            )
        } else if bytes > available - self.reserve / 2 {
            Some(
                "the broker's disk is too full for a request of this size, so the records were not stored: send fewer at once, or raise storage.size",
            )
        } else {
            None
        }
    }
}

pub(super) struct Reserve {
    /// A folder on the broker's volume.
    folder: Arc<Path>,
    /// The bytes that unanswered writes can take.
    under_way: AtomicU64,
}

/// Counts a write as under way until it is dropped.
pub(super) struct Admitted<'a> {
    under_way: &'a AtomicU64,
    bytes: u64,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.under_way.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Reserve {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.into(),
            under_way: AtomicU64::new(0),
        }
    }

    /// Asks on another thread, because a network file system can take long to answer.
    pub(super) async fn usage(&self) -> Option<Usage> {
        let folder = self.folder.clone();
        spawn_blocking(move || Usage::read(&folder)).await.ok()?
    }

    /// Returns the refusal, unless the disk has room for a write that takes so many bytes.
    pub(super) async fn admit(&self, bytes: u64) -> Result<Admitted<'_>, Response> {
        // Counted before the disk is measured, or a write that ends in between would be in neither figure.
        let others = self.under_way.fetch_add(bytes, Ordering::Relaxed);
        let admitted = Admitted {
            under_way: &self.under_way,
            bytes,
        };
        let usage = self.usage().await;
        let Some(why) = usage.and_then(|it| it.refusal(others, bytes)) else {
            return Ok(admitted);
        };
        Err(error(format!("{}: {why}", Refused::DISK_FULL)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_suits_the_volume_and_counts_writes_under_way() {
        // In MiB: capacity, available, under way, and the write itself.
        for (figures, is_refused) in [
            ([10_000, 64, 0, 21], false),
            ([10_000, 63, 0, 0], true),
            ([10_000, 100, 37, 1], true),
            ([32, 8, 0, 4], false),
            ([32, 8, 0, 5], true),
            ([32, 7, 0, 0], true),
            ([0, 0, 0, 21], false),
        ] {
            let [capacity, available, under_way, bytes] = figures.map(|mib: u64| mib << 20);
            let usage = Usage::new(capacity, capacity - available, available);
            let refusal = usage.and_then(|it| it.refusal(under_way, bytes));
            assert_eq!(refusal.is_some(), is_refused, "{figures:?}");
        }
    }
}
