//! What the operator remembers about the partitions of one cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::aged::{Aged, Millis, Question};
use super::checkpoints::millis;
use super::kept::{Kept, NO_LIMIT};
use super::shortened::Shortened;

/// How often a partition is checked per retention period. Records may be deleted one interval late.
pub(super) const LOOKS: Millis = 20;
/// The shortest interval between two checks of a partition.
pub(super) const LEAST_PACE: Millis = 60_000;

/// Caches record ages, so that a partition is queried only when one of its records may have expired.
#[derive(Debug, Default)]
pub(super) struct Memory {
    topics: BTreeMap<String, Remembered>,
}

#[derive(Debug)]
struct Remembered {
    time: Limit,
    bytes: Limit,
    /// Whether the current limits are known. If not, the fields hold the last known limits.
    is_known: bool,
    partitions: Vec<Option<Known>>,
}

/// A limit, and when it was first seen or last lowered.
#[derive(Clone, Copy, Debug)]
struct Limit {
    most: i64,
    since: Millis,
}

/// At the time `seen`, the partition had no record older than `oldest`.
#[derive(Clone, Copy, Debug)]
struct Known {
    oldest: Millis,
    seen: Millis,
}

impl Limit {
    fn heed(&mut self, most: i64, now: Millis) {
        if most < self.most {
            self.since = now;
        }
        self.most = most;
    }

    /// When the limit takes effect. `None` if it is unlimited.
    fn counts_at(&self, grace: Duration) -> Option<Millis> {
        (self.most != NO_LIMIT).then(|| self.since.saturating_add(millis(grace)))
    }
}

impl Remembered {
    const fn new(kept: Kept, since: Millis) -> Self {
        Self {
            time: Limit {
                most: kept.time,
                since,
            },
            bytes: Limit {
                most: kept.bytes,
                since,
            },
            is_known: true,
            partitions: Vec::new(),
        }
    }

    const fn kept(&self) -> Kept {
        Kept {
            time: self.time.most,
            bytes: self.bytes.most,
        }
    }

    /// Updates the limits. Returns the previous ones if either was lowered.
    fn heed(&mut self, kept: Kept, now: Millis) -> Option<Kept> {
        let before = self.kept();
        self.time.heed(kept.time, now);
        self.bytes.heed(kept.bytes, now);
        (kept.time < before.time || kept.bytes < before.bytes).then_some(before)
    }

    fn due(&self, known: Option<Known>, heeded: Millis) -> Millis {
        let pace = (self.time.most / LOOKS).max(LEAST_PACE);
        let old = known.map_or(0, |known| {
            (known.oldest.saturating_add(self.time.most)).max(known.seen + pace)
        });
        old.max(heeded)
    }
}

impl Memory {
    /// Updates each topic's number of partitions and limits, and returns the topics whose limits were
    /// lowered. A topic with unknown limits (`None`) is not queried until they are known.
    pub(super) fn heed(
        &mut self,
        topics: impl Iterator<Item = (String, Option<u32>, Option<Kept>)>,
        now: Millis,
    ) -> Vec<Shortened> {
        let mut before = std::mem::take(&mut self.topics);
        let mut shortened = Vec::new();
        for (topic, partitions, kept) in topics {
            let Some(mut known) = before
                .remove(&topic)
                .or_else(|| Some(Remembered::new(kept?, now)))
            else {
                continue;
            };
            if let Some(partitions) = partitions {
                known.partitions.resize(partitions as usize, None);
            }
            known.is_known = kept.is_some();
            if let Some((kept, before)) = kept.and_then(|kept| Some((kept, known.heed(kept, now)?)))
            {
                shortened.push(Shortened {
                    topic: topic.clone(),
                    before,
                    now: kept,
                });
            }
            self.topics.insert(topic, known);
        }
        shortened
    }

    /// Forgets all partitions: a restarted broker shows deleted records again if they are still on
    /// disk.
    pub(super) fn restarted(&mut self) {
        for topic in self.topics.values_mut() {
            topic.partitions.fill(None);
        }
    }

