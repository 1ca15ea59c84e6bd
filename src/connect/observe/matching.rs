//! The topics that the patterns of sinks match. A connect may have 10,000 patterns and a cluster as
//! many topics, so the work is done in slices, and only when patterns or topics have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use rivven_contract::pattern::matches;
use tokio::task::yield_now;

use crate::api::RivvenConnect;
use crate::k8s::key::ObjectKey;
use crate::observer::{Limits, Observer};

pub(super) const MAX_CONFIG_MAP_BYTES: usize = 1 << 20;
/// The overhead of a topic in a worker's config file, in addition to its name.
const LIST_ITEM_BYTES: usize = 12;
const MATCHES_PER_YIELD: usize = 1000;

/// The matched topics by sink name, or an error message if there are too many.
pub(super) type Matched = Result<Arc<BTreeMap<String, Vec<String>>>, String>;

/// The requested sinks and those in force have a cache entry each.
pub(super) async fn matched(
    observer: &Observer,
    connect: &RivvenConnect,
    topics: &BTreeSet<String>,
    is_requested: bool,
) -> Matched {
    let (reader, limits) = (&observer.reader, &observer.limits);
    let mut sinks = BTreeMap::<&String, Vec<&String>>::new();
    for sink in connect.spec.enabled_sinks() {
        for pattern in sink.topics.iter().filter(|topic| topic.contains('*')) {
            sinks.entry(&sink.name).or_default().push(pattern);
        }
    }
    if sinks.is_empty() {
        return Ok(Arc::default());
    }
    let connect = ObjectKey::of(connect);
    let mut input = DefaultHasher::new();
    (&sinks, topics).hash(&mut input);
    let (key, input) = (
        connect.cache_key(format!("matched topics {is_requested}")),
        input.finish(),
    );
    let matched = match reader.cache.get::<(u64, Matched)>(&key) {
        Some((before, matched)) if before == input => matched,
        _ => match_all(limits, connect.namespace, &sinks, topics).await,
    };
    let names = matched.iter().flat_map(|sinks| sinks.values().flatten());
    let bytes = names.map(|name| name.len() + 2 * size_of::<String>()).sum();
    reader.cache.insert(key, (input, matched.clone()), bytes);
    matched
}

async fn match_all(
    limits: &Limits,
    namespace: &str,
    sinks: &BTreeMap<&String, Vec<&String>>,
    topics: &BTreeSet<String>,
) -> Matched {
    let topics: Vec<&String> = topics.iter().collect();
    let (mut matched, mut bytes) = (BTreeMap::<String, Vec<String>>::new(), 0);
    for (sink, patterns) in sinks {
        let found = matched.entry((*sink).clone()).or_default();
        for slice in topics.chunks(MATCHES_PER_YIELD.div_ceil(patterns.len())) {
            // Namespaces are served in turn, and share one thread.
            let _permit = limits.matching.acquire(namespace).await;
            for topic in slice {
                if patterns.iter().any(|pattern| matches(pattern, topic)) {
                    bytes += topic.len() + LIST_ITEM_BYTES;
                    found.push((*topic).clone());
                }
            }
            tracing::trace!(
                comparisons = slice.len() * patterns.len(),
                "matched topics against patterns"
            );
            if bytes > MAX_CONFIG_MAP_BYTES {
                return Err(format!(
                    "sinks: with sink {sink}, the patterns match more topics than the ConfigMap of the workers can list (1 MiB); use narrower patterns, or move sinks to another RivvenConnect"
                ));
            }
            yield_now().await;
        }
    }
    Ok(Arc::new(matched))
}
