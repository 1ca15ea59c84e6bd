//! Liveness and readiness of the process.
//!
//! Live: every long-running loop has sent a heartbeat within its timeout. Ready: the CRDs exist and
//! the caches are synced. A standby is ready once it has read the Lease. Otherwise a rollout would wait
//! for the new replica to lead, which only happens once the old one is gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The registry of loops, and the flag of readiness. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Health(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    ready: AtomicBool,
    unreadable: Mutex<Vec<String>>,
    loops: Mutex<BTreeMap<String, Loop>>,
}

#[derive(Debug)]
struct Loop {
    last: Instant,
    timeout: Duration,
}

/// The heartbeat of a loop. It stays registered when dropped, so that a dead loop is detected.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    health: Health,
    name: String,
}

impl Health {
    /// Creates a registry that has no loops and is not ready.
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a loop that must beat once per `timeout`. Reusing a name resets its timer.
    pub fn register(&self, name: impl Into<String>, timeout: Duration) -> Heartbeat {
        let name = name.into();
        self.0.loops.lock().insert(
            name.clone(),
            Loop {
                last: Instant::now(),
                timeout,
            },
        );
        Heartbeat {
            health: self.clone(),
            name,
        }
    }

    /// Returns the overdue loops and the time since their last heartbeat, sorted by name.
    pub fn stuck(&self) -> Vec<(String, Duration)> {
        let now = Instant::now();
        let elapsed = |entry: &Loop| now.saturating_duration_since(entry.last);
        self.0
            .loops
            .lock()
            .iter()
            .filter(|(_, entry)| elapsed(entry) > entry.timeout)
            .map(|(name, entry)| (name.clone(), elapsed(entry)))
            .collect()
    }

    /// Sets the readiness.
    pub fn set_ready(&self, ready: bool) {
        self.0.ready.store(ready, Ordering::Release);
    }

    /// Returns the readiness.
    pub fn is_ready(&self) -> bool {
        self.0.ready.load(Ordering::Acquire)
    }

    /// Records the unreadable resources, one per line. This does not affect readiness.
    pub fn set_unreadable(&self, lines: Vec<String>) {
        *self.0.unreadable.lock() = lines;
    }

    /// Returns the lines from the last [`set_unreadable`](Self::set_unreadable).
    pub fn unreadable(&self) -> Vec<String> {
        self.0.unreadable.lock().clone()
    }
}

impl Heartbeat {
    /// Records a heartbeat.
    pub fn beat(&self) {
        if let Some(entry) = self.health.0.loops.lock().get_mut(&self.name) {
            entry.last = Instant::now();
        }
    }

    pub(super) const fn health(&self) -> &Health {
        &self.health
    }

    /// Unregisters a loop that has ended normally.
    pub fn finish(self) {
        self.health.0.loops.lock().remove(&self.name);
    }
}
