//! Back-off per object: exponential with jitter, capped, forgotten at the first success.

use std::collections::HashMap;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use parking_lot::Mutex;
use tokio::time::Instant;

const FIRST: Duration = Duration::from_millis(500);
const LIMIT: Duration = Duration::from_mins(1);

/// The objects that failed, by uid.
#[derive(Default)]
pub struct Backoffs(Mutex<HashMap<String, ExponentialBackoff>>);

impl Backoffs {
    /// How long to wait after one more failure of this object.
    pub fn next(&self, uid: &str) -> Duration {
        let mut all = self.0.lock();
        let backoff = all.entry(uid.to_owned()).or_insert_with(|| {
            ExponentialBuilder::new()
                .with_min_delay(FIRST)
                .with_max_delay(LIMIT)
                .with_jitter()
                .without_max_times()
                .build()
        });
        backoff.next().unwrap_or(LIMIT)
    }

    /// The object succeeded, or is gone.
    pub fn reset(&self, uid: &str) {
        self.0.lock().remove(uid);
    }
}

/// The objects whose reconcile panicked, by uid: when each is retried, and how long it waits for that.
///
/// A success does not reset this back-off, because several controllers reconcile a cluster and
/// only one of them may panic. It starts anew when the last panic is long ago.
#[derive(Default)]
pub struct Panics(Mutex<HashMap<String, (Instant, Duration)>>);

impl Panics {
    /// How long to wait after one more panic.
    pub fn note(&self, uid: &str) -> Duration {
        let mut all = self.0.lock();
        all.retain(|_, (retry, _)| retry.elapsed() < LIMIT);
        let wait = all.get(uid).map_or(FIRST, |(_, wait)| LIMIT.min(*wait * 2));
        all.insert(uid.to_owned(), (Instant::now() + wait, wait));
        wait
    }

    /// How long the object still has to wait.
    pub fn remaining(&self, uid: &str) -> Option<Duration> {
        let all = self.0.lock();
        let remaining = all.get(uid)?.0.saturating_duration_since(Instant::now());
        (!remaining.is_zero()).then_some(remaining)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_is_capped_and_is_forgotten() {
        let backoffs = Backoffs::default();
        let waits: Vec<Duration> = (0..12).map(|_| backoffs.next("a")).collect();
        assert!(waits[0] >= FIRST && waits[0] < 3 * FIRST, "{waits:?}");
        assert!(waits[11] >= LIMIT && waits[11] <= 2 * LIMIT, "{waits:?}");
        backoffs.reset("a");
        assert!(backoffs.next("a") < 3 * FIRST);
    }
}
