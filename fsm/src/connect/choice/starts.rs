//! Decides from when records are new to a sink with `startOffset: latest`: from the time at which a pattern
//! that matches their topic was accepted for its consumer group.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use rivven_contract::pattern::matches;
use serde::{Deserialize, Serialize};

use super::inputs::Inputs;
use super::selection::{Selection, Settings};
use crate::connect::placement::Runs;
use crate::connect::subscription::{Committed, Subscription};
use crate::facts::Cluster;

/// `None` stands for the creation of the connect, and so is earlier than any other time.
type Since = Option<DateTime<Utc>>;

/// When each pattern was accepted, by consumer group. The connect's ConfigMap stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PatternTimes(BTreeMap<String, BTreeMap<String, Since>>);

impl PatternTimes {
    /// Lets the patterns of this sink count from the creation of the connect, unless they have a time.
    pub fn add_since_creation(&mut self, sink: Subscription<'_>) {
        self.add(sink, None);
    }

    fn add(&mut self, sink: Subscription<'_>, since: Since) {
        for pattern in sink.topics.iter().filter(|it| it.contains('*')) {
            let of_group = self.0.entry(sink.group.to_owned()).or_default();
            of_group.entry(pattern.clone()).or_insert(since);
        }
    }

    fn times(&self, group: &str, counts: impl Fn(&String) -> bool) -> BTreeSet<Since> {
        let patterns = self.0.get(group).into_iter().flatten();
        patterns
            .filter_map(|(pattern, since)| counts(pattern).then_some(*since))
            .collect()
    }
}

/// Where the selected sinks start.
#[derive(Clone, Debug, Default)]
pub struct Starts {
    /// The times to store with the selection.
    pub next: PatternTimes,
    /// These also have the patterns that the edit replaces.
    known: PatternTimes,
    is_changed: bool,
    created: DateTime<Utc>,
}

impl Starts {
    /// `runs` is the placement of the `selection`.
    pub fn new(
        stored: &PatternTimes,
        inputs: &Inputs<'_>,
        selection: &Selection,
        cluster: &Cluster,
        runs: &Runs,
        created: DateTime<Utc>,
        now: DateTime<Utc>,
    ) -> Self {
        let replicates = cluster.replicating_brokers().is_some();
        let mut known = stored.clone();
        let mut in_use = BTreeSet::new();
        // Offsets are committed only for a sink that has a worker. Until then its group needs the old times.
        let mut waiting_groups = inputs.disabled_groups.clone();
        for (id, sink) in &inputs.connectors {
            let is_placed = runs.values().any(|it| it.contains(id));
            if !is_placed || selection.settings(id) != Settings::Requested {
                waiting_groups.extend(sink.requested.map(|it| it.group));
            }
            let Some(selected) = selection.subscription(inputs, id) else {
                continue;
            };
            waiting_groups.extend((!is_placed).then_some(selected.group));
            in_use.extend(
                selected
                    .topics
                    .iter()
                    .map(|it| (selected.group, it.as_str())),
            );
            // No offsets are committed on brokers that replicate, so a later time would skip records.
            let earliest = stored.times(selected.group, |_| true).pop_first();
            known.add(
                selected,
                earliest.filter(|_| replicates).unwrap_or(Some(now)),
            );
        }
        let mut next = known.clone();
        next.0.retain(|group, patterns| {
            if !waiting_groups.contains(group.as_str()) {
                patterns.retain(|pattern, _| in_use.contains(&(group.as_str(), pattern.as_str())));
            }
            !patterns.is_empty()
        });
        Self {
            is_changed: next != *stored,
            next,
            known,
            created,
        }
    }

    /// Returns the time of the first new record in a partition without an offset. `None`: the sink starts
    /// at its end.
    pub fn of_topic(
        &self,
        group: &str,
        topic: &str,
        committed: Committed,
    ) -> Option<DateTime<Utc>> {
        // The partition was added after the group had started in the topic.
        if committed == Committed::InThisTopic {
            return Some(self.created);
        }
        let mut times = self.known.times(group, |pattern| matches(pattern, topic));
        Some(times.pop_first()?.unwrap_or(self.created))
    }

    /// Returns the one time that a worker gets for all patterns of a sink. `None`: the sink has no pattern.
    pub fn of_worker(&self, sink: Subscription<'_>) -> Option<DateTime<Utc>> {
        let mut times = self
            .known
            .times(sink.group, |pattern| sink.topics.contains(pattern));
        Some(times.pop_last()?.unwrap_or(self.created))
    }

    /// Whether the worker's time may be too late for a topic, so that it would skip records without an offset.
    pub fn needs_offsets(&self, group: &str) -> bool {
        self.known.times(group, |_| true).len() > 1
    }

    /// Whether storing the next times may forget an old one, from which offsets must be committed first.
    pub fn may_forget_time(&self) -> bool {
        self.is_changed && self.known.0.keys().any(|it| self.needs_offsets(it))
    }
}
