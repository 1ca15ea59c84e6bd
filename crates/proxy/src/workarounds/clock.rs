//! The clock that proxy and broker share. The broker dates each record by it.

use std::time::Instant;

/// Unix time.
pub(super) type Millis = i64;

pub(super) fn now() -> Millis {
    chrono::Utc::now().timestamp_millis()
}

/// When a write began, also by a clock that cannot be set back.
#[derive(Clone, Copy)]
pub(super) struct Began {
    time: Millis,
    pub(super) instant: Instant,
}

impl Began {
    pub(super) fn now() -> Self {
        Self {
            time: now(),
            instant: Instant::now(),
        }
    }

    /// Whether a record of the write can be dated at this time or before.
    pub(super) fn is_by(self, time: Millis) -> bool {
        let elapsed = Millis::try_from(self.instant.elapsed().as_millis()).unwrap_or(Millis::MAX);
        // Both terms are rounded down.
        self.time.min(now().saturating_sub(elapsed) - 1) <= time
    }
}
