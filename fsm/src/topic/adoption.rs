//! Decides whether a RivvenTopic adopts a topic that it did not create.

use chrono::{DateTime, TimeDelta, Utc};

/// What an adoption depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    /// The object has the annotation `rivven.io/adopt`.
    pub is_requested: bool,
    /// The object has an ownership mark, if only that of an earlier cluster.
    pub has_had_topic: bool,
    pub is_in_cluster_namespace: bool,
    /// When the object was created.
    pub created_at: Option<DateTime<Utc>>,
    /// When the topic was created for a connect of the object's namespace.
    pub created_for_connect_at: Option<DateTime<Utc>>,
    /// The cluster's annotation `rivven.io/adoptable-topics`. Without it, all topics are adoptable.
    pub adoptable_topics: Option<String>,
}

impl Adoption {
    /// A connect's topic and an object that follows within this time count as one `kubectl apply`. Adoption brings
    /// retention, so only a topic that has no old records is adopted without a request.
    pub const WINDOW: TimeDelta = TimeDelta::minutes(5);

    /// Returns [`Observation::adopt`](super::Observation::adopt).
    pub fn is_wanted(&self) -> bool {
        self.is_requested || self.is_of_own_connect()
    }

    /// Returns [`Observation::adoptable`](super::Observation::adoptable).
    pub fn is_allowed(&self, topic: &str) -> bool {
        let has_topic = |list: &String| list.split(',').any(|it| it.trim() == topic);
        self.is_in_cluster_namespace
            || self.is_of_own_connect()
            || self.adoptable_topics.as_ref().is_none_or(has_topic)
    }

    /// Whether the topic may have records that an inherited retention would delete.
    pub fn may_bring_old_records(&self) -> bool {
        !self.is_of_own_connect()
    }

    fn is_of_own_connect(&self) -> bool {
        let times = self.created_at.zip(self.created_for_connect_at);
        !self.has_had_topic && times.is_some_and(|(object, topic)| object - topic <= Self::WINDOW)
    }
}
