//! Remembers when topics were deleted, and how far they were saved.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};

use super::history::History;
use crate::archive::manifest::Deletion;

/// Each restore point repeats them, so the oldest are forgotten.
const MOST_REMEMBERED: usize = 200;
/// The operator first deletes the records of a topic, and a follower can notice that a round earlier.
const EMPTIED_WITHIN: TimeDelta = TimeDelta::minutes(5);

#[derive(Clone, Default)]
pub(crate) struct Deletions {
    pub by_topic: BTreeMap<String, Deletion>,
    /// When a partition of each topic was found without its records, if the topic has got no newer ones.
    emptied: BTreeMap<String, DateTime<Utc>>,
}

impl Deletions {
    /// Notes a deletion that a backup has `noticed` at this time.
    pub fn add(&mut self, topic: &str, partitions: &[History], noticed: DateTime<Utc>) {
        let emptied = self
            .emptied
            .remove(topic)
            .filter(|time| noticed - *time < EMPTIED_WITHIN);
        let until = emptied.unwrap_or(noticed) - TimeDelta::milliseconds(1);
        let deletion = self.by_topic.entry(topic.to_owned()).or_insert(Deletion {
            until,
            ends: Vec::new(),
        });
        // An empty topic must not hide when its predecessor was deleted.
        if emptied.is_some() || partitions.iter().any(History::has_records) {
            deletion.until = until;
        }
        let replaced = partitions.len().min(deletion.ends.len());
        deletion
            .ends
            .splice(..replaced, partitions.iter().map(History::known_end));
        if self.by_topic.len() > MOST_REMEMBERED
            && let Some((oldest, _)) = self.by_topic.iter().min_by_key(|(_, it)| it.until)
        {
            self.by_topic.remove(&oldest.clone());
        }
    }

    pub(super) fn note_emptied(&mut self, topic: &str, noticed: DateTime<Utc>) {
        let first = self.emptied.entry(topic.to_owned()).or_insert(noticed);
        if noticed - *first >= EMPTIED_WITHIN {
            *first = noticed;
        }
    }

    pub(super) fn note_record(&mut self, topic: &str, timestamp: i64) {
        if self
            .emptied
            .get(topic)
            .is_some_and(|time| time.timestamp_millis() <= timestamp)
        {
            self.emptied.remove(topic);
        }
    }

    /// A rebuilt volume lacks the files of deleted topics, so their successors begin at offset 0.
    pub(super) fn forget_offsets(&mut self) {
        for deletion in self.by_topic.values_mut() {
            deletion.ends.clear();
        }
    }

    /// The same for the partitions that are known to have begun at 0 again.
    pub fn forget_offsets_of(&mut self, partitions: &[(String, u32)]) {
        for (topic, number) in partitions {
            let deletion = self.by_topic.get_mut(topic);
            if let Some(end) = deletion.and_then(|it| it.ends.get_mut(*number as usize)) {
                *end = 0;
            }
        }
    }

    pub(super) fn saved_end(&self, (topic, number): (&str, u32)) -> Option<u64> {
        self.by_topic.get(topic)?.ends.get(number as usize).copied()
    }
}
