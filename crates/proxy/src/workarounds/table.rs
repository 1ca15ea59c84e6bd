//! A map of limited size, with a lock for each entry.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::{Mutex, OwnedMutexGuard};

const CAPACITY: usize = 4096;

type Entry<V> = (Arc<Mutex<V>>, Instant);

/// When it is full, it forgets the half that was used longest ago, except for entries in use.
pub(super) struct Table<K, V>(parking_lot::Mutex<HashMap<K, Entry<V>>>);

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self(parking_lot::Mutex::default())
    }
}

impl<K: Hash + Eq, V: Default> Table<K, V> {
    pub(super) async fn lock(&self, key: K) -> OwnedMutexGuard<V> {
        self.entry(key).lock_owned().await
    }

    pub(super) fn entry(&self, key: K) -> Arc<Mutex<V>> {
        let (mut entries, now) = (self.0.lock(), Instant::now());
        if entries.len() >= CAPACITY && !entries.contains_key(&key) {
            let mut times: Vec<_> = entries.values().map(|(_, used)| *used).collect();
            let median = *times.select_nth_unstable(CAPACITY / 2).1;
            entries.retain(|_, (value, used)| *used > median || Arc::strong_count(value) > 1);
        }
        let (value, used) = entries.entry(key).or_insert_with(|| (Arc::default(), now));
        *used = now;
        value.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_stays_small_and_keeps_what_is_locked() {
        let table = Table::<usize, ()>::default();
        let _held = table.lock(0).await;
        for key in 1..3 * CAPACITY {
            table.entry(key);
            assert!(table.0.lock().len() <= CAPACITY);
        }
        assert!(table.entry(0).try_lock().is_err());
    }
}
