//! Whether the process is alive and ready.
//!
//! Alive: every long-running loop has given a sign of life within the silence it promised not to
//! exceed. Ready: the custom resources exist and the caches are filled; a standby is ready too, or
//! a rollout of two replicas would wait for a leadership that only comes when the old replica goes.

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
    blind: Mutex<Vec<String>>,
    loops: Mutex<BTreeMap<String, Loop>>,
}

#[derive(Debug)]
struct Loop {
    last: Instant,
    max_silence: Duration,
}

/// One loop's side of the promise. Dropping it does not end the promise: a loop that died in a
/// panic must be noticed.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    health: Health,
    name: String,
}

impl Health {
    /// Nothing registered, not ready.
    pub fn new() -> Self {
        Self::default()
    }

    /// A loop promises to beat at least every `max_silence`, from now on. The same name again
    /// starts its promise anew.
    pub fn register(&self, name: impl Into<String>, max_silence: Duration) -> Heartbeat {
        let name = name.into();
        self.0.loops.lock().insert(
            name.clone(),
            Loop {
                last: Instant::now(),
                max_silence,
            },
        );
        Heartbeat {
            health: self.clone(),
            name,
        }
    }

    /// The loops that have been silent for too long, each with how long, sorted by name.
    pub fn stuck(&self) -> Vec<(String, Duration)> {
        let now = Instant::now();
        let silence = |entry: &Loop| now.saturating_duration_since(entry.last);
        self.0
            .loops
            .lock()
            .iter()
            .filter(|(_, entry)| silence(entry) > entry.max_silence)
            .map(|(name, entry)| (name.clone(), silence(entry)))
            .collect()
    }

    /// Says whether the custom resources were found and the caches are filled.
    pub fn set_ready(&self, ready: bool) {
        self.0.ready.store(ready, Ordering::Release);
    }

    /// Whether [`set_ready`](Self::set_ready) said so.
    pub fn is_ready(&self) -> bool {
        self.0.ready.load(Ordering::Acquire)
    }

    /// Says what cannot be read, a line each. While there is anything that can, the operator is
    /// ready all the same.
    pub fn set_unreadable(&self, lines: Vec<String>) {
        *self.0.blind.lock() = lines;
    }

    /// What [`set_unreadable`](Self::set_unreadable) said last.
    pub fn unreadable(&self) -> Vec<String> {
        self.0.blind.lock().clone()
    }
}

impl Heartbeat {
    /// A sign of life.
    pub fn beat(&self) {
        if let Some(entry) = self.health.0.loops.lock().get_mut(&self.name) {
            entry.last = Instant::now();
        }
    }

    /// The loop has come to its proper end and is silent from now on.
    pub fn finish(self) {
        self.health.0.loops.lock().remove(&self.name);
    }
}
