//! Limits the average rate of a sink.

use std::time::{Duration, Instant};

use serde::Deserialize;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RateLimit {
    events_per_second: u64,
    burst_capacity: u64,
}

impl RateLimit {
    pub(crate) fn warning(self) -> Option<String> {
        (self.events_per_second == 0 && self.burst_capacity > 0).then(|| {
            "burst_capacity has no effect without a rate: set events_per_second, or remove it"
                .to_owned()
        })
    }
}

#[derive(Clone)]
pub(crate) struct Limiter {
    limit: RateLimit,
    next_batch: Instant,
}

impl Limiter {
    pub(crate) fn new(limit: RateLimit) -> Self {
        Self {
            limit,
            next_batch: Instant::now(),
        }
    }

    /// The most records that may be sent at once.
    pub(crate) fn burst(&self) -> u64 {
        match (self.limit.events_per_second, self.limit.burst_capacity) {
            (0, _) => u64::MAX,
            (rate, 0) => rate,
            (_, burst) => burst,
        }
    }

    /// Counts a batch against the limit, and returns how long it must wait.
    pub(crate) fn reserve(&mut self, records: usize) -> Duration {
        let now = Instant::now();
        let start = self.next_batch.max(now);
        let nanos = (records as u64 * 1_000_000_000).checked_div(self.limit.events_per_second);
        self.next_batch = start + Duration::from_nanos(nanos.unwrap_or(0));
        start - now
    }
}
