//! Caches objects that are read by name, within a memory budget. Secrets, users' `ConfigMaps` and
//! third-party kinds are not watched, and reading them at each reconcile would load the API server.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

/// Entries expire at this age, so that changes and deletions are observed.
pub(crate) const MAX_AGE: Duration = Duration::from_mins(5);
/// The memory for all entries, and for those of one namespace, in bytes.
const TOTAL: usize = 16 << 20;
const PER_NAMESPACE: usize = TOTAL / 4;
/// The memory of a map or list entry besides its text, in bytes.
pub(crate) const OVERHEAD: usize = 128;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    namespace: String,
    /// The uid of the only object that uses the entry.
    owner: Option<String>,
    what: String,
}

impl Key {
    /// Returns the key of an entry that the objects of a namespace share.
    pub(crate) fn shared(namespace: &str, what: impl Into<String>) -> Self {
        Self {
            namespace: namespace.to_owned(),
            owner: None,
            what: what.into(),
        }
    }

    pub(crate) fn owned(namespace: &str, uid: &str, what: impl Into<String>) -> Self {
        Self {
            owner: Some(uid.to_owned()),
            ..Self::shared(namespace, what)
        }
    }
}

struct Entry {
    at: Instant,
    bytes: usize,
    value: Box<dyn Any + Send>,
}

/// Clones share their entries.
#[derive(Clone, Default)]
pub(crate) struct ReadCache(Arc<Mutex<HashMap<Key, Entry>>>);

impl ReadCache {
    pub(crate) fn get<T: Any + Clone>(&self, key: &Key) -> Option<T> {
        self.newer_than(key, MAX_AGE)
    }

    pub(crate) fn newer_than<T: Any + Clone>(&self, key: &Key, age: Duration) -> Option<T> {
        let entries = self.0.lock();
        let entry = entries.get(key).filter(|entry| entry.at.elapsed() < age)?;
        entry.value.downcast_ref().cloned()
    }

    /// Keeps a value that takes `bytes` of memory, if it fits.
    pub(crate) fn insert<T: Any + Send>(&self, key: Key, value: T, bytes: usize) {
        let namespace = key.namespace.clone();
        let entry = Entry {
            at: Instant::now(),
            bytes: bytes + key.what.len() + 3 * OVERHEAD,
            value: Box::new(value),
        };
        let mut entries = self.0.lock();
        entries.retain(|_, entry| entry.at.elapsed() < MAX_AGE);
        entries.insert(key, entry);
        evict(&mut entries, PER_NAMESPACE, |key| {
            key.namespace == namespace
        });
        evict(&mut entries, TOTAL, |_| true);
    }

    pub(crate) fn remove(&self, key: &Key) {
        self.0.lock().remove(key);
    }

    pub(crate) fn remove_owned(&self, uid: &str) {
        self.0
            .lock()
            .retain(|key, _| key.owner.as_deref() != Some(uid));
    }

    pub(crate) fn remove_shared(&self, namespace: &str) {
        self.0
            .lock()
            .retain(|key, _| key.owner.is_some() || key.namespace != namespace);
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.lock().len()
    }
}

/// Evicts the largest entry if those that `count` exceed the budget, so that large Secrets never
/// displace the tokens of clusters. One is enough: it is at least as large as the new one.
fn evict(entries: &mut HashMap<Key, Entry>, budget: usize, count: impl Fn(&Key) -> bool) {
    let counted = || entries.iter().filter(|(key, _)| count(key));
    if counted().map(|(_, entry)| entry.bytes).sum::<usize>() <= budget {
        return;
    }
    let largest = counted().max_by_key(|(_, entry)| (entry.bytes, entry.at));
    if let Some(key) = largest.map(|(key, _)| key.clone()) {
        entries.remove(&key);
    }
}

/// Estimates the memory that an object takes, keys included.
pub(crate) fn memory_of(value: &Value) -> usize {
    OVERHEAD
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(memory_of).sum(),
            Value::Object(fields) => fields
                .iter()
                .map(|(key, field)| key.len() + memory_of(field))
                .sum(),
            _ => 0,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_entries_stay_within_both_budgets_and_displace_no_small_one() {
        let cache = ReadCache::default();
        let used = || {
            cache
                .0
                .lock()
                .values()
                .map(|entry| entry.bytes)
                .sum::<usize>()
        };
        for team in 0..10 {
            let namespace = format!("team-{team}");
            for secret in 0..10 {
                cache.insert(Key::shared(&namespace, secret.to_string()), (), 1_048_000);
                assert!(used() <= TOTAL.min((team + 1) * PER_NAMESPACE));
            }
            cache.insert(Key::shared(&namespace, "token"), team, 4000);
        }
        assert!(used() > TOTAL / 2);
        for team in 0..10_usize {
            assert_eq!(
                cache.get(&Key::shared(&format!("team-{team}"), "token")),
                Some(team)
            );
        }
    }
}