    /// Forgets every remembered time. The limits stay known, and count as first seen `now`.
    pub(super) fn start_again(&mut self, now: Millis) {
        for topic in self.topics.values_mut() {
            (topic.time.since, topic.bytes.since) = (now, now);
            topic.partitions.fill(None);
        }
    }

    /// Forgets the partitions of a topic, because records that were to be deleted may still exist.
    pub(super) fn forget(&mut self, topic: &str) {
        if let Some(topic) = self.topics.get_mut(topic) {
            topic.partitions.fill(None);
        }
    }

    /// Returns the last known limits of a topic.
    pub(super) fn kept(&self, topic: &str) -> Option<Kept> {
        self.topics.get(topic).map(Remembered::kept)
    }

    /// The topics with a size limit, and their limit per partition in bytes.
    pub(super) fn limited(&self) -> impl Iterator<Item = (&String, u64)> {
        let limited = self
            .topics
            .iter()
            .filter(|(_, topic)| topic.bytes.most != NO_LIMIT);
        limited.map(|(name, topic)| (name, topic.bytes.most.unsigned_abs()))
    }

    /// The topics whose size limit is in effect.
    pub(super) fn to_weigh(&self, now: Millis, grace: Duration) -> BTreeSet<String> {
        let counts = |topic: &Remembered| {
            topic.is_known && topic.bytes.counts_at(grace).is_some_and(|at| at <= now)
        };
        self.topics
            .iter()
            .filter(|(_, topic)| counts(topic))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The queries that are due. A new or shorter retention takes effect only after `grace`, so that
    /// the user can correct a mistake.
    pub(super) fn questions(&self, now: Millis, grace: Duration) -> Vec<Question> {
        let due = self.dues(grace).filter(|(.., due)| *due <= now);
        let question = |(topic, partition, time, _): (&String, u32, Millis, Millis)| Question {
            topic: topic.clone(),
            partition,
            before: now.saturating_sub(time),
        };
        due.map(question).collect()
    }

    /// When the next query is due.
    pub(super) fn next(&self, grace: Duration) -> Option<Millis> {
        self.dues(grace).map(|(.., due)| due).min()
    }

    fn dues(&self, grace: Duration) -> impl Iterator<Item = (&String, u32, Millis, Millis)> {
        let known = self.topics.iter().filter(|(_, topic)| topic.is_known);
        let expires = known
            .filter_map(move |(name, topic)| Some((name, topic, topic.time.counts_at(grace)?)));
        expires.flat_map(|(name, topic, heeded)| {
            let partitions = (0..).zip(&topic.partitions);
            partitions
                .map(move |(id, known)| (name, id, topic.time.most, topic.due(*known, heeded)))
        })
    }

    /// Records an answer. Returns the offset before which records have expired, if any have.
    pub(super) fn learn(&mut self, question: &Question, answer: &Aged, now: Millis) -> Option<u64> {
        let until = answer.until(question.before);
        let oldest = match answer.oldest {
            _ if answer.first == answer.next => now,
            // A timestamp in the future counts as now.
            Some(oldest) if oldest.at >= question.before => oldest.at.min(now),
            _ => question.before,
        };
        let topic = self.topics.get_mut(&question.topic)?;
        *topic.partitions.get_mut(question.partition as usize)? = Some(Known { oldest, seen: now });
        until
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{GRACE, HOUR, NOW, aged, dated};
    use super::*;

    fn topic(time: Millis) -> impl Iterator<Item = (String, Option<u32>, Option<Kept>)> {
        std::iter::once((
            "orders".to_owned(),
            Some(1),
            Some(Kept { time, ..Kept::ALL }),
        ))
    }

    const fn minutes(minutes: Millis) -> Millis {
        NOW + minutes * 60_000
    }

    #[test]
    fn new_or_shorter_retention_applies_after_the_grace_period() {
        let mut memory = Memory::default();
        assert_eq!(
            memory.heed(topic(48 * HOUR), NOW),
            vec![],
            "nobody shortened it"
        );
        assert_eq!(memory.questions(minutes(9), GRACE), vec![]);
        assert_eq!(memory.next(GRACE), Some(minutes(10)));
        let asked = memory.questions(minutes(10), GRACE);
        assert_eq!(
            asked,
            [Question {
                topic: "orders".to_owned(),
                partition: 0,
                before: minutes(10) - 48 * HOUR
            }]
        );

        let shortened = memory.heed(topic(HOUR), minutes(20));
        assert_eq!(shortened.len(), 1);
        let (_, note) = shortened[0].announcement(GRACE);
        assert!(
            note.contains("were kept for 2 days and are now kept for 60 minutes"),
            "{note}"
        );
        assert_eq!(memory.questions(minutes(29), GRACE), vec![]);
        assert_eq!(memory.heed(topic(HOUR), minutes(29)), vec![], "told once");
        assert_eq!(memory.questions(minutes(30), GRACE).len(), 1);
        // The retention is raised again within the grace period, so nothing is lost.
        assert_eq!(memory.heed(topic(48 * HOUR), minutes(29)), vec![]);
        assert_eq!(
            memory.questions(minutes(30), GRACE)[0].before,
            minutes(30) - 48 * HOUR
        );
    }

    #[test]
    fn size_limit_has_its_own_grace_period() {
        let mut memory = Memory::default();
        let orders = |bytes| {
            std::iter::once((
                "orders".to_owned(),
                Some(1),
                Some(Kept { time: HOUR, bytes }),
            ))
        };
        let weighed = |memory: &Memory, at| memory.to_weigh(at, GRACE).len();
        assert_eq!(memory.heed(orders(NO_LIMIT), NOW), vec![]);
        assert_eq!(
            (weighed(&memory, minutes(99)), memory.limited().count()),
            (0, 0),
            "nobody asked for it"
        );
        let shortened = memory.heed(orders(1 << 20), minutes(20));
        assert_eq!(
            shortened[0].before,
            Kept {
                time: HOUR,
                bytes: NO_LIMIT
            }
        );
        assert_eq!(
            (weighed(&memory, minutes(29)), weighed(&memory, minutes(30))),
            (0, 1)
        );
        assert_eq!(
            memory.questions(minutes(20), GRACE).len(),
            1,
            "the time counts as before"
        );
        assert_eq!(
            memory.heed(orders(2 << 20), minutes(31)),
            vec![],
            "more is kept"
        );
        assert_eq!(weighed(&memory, minutes(31)), 1);
        memory.heed(
            std::iter::once(("orders".to_owned(), None, None)),
            minutes(32),
        );
        assert_eq!(
            (weighed(&memory, minutes(32)), memory.limited().count()),
            (0, 1),
            "nobody knows for now"
        );
    }

    #[test]
    fn partition_is_not_queried_before_a_record_can_expire() {
        let mut memory = Memory::default();
        memory.heed(topic(20 * HOUR), NOW - HOUR);
        let question = memory.questions(NOW, GRACE).remove(0);
        let ten_hours_old = dated(10, NOW - 10 * HOUR);
        let young = Aged {
            first: 10,
            next: 20,
            oldest: Some(ten_hours_old),
            ..Aged::default()
        };
        assert_eq!(memory.learn(&question, &young, NOW), None);
        assert_eq!(memory.next(GRACE), Some(NOW + 10 * HOUR));
        // Future records of an empty partition cannot be older than now, and a timestamp in the future
        // counts as now.
        let from_the_future = Some(dated(0, Millis::MAX));
        for seen in [
            Aged::default(),
            Aged {
                next: 1,
                oldest: from_the_future,
                ..Aged::default()
            },
        ] {
            assert_eq!(memory.learn(&question, &seen, NOW), None);
            assert_eq!(memory.next(GRACE), Some(NOW + 20 * HOUR), "{seen:?}");
        }
        // The records after the deleted ones may expire at once, so the partition is checked twenty
        // times per retention period.
        let old = (13..17)
            .map(|offset| dated(offset, NOW - 21 * HOUR))
            .collect();
        let seen = Aged {
            oldest: Some(dated(10, NOW - 21 * HOUR)),
            last: old,
            ..aged()
        };
        assert_eq!(memory.learn(&question, &seen, NOW), Some(17));
        assert_eq!(memory.next(GRACE), Some(NOW + HOUR));
        memory.restarted();
        assert_eq!(
            memory.questions(NOW, GRACE).len(),
            1,
            "it shows again what was deleted"
        );
    }
}
