//! Limits how much expensive work runs at once, fairly between namespaces.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore of which each namespace gets one permit at a time.
pub(crate) struct Permits {
    all: Arc<Semaphore>,
    namespaces: Mutex<HashMap<String, Arc<Semaphore>>>,
}

/// Released when it is dropped.
pub(crate) struct Permit {
    _held: [Option<OwnedSemaphorePermit>; 2],
}

impl Permits {
    pub(crate) fn new(permits: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(permits)),
            namespaces: Mutex::default(),
        }
    }

    pub(crate) async fn acquire(&self, namespace: &str) -> Permit {
        // They fail only if a semaphore is closed, and none ever is.
        let own = self.of(namespace).acquire_owned().await.ok();
        let shared = Arc::clone(&self.all).acquire_owned().await.ok();
        Permit {
            _held: [own, shared],
        }
    }

    fn of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut all = self.namespaces.lock();
        // Drop the semaphores that nobody holds or waits for.
        all.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
        let own = all.entry(namespace.to_owned());
        Arc::clone(own.or_insert_with(|| Arc::new(Semaphore::new(1))))
    }
}
