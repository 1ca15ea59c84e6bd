//! The shared topic listing of a cluster. Only new or changed topics are described individually.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rivven_fsm::cluster::canary;
use rivven_fsm::retention::Millis;
use tokio::time::Instant;

use crate::broker::error::Error;
use crate::broker::requests::descriptions::{TopicState, intern};

/// A listed topic. `None` means that it exists but its state is unknown.
type Entry = Option<Arc<TopicState>>;

/// A cached topic listing. Entries that the operator changes are invalidated and fetched again.
#[derive(Debug, Default)]
pub struct Listing {
    content: Mutex<Content>,
    /// The broker's time, and the instant at which it was received.
    clock: Option<(Millis, Instant)>,
    /// Why the listing has only names, if the broker's dashboard has failed.
    dashboard_error: Option<Error>,
}

#[derive(Debug, Default)]
struct Content {
    topics: BTreeMap<String, Entry>,
    /// The interned topic configurations.
    configs: BTreeSet<Arc<BTreeMap<String, String>>>,
}

impl Listing {
    /// A listing of these topics, without the operator's own.
    pub(in crate::broker) fn of(
        topics: impl IntoIterator<Item = (String, Option<TopicState>)>,
    ) -> Self {
        let listing = Self::default();
        {
            let mut content = listing.content.lock();
            for (name, state) in topics
                .into_iter()
                .filter(|(name, _)| !canary::is_reserved(name))
            {
                let entry = state.map(|state| content.intern(state));
                content.topics.insert(name, entry);
            }
        }
        listing
    }

    pub(in crate::broker) fn with_clock(self, clock: Option<(Millis, Instant)>) -> Self {
        Self { clock, ..self }
    }

    pub(in crate::broker) fn with_dashboard_error(self, dashboard_error: Option<Error>) -> Self {
        Self {
            dashboard_error,
            ..self
        }
    }

    pub(in crate::broker) const fn has_dashboard_error(&self) -> bool {
        self.dashboard_error.is_some()
    }

    /// Returns a close lower bound of the broker's current time, which only the dashboard reports.
    pub fn now(&self) -> Result<Millis, Error> {
        if let Some(error) = &self.dashboard_error {
            return Err(error.clone());
        }
        let now = self.clock.and_then(|(time, at)| {
            time.checked_add(Millis::try_from(at.elapsed().as_millis()).ok()?)
        });
        now.ok_or_else(|| {
            Error::protocol("the broker does not report its time: is its dashboard switched off?")
        })
    }

    /// Returns true if the topic is listed.
    pub fn contains(&self, topic: &str) -> bool {
        self.content.lock().topics.contains_key(topic)
    }

    /// The names of all topics.
    pub fn names(&self) -> BTreeSet<String> {
        self.content.lock().topics.keys().cloned().collect()
    }

    /// Returns the cached state of a topic.
    pub fn state(&self, topic: &str) -> Entry {
        self.content.lock().topics.get(topic).cloned().flatten()
    }

    /// Records the result of describing a single topic.
    pub(in crate::broker) fn update(&self, topic: &str, state: Option<TopicState>) -> Entry {
        let mut content = self.content.lock();
        let entry = state.map(|state| content.intern(state));
        match &entry {
            Some(_) => drop(content.topics.insert(topic.to_owned(), entry.clone())),
            None => drop(content.topics.remove(topic)),
        }
        entry
    }

    /// Records that a topic exists, with unknown state.
    pub(in crate::broker) fn created(&self, topic: &str) {
        self.content.lock().topics.insert(topic.to_owned(), None);
    }

    /// Invalidates the state of a topic that may have changed.
    pub(in crate::broker) fn changed(&self, topic: &str) {
        if let Some(entry) = self.content.lock().topics.get_mut(topic) {
            *entry = None;
        }
    }
}

impl Content {
    fn intern(&mut self, mut state: TopicState) -> Arc<TopicState> {
        state.config = intern(&mut self.configs, state.config);
        Arc::new(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(retention: &str) -> TopicState {
        let config = Arc::new(BTreeMap::from([(
            "retention.ms".to_owned(),
            retention.to_owned(),
        )]));
        TopicState {
            partitions: 1,
            replication: None,
            in_sync: None,
            records: None,
            config,
        }
    }

    #[test]
    fn changed_topic_stays_listed_without_state() {
        let listing = Listing::of([("a".to_owned(), Some(state("1"))), ("b".to_owned(), None)]);
        assert!(
            listing.state("a").is_some() && listing.state("b").is_none() && listing.contains("b")
        );
        listing.changed("a");
        listing.changed("c");
        assert!(listing.contains("a") && listing.state("a").is_none() && !listing.contains("c"));
        listing.created("c");
        assert_eq!(listing.names().len(), 3);
        assert!(listing.update("a", None).is_none());
        assert!(!listing.contains("a"));
    }

    #[test]
    fn topics_of_one_configuration_share_it() {
        let listing = Listing::of([
            ("a".to_owned(), Some(state("1"))),
            ("b".to_owned(), Some(state("1"))),
        ]);
        let c = listing.update("c", Some(state("1"))).unwrap();
        assert!(Arc::ptr_eq(&c.config, &listing.state("a").unwrap().config));
        assert!(Arc::ptr_eq(&c.config, &listing.state("b").unwrap().config));
    }
}
