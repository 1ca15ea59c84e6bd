//! Fault: the broker writes until its disk is full, and does not recover from the failed write. So the
//! proxy refuses records while less than a reserve is free.
//!
//! Bound: a few counters.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rivven_broker_client::Refused;
use rivven_contract::disk::DiskUsage;
use rivven_protocol::Response;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use crate::frames::error;

/// Half of it holds the largest request twice. The trimmer needs the other half to free the broker's log.
const MAX_RESERVE: u64 = 64 << 20;
/// The volume is measured early whenever writes may have taken so many bytes.
const MEASURE_AFTER: u64 = 8 << 20;
/// How long a write waits for a new measurement, or for the end of a compaction, before it is refused.
const MAX_WAIT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(50);
const COMPACTING: &str = "the broker needs the free space of its disk for a compaction, so the records were not stored: send them again later, or raise storage.size";

/// The space of a file system. What XFS has only preallocated counts as available.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    capacity: u64,
    pub(super) used: u64,
    pub(super) available: u64,
    pub(super) reserve: u64,
    pub(super) writable: u64,
    preallocated: u64,
}

impl Usage {
    pub(super) const fn report(self) -> DiskUsage {
        DiskUsage {
            capacity_bytes: Some(self.capacity),
            used_bytes: self.used,
            available_bytes: self.available,
            reserve_bytes: Some(self.reserve),
            writable_bytes: Some(self.writable),
            preallocated_bytes: Some(self.preallocated),
        }
    }

    /// Returns `None` for a file system that reports no size.
    fn new(capacity: u64, used: u64, available: u64) -> Option<Self> {
        let reserve = MAX_RESERVE.min(capacity / 4);
        (capacity > 0).then_some(Self {
            capacity,
            used,
            available,
            reserve,
            writable: available.saturating_sub(reserve),
            preallocated: 0,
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

    /// Counts as much space as preallocated as it takes for `available` to be free.
    fn raised_to(self, available: u64) -> Self {
        let added = available.saturating_sub(self.available);
        let available = self.available + added;
        Self {
            used: self.used.saturating_sub(added),
            available,
            writable: available.saturating_sub(self.reserve),
            preallocated: self.preallocated + added,
            ..self
        }
    }

    pub(super) fn is_full(self) -> bool {
        self.available < self.reserve
    }

    /// From 80 % on, the operator reports the volume as filling.
    pub(super) fn is_filling(self) -> bool {
        self.available <= self.used / 4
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

/// The figures at the last measurement of the volume's files.
#[derive(Clone, Copy, Default)]
pub(super) struct Measured {
    /// Including the preallocated bytes.
    available: u64,
    preallocated: u64,
    written: u64,
}

impl Measured {
    /// Returns the least that is available now. Since the measurement, writes may have filled the
    /// preallocated space, and XFS may have taken it back, so that `reported` already includes it.
    fn least_available(self, reported: u64, written: u64) -> u64 {
        let left = self.available.saturating_sub(written - self.written);
        left.min(reported.saturating_add(self.preallocated))
    }
}

pub(crate) struct Reserve {
    /// Asks for a new measurement of the volume's files.
    pub(super) outdated: Notify,
    /// A folder on the broker's volume.
    folder: Arc<Path>,
    /// The bytes that unanswered writes can take.
    under_way: AtomicU64,
    /// The same for all answered writes.
    written: AtomicU64,
    /// The bytes that a compaction can still take.
    held: AtomicU64,
    /// All zeros where preallocated space does not count.
    measured: Mutex<Measured>,
}

/// Counts a write as under way until it is dropped.
pub(super) struct Admitted<'a> {
    reserve: &'a Reserve,
    bytes: u64,
    is_forwarded: bool,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let (reserve, bytes) = (self.reserve, self.bytes);
        reserve.under_way.fetch_sub(bytes, Ordering::Relaxed);
        if self.is_forwarded {
            let before = reserve.written.fetch_add(bytes, Ordering::Relaxed);
            if before % MEASURE_AFTER + bytes >= MEASURE_AFTER {
                reserve.outdated.notify_one();
            }
        }
    }
}

impl Reserve {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            outdated: Notify::new(),
            folder: folder.into(),
            under_way: AtomicU64::new(0),
            written: AtomicU64::new(0),
            held: AtomicU64::new(0),
            measured: Mutex::default(),
        }
    }

    /// Asks on another thread, because a network file system can take long to answer.
    async fn reported(&self) -> Option<Usage> {
        let folder = self.folder.clone();
        spawn_blocking(move || Usage::read(&folder)).await.ok()?
    }

    /// Returns the usage for reports. Unlike the figure that admits a write, it does not jump when XFS
    /// preallocates between two measurements.
    pub(super) async fn usage(&self) -> Option<Usage> {
        let reported = self.reported().await?;
        Some(reported.raised_to(self.measured.lock().available))
    }

    /// Returns the argument for [`Self::correct`].
    pub(super) async fn before_measuring(&self) -> Measured {
        Measured {
            written: self.written.load(Ordering::Relaxed),
            available: self.reported().await.map_or(0, |it| it.available),
            preallocated: 0,
        }
    }

    /// Takes the preallocated bytes that were measured after `before`, if they count as available.
    pub(super) async fn correct(&self, before: Measured, preallocated: Option<u64>) {
        // With the lower figure, space that XFS took or gave back meanwhile is not counted twice.
        let after = self.reported().await.map_or(0, |it| it.available);
        let measured = preallocated.map(|preallocated| Measured {
            available: before.available.min(after) + preallocated,
            preallocated,
            written: before.written,
        });
        *self.measured.lock() = measured.unwrap_or_default();
    }

    /// Keeps writes from taking the last so many bytes, which a compaction needs.
    pub(super) fn hold(&self, bytes: u64) {
        self.held.store(bytes, Ordering::Relaxed);
    }

    /// Returns the refusal, unless the disk has room for a write that takes so many bytes.
    pub(super) async fn admit(&self, bytes: u64) -> Result<Admitted<'_>, Response> {
        let deadline = Instant::now() + MAX_WAIT;
        loop {
            match self.try_admit(bytes).await {
                Ok(admitted) => return Ok(admitted),
                Err(Shortage::Uncertain(_)) if Instant::now() < deadline => {
                    self.outdated.notify_one();
                    tokio::time::sleep(RETRY).await;
                }
                Err(Shortage::Certain(why) | Shortage::Uncertain(why)) => {
                    return Err(error(format!("{}: {why}", Refused::DISK_FULL)));
                }
            }
        }
    }

