//! Consumer group lag.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::broker::error::Error;
use crate::broker::remembered::{Cached, RESPONSE_TTL, backoff};

/// Bounds the stored groups and their topics, because any client can create a group.
const MAX_STORED: usize = 1000;

/// The lag of a group in one topic.
#[derive(Clone, Debug, Default)]
pub struct TopicLag {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) records: u64,
    /// The sum of the committed offsets, which changes while the group advances.
    pub(crate) committed: u64,
}

/// One measurement of the largest lags.
#[derive(Debug, Default)]
pub struct Lags {
    pub(crate) groups: Vec<(String, u64)>,
    pub(crate) topics: Vec<TopicLag>,
}

impl Lags {
    /// Adds a group with all its topics.
    pub fn add(&mut self, group: &str, topics: Vec<TopicLag>) {
        let total = topics
            .iter()
            .map(|it| it.records)
            .fold(0, u64::saturating_add);
        self.groups.push((group.to_owned(), total));
        self.topics.extend(topics);
        if self.topics.len() > 2 * MAX_STORED {
            self.keep_largest();
        }
    }

    /// The sorts are stable, so that an idle cluster keeps the same series.
    pub(in crate::broker) fn keep_largest(&mut self) {
        self.groups.sort_by_key(|(_, records)| Reverse(*records));
        self.groups.truncate(MAX_STORED);
        self.groups.shrink_to_fit();
        self.topics.sort_by_key(|it| Reverse(it.records));
        self.topics.truncate(MAX_STORED);
        self.topics.shrink_to_fit();
    }

    /// Returns a group's lag on these topics, unless one of them is missing.
    pub(in crate::broker) fn of(&self, group: &str, topics: &[String]) -> Option<u64> {
        let own = self.topics.iter().filter(|it| it.group == group);
        let own: HashMap<_, _> = own.map(|it| (&it.topic, it.records)).collect();
        topics
            .iter()
            .try_fold(0, |sum, topic| Some(own.get(topic)?.saturating_add(sum)))
    }
}

/// A group and its topics, because members of one group may consume different topics.
type Reader = (String, Vec<String>);

/// The consumer groups of one broker.
#[derive(Default)]
pub(in crate::broker) struct Groups {
    cache: tokio::sync::Mutex<HashMap<Reader, Cached<Option<u64>>>>,
    lags: Mutex<Arc<Lags>>,
}

impl Groups {
    /// Returns a group's lag on these topics. Calls `fetch` if the cached value is stale.
    pub(in crate::broker) async fn lag<F>(
        &self,
        container_id: &str,
        group: &str,
        topics: &[String],
        fetch: impl FnOnce() -> F,
    ) -> Option<u64>
    where
        F: Future<Output = Result<u64, Error>>,
    {
        let mut cache = self.cache.lock().await;
        cache.retain(|_, answer| answer.container_id == container_id && answer.is_valid());
        let reader = (group.to_owned(), topics.to_vec());
        if let Some(cached) = cache.get(&reader) {
            return cached.answer;
        }
        let (lag, ttl) = fetch()
            .await
            .map_or_else(|_| (None, backoff(0)), |lag| (Some(lag), RESPONSE_TTL));
        cache.insert(reader, Cached::answer(container_id, lag, ttl));
        lag
    }

    pub(in crate::broker) fn set_lags(&self, lags: Arc<Lags>) {
        *self.lags.lock() = lags;
    }

    pub(in crate::broker) fn lags(&self) -> Arc<Lags> {
        Arc::clone(&self.lags.lock())
    }
}
