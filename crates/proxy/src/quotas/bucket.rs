//! The allowance of one login or namespace.

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use governor::clock::Clock;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};
use tokio::sync::Mutex;

/// A bucket counts fractions of a second instead of bytes, so it stays as it is when its rate changes.
const CELLS_PER_SECOND: NonZeroU32 = NonZeroU32::new(100_000_000).unwrap();

/// It saves up at most the allowance of one second.
pub(super) struct Bucket(Mutex<DefaultDirectRateLimiter>);

impl Default for Bucket {
    fn default() -> Self {
        Self(Mutex::new(RateLimiter::direct(Quota::per_second(
            CELLS_PER_SECOND,
        ))))
    }
}

impl Bucket {
    /// Waits until the bucket has these `bytes`, at most those of one second. Returns whether it had to wait.
    ///
    /// The lock serves its callers in the order of their arrival, which is what makes logins take turns.
    pub(super) async fn take(&self, bytes: u64, per_second: NonZeroU64) -> bool {
        let cells = u128::from(bytes) * u128::from(CELLS_PER_SECOND.get());
        let cells = u32::try_from(cells.div_ceil(per_second.get().into())).unwrap_or(u32::MAX);
        let Some(cells) = NonZeroU32::new(cells) else {
            return false;
        };
        let (limiter, mut has_waited) = match self.0.try_lock() {
            Ok(limiter) => (limiter, false),
            Err(_) => (self.0.lock().await, true),
        };
        while let Ok(Err(later)) = limiter.check_n(cells.min(CELLS_PER_SECOND)) {
            let wait: Duration = later.wait_time_from(limiter.clock().now());
            tokio::time::sleep(wait).await;
            has_waited = true;
        }
        has_waited
    }
}