    async fn try_admit(&self, bytes: u64) -> Result<Admitted<'_>, Shortage> {
        // Counted before the disk is measured, or a write that ends in between would be in neither figure.
        let others = self.under_way.fetch_add(bytes, Ordering::Relaxed);
        let mut admitted = Admitted {
            reserve: self,
            bytes,
            is_forwarded: false,
        };
        if let Some(reported) = self.reported().await {
            let measured = *self.measured.lock();
            if let Some(why) = reported
                .raised_to(measured.available)
                .refusal(others, bytes)
            {
                return Err(Shortage::Certain(why));
            }
            let written = self.written.load(Ordering::Relaxed);
            let least = reported.raised_to(measured.least_available(reported.available, written));
            if let Some(why) = least.refusal(others, bytes) {
                return Err(Shortage::Uncertain(why));
            }
            if least.available < others + bytes + self.held.load(Ordering::Relaxed) {
                return Err(Shortage::Uncertain(COMPACTING));
            }
        }
        admitted.is_forwarded = true;
        Ok(admitted)
    }
}

/// Why a write has no room.
enum Shortage {
    Certain(&'static str),
    /// A new measurement can find room, or lead to the end of compactions.
    Uncertain(&'static str),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preallocated_space_is_never_counted_twice() {
        let measured = Measured {
            available: 100,
            preallocated: 70,
            written: 5,
        };
        assert_eq!(measured.least_available(30, 5), 100);
        assert_eq!(
            measured.least_available(30, 45),
            60,
            "writes have filled it"
        );
        assert_eq!(measured.least_available(100, 5), 100, "XFS took it back");
        assert_eq!(measured.least_available(0, 5), 70, "others have written");
    }

    #[tokio::test]
    async fn a_write_waits_for_the_space_of_a_compaction() {
        let reserve = Reserve::new(&std::env::temp_dir());
        reserve.hold(1 << 60);
        let mut write = std::pin::pin!(reserve.admit(1));
        tokio::select! {
            _ = &mut write => panic!("the write did not wait"),
            () = reserve.outdated.notified() => reserve.hold(0),
        }
        assert!(write.await.is_ok());
    }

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
