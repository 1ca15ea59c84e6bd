//! What brokers may cost the operator, whatever they answer: memory, and time of a processor.
//!
//! Anybody who may create a `RivvenCluster` chooses what runs as its brokers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MIB: usize = 1024 * 1024;
/// How much memory the answers that are being read may take together, in bytes.
const ALL: usize = 48 * MIB;
/// How much of it those of one namespace may take, so that the others can go on. Metadata of 10 000
/// topics with three partitions take less than 20 MiB.
const ONE_NAMESPACE: usize = 24 * MIB;
/// How much more memory than bytes on the wire an answer may take once it is decoded. Short names
/// take several times as much.
const GROWTH: usize = 8;
/// How much memory any answer may take.
const LEAST: usize = 64 * 1024;

/// The budget of a process.
pub(super) struct Budget {
    memory: Arc<Semaphore>,
    /// Those of the namespaces whose brokers are being asked.
    namespaces: Mutex<HashMap<String, Weak<Semaphore>>>,
    logins: Arc<Semaphore>,
}

/// The part of it that is for the brokers of one namespace.
#[derive(Clone)]
pub(super) struct Allowance {
    own: Arc<Semaphore>,
    all: Arc<Semaphore>,
    logins: Arc<Semaphore>,
}

/// Memory that an answer may take while this is held.
pub(super) struct Reserved {
    /// How much, in bytes.
    pub(super) bytes: usize,
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Default for Budget {
    fn default() -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Self {
            memory: semaphore(ALL),
            namespaces: Mutex::default(),
            logins: semaphore(1),
        }
    }
}

impl Budget {
    pub(super) fn of(&self, namespace: &str) -> Allowance {
        let mut namespaces = self.namespaces.lock();
        namespaces.retain(|_, semaphore| semaphore.strong_count() > 0);
        let own = namespaces
            .get(namespace)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let own = Arc::new(Semaphore::new(ONE_NAMESPACE));
                namespaces.insert(namespace.to_owned(), Arc::downgrade(&own));
                own
            });
        Allowance {
            own,
            all: Arc::clone(&self.memory),
            logins: Arc::clone(&self.logins),
        }
    }
}

impl Allowance {
    /// Waits until there is memory for an answer of so many bytes.
    pub(super) async fn reserve(&self, length: usize) -> Reserved {
        let bytes = length
            .saturating_mul(GROWTH)
            .saturating_add(LEAST)
            .min(ONE_NAMESPACE);
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        // In this order: who waits for a namespace that has used up its own keeps nothing from the
        // others.
        let own = Arc::clone(&self.own).acquire_many_owned(permits).await.ok();
        let all = Arc::clone(&self.all).acquire_many_owned(permits).await.ok();
        Reserved {
            bytes,
            _permits: [own, all],
        }
    }

    /// Waits until no other key is derived from a password.
    pub(super) async fn derive_key(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.logins).acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_namespace_that_has_used_up_its_memory_stands_in_nobodys_way() {
        let budget = Budget::default();
        let waits = async |namespace: &str| {
            timeout(Duration::from_secs(1), budget.of(namespace).reserve(1))
                .await
                .is_err()
        };
        let large = budget.of("careless").reserve(10 * MIB).await;
        assert!(waits("careless").await && !waits("quiet").await);
        drop(large);
        assert!(!waits("careless").await);
    }
}
