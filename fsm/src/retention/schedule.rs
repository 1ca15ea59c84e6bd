//! When to check a cluster for expired records, and which records to delete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::aged::{Aged, Dated, Millis, Question};
use super::checkpoint_reads::CheckpointReads;
use super::checkpoints::millis;
use super::holds::{Backups, Holds, Undelivered};
use super::kept::{Config, Kept, NO_LIMIT, Rules};
use super::memory::{LEAST_PACE, Memory};
use super::shortened::Shortened;
use super::sizes::{Sizes, Unread};
use super::tail::{Log, Weighed};
use super::undelivered::Risk;

/// The shortest interval between two checks of a cluster.
const LEAST_WAIT: Duration = Duration::from_mins(1);
/// The interval while more records have to be read. The pause gives other clusters a turn.
const BREATH: Duration = Duration::from_secs(1);
/// A clock that goes back by no more than this delays a check only as much as the interval between two does.
const SMALL_STEP: Millis = 60_000;

/// A topic as the broker lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its number of partitions and its configuration. `None`: the topic has changed since the listing.
    pub shown: Option<(u32, Arc<Config>)>,
}

/// The records of one topic that are to be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// The topic.
    pub topic: String,
    /// Partitions, each with the offset before which records are deleted.
    pub offsets: Vec<(u32, u64)>,
}

/// When to check one cluster for expired records, and what is known about them. It is kept in memory
/// only, so a new process queries the broker again.
#[derive(Debug, Default)]
pub struct Schedule {
    container_id: String,
    rules: Option<Rules>,
    memory: Memory,
    sizes: Sizes,
    checkpoints: CheckpointReads,
    /// The time of the check, by the earlier of the operator's and the broker's clocks.
    at: Millis,
    ahead: Millis,
    /// The operator's clock when it was last read.
    now: Millis,
    /// The time of the last check before the clock was set back, until the clock has reached it again.
    set_back_from: Option<Millis>,
    expired: Expired,
    /// No record can expire before this time.
    next: Millis,
    holds: Holds,
    /// When the first check began.
    began: Option<Millis>,
    /// A check has finished with the limits in effect.
    has_enforced: bool,
}

impl Schedule {
    /// Whether a check is due. It stays due until [`over`](Self::over) is called. `container_id` changes
    /// whenever the broker restarts.
    pub fn is_due(&mut self, container_id: &str, rules: &Rules, now: Millis) -> bool {
        if is_set_back(std::mem::replace(&mut self.now, now), now) {
            self.next = now;
        }
        if self.container_id != container_id {
            self.memory.restarted();
            // A broker that was started on a damaged disk may reuse offsets.
            self.sizes = Sizes::default();
            container_id.clone_into(&mut self.container_id);
        } else if self.rules.as_ref() == Some(rules) && now < self.next {
            return false;
        }
        self.next = now;
        true
    }

    /// Begins a check of the `listed` topics. `reported` is the broker's time at the listing. Returns the
    /// topics whose limits were lowered.
    pub fn begin(
        &mut self,
        rules: &Rules,
        listed: Vec<Listed>,
        now: Millis,
        reported: Millis,
    ) -> Vec<Shortened> {
        // Timestamps come from the broker's clock. If the clocks differ, use the earlier one, which
        // deletes less.
        self.follow_clock(now.min(reported));
        (self.now, self.ahead) = (now, now.saturating_sub(reported).max(0));
        self.began.get_or_insert(self.at);
        self.expired = Expired::default();
        self.rules = Some(rules.clone());
        let names = listed.iter().map(|topic| &topic.name);
        self.checkpoints.list(names, rules, self.at);
        let topics = listed.into_iter().map(|topic| {
            let (partitions, config) = topic.shown.unzip();
            let kept = rules.kept(&topic.name, config.as_deref());
            (topic.name, partitions, kept)
        });
        let shortened = self.memory.heed(topics, self.at);
        self.sizes.heed(self.memory.limited());
        self.holds.retain(|topic| self.memory.kept(topic).is_some());
        shortened
    }

    /// Sets the time of the check. If a clock was set back, the remembered times are in the future, and
    /// nothing would expire until then. So they are forgotten, and every grace period begins again.
    fn follow_clock(&mut self, at: Millis) {
        let before = std::mem::replace(&mut self.at, at);
        // The clock may have been set back wrongly. Its correction must not cut the grace periods short.
        let has_returned = self.set_back_from.take_if(|from| at >= *from).is_some();
        if is_set_back(before, at) {
            self.set_back_from = Some(before);
        } else if !has_returned {
            return;
        }
        self.memory.start_again(at);
        self.holds = Holds::default();
        self.sizes = Sizes::default();
        self.checkpoints = CheckpointReads::default();
        (self.began, self.has_enforced) = (None, false);
    }

    /// The topics whose size limit is in effect. A new or smaller limit takes effect after `grace`.
    pub fn to_weigh(&self, grace: Duration) -> BTreeSet<String> {
        self.memory.to_weigh(self.at, grace)
    }

    /// Records the offset ranges of the partitions with a size limit.
    pub fn see(&mut self, logs: BTreeMap<String, Vec<Log>>) {
        self.sizes.see(logs);
    }

    /// The records to read next. `None`: the size of every partition is known.
    pub fn unread(&mut self) -> Option<Unread> {
        self.sizes.unread(self.at)
    }

    /// Records the sizes of a page of records.
    pub fn weigh(&mut self, unread: Unread, page: &[Weighed]) {
        self.sizes.learn(unread, page, self.at);
    }

    /// Stops reading after a failure. The next check tries again.
    pub fn give_up(&mut self) {
        self.sizes.give_up();
    }

    /// The queries that are due, ordered by topic. A new or shorter retention takes effect only after
    /// `grace`, so that the user can correct a mistake.
    pub fn questions(&self, grace: Duration) -> Vec<Question> {
        self.memory.questions(self.at, grace)
    }

    /// Returns the checkpoint topics to read in this check, if checkpoints are kept for `period`. They are
    /// not due again for a while, unless they are [forgotten](Self::forget).
    pub fn take_checkpoint_topics(&mut self, period: Duration, grace: Duration) -> Vec<String> {
        self.checkpoints.take_due(period, grace, self.at)
    }

    /// Records an answer. Answers must come in the order of the questions. The first answer about a
    /// topic returns the expired records of the previous topic.
    pub fn learn(&mut self, question: &Question, answer: &Aged) -> Option<Expired> {
        let before = if self.expired.topic == question.topic {
            None
        } else {
            self.complete()
        };
        self.expired.topic.clone_from(&question.topic);
        let until = self.memory.learn(question, answer, self.at);
        self.expired
            .offsets
            .extend(until.map(|until| (question.partition, until)));
        before
    }

    /// Returns the expired records of one more topic. After the last answer, call it until it returns
    /// `None`.
    pub fn answered(&mut self) -> Option<Expired> {
        loop {
            let expired = self.complete();
            if expired.is_some() {
                return expired;
            }
            self.expired.topic = self.sizes.undecided()?;
        }
    }

    /// Returns the records of the last queried topic that exceed its time limit or its size limit.
    fn complete(&mut self) -> Option<Expired> {
        let Expired { topic, offsets } = std::mem::take(&mut self.expired);
        let mut cuts = self.sizes.cut(&topic);
        for (partition, until) in offsets {
            let cut = cuts.entry(partition).or_default();
            *cut = until.max(*cut);
        }
        (!cuts.is_empty()).then(|| Expired {
            topic,
            offsets: cuts.into_iter().collect(),
        })
    }

    /// Forgets the partitions of a topic, because records that were to be deleted may still exist.
    pub fn forget(&mut self, topic: &str) {
        self.memory.forget(topic);
        self.checkpoints.forget(topic);
    }

    /// Schedules a check of the topics whose wait for a backup may have ended. Their expired records are
    /// queried again, because their retention may have been raised meanwhile.
    pub fn review_holds(&mut self, backups: &Backups, rules: &Rules) {
        let has_new_limits = |topic: &str| {
            let limits = |rules: &Rules| {
                (
                    rules.scope,
                    rules.default,
                    rules.named.get(topic).copied(),
                    rules.released.of(topic),
                )
            };
            self.rules.as_ref().map(limits) != Some(limits(rules))
        };
        for topic in self.holds.release(backups, has_new_limits) {
            self.forget(&topic);
            self.next = Millis::MIN;
        }
    }

    /// Returns the date before which every awaited backup of a topic has saved its records, if
    /// there is such a backup and that is known.
    pub fn saved_until(&self, backups: &Backups, topic: &str) -> Option<Millis> {
        // A broker whose clock is behind gives unsaved records earlier dates.
        Some(
            backups
                .slowest(topic)?
                .saved_until()?
                .saturating_sub(self.ahead),
        )
    }

    /// Returns the expired records that need not wait for a backup. `saved` has, for each partition
    /// with such records, the offset below which all are older than [`Self::saved_until`].
    pub fn deletable(
        &mut self,
        backups: &Backups,
        Expired { topic, offsets }: Expired,
        saved: &BTreeMap<u32, u64>,
    ) -> Option<Expired> {
        let offsets = self.holds.limit(backups, (&topic, offsets), saved);
        (!offsets.is_empty()).then_some(Expired { topic, offsets })
    }

    /// Returns the expired records that need not wait for a sink. `logs` are the partitions of their topic.
    pub fn delivered(
        &mut self,
        Expired { topic, offsets }: Expired,
        undelivered: Undelivered,
        logs: &[Log],
    ) -> Option<Expired> {
        let first = |partition: u32| logs.get(partition as usize).map_or(0, |it| it.first);
        let offsets = self
            .holds
            .limit_to_delivered((&topic, offsets), undelivered, first);
        (!offsets.is_empty()).then_some(Expired { topic, offsets })
    }

    /// Returns the expired records that wait for sinks.
    pub fn awaiting_sinks(&self) -> Vec<Expired> {
        let expired = |(topic, offsets): (&String, &Vec<_>)| Expired {
            topic: topic.clone(),
            offsets: offsets.clone(),
        };
        self.holds.awaiting_sinks().map(expired).collect()
    }

    /// Schedules a check of a topic that waits for sinks, unless the same records are still `undelivered`.
    pub fn review_sinks(&mut self, topic: &str, undelivered: Option<&Undelivered>) {
        if self.holds.release_from_sinks(topic, undelivered) {
            self.forget(topic);
            self.next = Millis::MIN;
        }
    }

    /// Returns the topics that wait for a backup or a sink. They are not known until the limits have been
    /// enforced once.
    pub fn holds(&self) -> Option<&Holds> {
        self.has_enforced.then_some(&self.holds)
    }

    /// Returns the limits of a topic. The last known ones count while the listing lacks its
    /// configuration, as it does after each deletion.
    pub fn kept(&self, rules: &Rules, topic: &Listed) -> Option<Kept> {
        let config = topic.shown.as_ref().map(|(_, config)| &**config);
        rules
            .kept(&topic.name, config)
            .or_else(|| self.memory.kept(&topic.name))
    }

    /// Returns why a sink may soon lose records, given its `oldest` undelivered record. The warning
    /// starts at half of a limit, which leaves as much time to act as the sink took to fall behind.
    pub fn risk(
        &self,
        partition: (&str, u32),
        kept: Kept,
        oldest: Dated,
        now: Millis,
    ) -> Option<Risk> {
        let is_dated = kept.time != NO_LIMIT && oldest.at > 0;
        if is_dated && now.saturating_sub(oldest.at) >= kept.time / 2 {
            return Some(Risk::Expires(oldest.at.saturating_add(kept.time)));
        }
        let undelivered = self.sizes.bytes_from(partition, oldest.offset);
        (undelivered > kept.bytes.unsigned_abs() / 2).then_some(Risk::Outgrows)
    }

    /// Ends a check, and decides when the next is due.
    pub fn over(&mut self, grace: Duration) {
        // Records that this check did not see were published after it began.
        let unseen = self
            .at
            .saturating_add(self.rules.as_ref().map_or(0, Rules::shortest));
        // Only the broker knows how much has been published since.
        let grown = if self.sizes.is_behind() {
            0
        } else {
            LEAST_PACE
        };
        let grown = self
            .memory
            .limited()
            .next()
            .map(|_| self.at.saturating_add(grown));
        let counts_at = self.began.unwrap_or(self.at).saturating_add(millis(grace));
        self.has_enforced |= self.at >= counts_at && !self.sizes.is_behind();
        let first = (!self.has_enforced).then_some(counts_at);
        let checkpoints = self.checkpoints.next(grace);
        let next = [self.memory.next(grace), checkpoints, grown, first]
            .into_iter()
            .flatten()
            .fold(unseen, Millis::min);
        self.next = next.saturating_add(self.ahead);
    }

    /// How long to wait before the next check. It is at most `resync`, because nothing notifies the
    /// controller of a new topic.
    pub fn wait(&self, now: Millis, resync: Duration) -> Duration {
        let left = Duration::from_millis(self.next.saturating_sub(now).try_into().unwrap_or(0));
        let least = if self.sizes.is_behind() {
            BREATH
        } else {
            LEAST_WAIT
        };
        // Check often while records wait, because nothing reports that the wait has ended.
        let left = if self.holds.is_empty() {
            left
        } else {
            Duration::ZERO
        };
        left.clamp(least.min(resync), resync)
    }
}

const fn is_set_back(before: Millis, now: Millis) -> bool {
    now < before.saturating_sub(SMALL_STEP)
}

#[cfg(test)]
mod tests {
    use super::super::kept::KeptTopics;
    use super::super::memory::LOOKS;
    use super::super::samples::{HOUR, NOW, aged, config, dated};
    use super::super::{Kept, Scope};
    use super::*;

    const UNCONFIGURED: &str = "604800000";

    const fn kept(time: Millis) -> Kept {
        Kept { time, ..Kept::ALL }
    }

    fn listed(names: [&str; 2], partitions: u32) -> Vec<Listed> {
        let config = Arc::new(config(UNCONFIGURED, "delete"));
        names
            .map(|name| Listed {
                name: name.to_owned(),
                shown: Some((partitions, Arc::clone(&config))),
            })
            .into()
    }

    #[test]
    fn topic_is_not_queried_but_stays_scheduled_while_its_object_may_be_unreadable() {
        let managed = BTreeMap::from([("managed".to_owned(), kept(HOUR))]);
        let rules = |all_read| Rules {
            scope: Scope::All,
            default: kept(2 * HOUR),
            named: managed.clone(),
            released: KeptTopics::default(),
            all_read,
        };
        let listed = || listed(["managed", "plain"], 1);
        let asked = |schedule: &Schedule| -> Vec<String> {
            schedule
                .questions(Duration::ZERO)
                .into_iter()
                .map(|question| question.topic)
                .collect()
        };
        let mut schedule = Schedule::default();
        for (all_read, topics) in [
            (true, vec!["managed", "plain"]),
            (false, vec!["managed"]),
            (true, vec!["managed", "plain"]),
        ] {
            assert!(
                schedule.is_due("first", &rules(all_read), NOW),
                "the rules are others than before"
            );
            assert_eq!(schedule.begin(&rules(all_read), listed(), NOW, NOW), vec![]);
            assert_eq!(asked(&schedule), topics, "all read: {all_read}");
            schedule.over(Duration::ZERO);
        }
        let mut restarted = Schedule::default();
        assert_eq!(restarted.begin(&rules(false), listed(), NOW, NOW), vec![]);
        assert_eq!(asked(&restarted), ["managed"]);
    }

    /// Runs a check if one is due, with the clocks of operator and broker. Returns whether it queries a topic
    /// of records, and whether it reads a checkpoint topic.
    fn check(schedule: &mut Schedule, now: Millis, reported: Millis) -> [bool; 2] {
        const GRACE: Duration = Duration::from_mins(10);
        let rules = Rules {
            scope: Scope::All,
            default: kept(HOUR),
            named: BTreeMap::new(),
            released: KeptTopics::default(),
            all_read: true,
        };
        if !schedule.is_due("first", &rules, now) {
            return [false; 2];
        }
        let topics = listed(["a", "rivven-connect-state.source.0"], 1);
        schedule.begin(&rules, topics, now, reported);
        let questions = schedule.questions(GRACE);
        for question in &questions {
            schedule.learn(question, &aged());
        }
        let checkpoints = schedule.take_checkpoint_topics(Duration::from_hours(1), GRACE);
        schedule.over(GRACE);
        [!questions.is_empty(), !checkpoints.is_empty()]
    }

    #[test]
    fn a_clock_that_was_wrong_for_a_moment_stops_nothing_and_shortens_no_grace_period() {
        const MINUTE: Millis = HOUR / 60;
        const MONTH: Millis = 720 * HOUR;
        for (of_operator, of_broker) in [(MONTH, 0), (MONTH, MONTH), (-MONTH, 0), (-MONTH, -MONTH)]
        {
            let mut schedule = Schedule::default();
            check(&mut schedule, NOW, NOW);
            let wrong = NOW + MINUTE;
            check(&mut schedule, wrong + of_operator, wrong + of_broker);
            let mut at = |minutes| {
                let now = NOW + minutes * MINUTE;
                check(&mut schedule, now, now)
            };
            let errors = format!("errors of {of_operator} and {of_broker}");
            for minute in 2..10 {
                assert_eq!(at(minute), [false; 2], "{errors}, minute {minute}");
            }
            assert_eq!(at(12), [true; 2], "{errors}");
        }
    }

    #[test]
    fn a_small_step_of_the_clock_starts_no_grace_period() {
        let mut schedule = Schedule::default();
        let (began, ends) = (NOW, NOW + HOUR / 6);
        for now in [began, began - 5000] {
            assert_eq!(check(&mut schedule, now, now), [false; 2]);
        }
        assert_eq!(check(&mut schedule, ends, ends), [true; 2]);
    }

    #[test]
    fn expired_offsets_are_batched_by_topic_and_the_next_check_is_scheduled() {
        let rules = Rules {
            scope: Scope::All,
            default: kept(HOUR),
            named: BTreeMap::new(),
            released: KeptTopics::default(),
            all_read: true,
        };
        let mut schedule = Schedule::default();
        assert!(schedule.is_due("first", &rules, NOW));
        assert!(
            schedule.is_due("first", &rules, NOW),
            "the look is not over"
        );
        // The operator's clock is a minute ahead.
        schedule.begin(&rules, listed(["a", "b"], 2), NOW + 60_000, NOW);
        let old = aged();
        let old = Aged {
            last: old
                .last
                .iter()
                .map(|record| dated(record.offset, NOW - 2 * HOUR))
                .collect(),
            ..old
        };
        let old = Aged {
            oldest: Some(dated(10, NOW - 2 * HOUR)),
            ..old
        };
        let gone = |topic: &str| {
            Some(Expired {
                topic: topic.to_owned(),
                offsets: vec![(0, 17), (1, 17)],
            })
        };
        let questions = schedule.questions(Duration::ZERO);
        let reported: Vec<_> = questions
            .iter()
            .map(|question| schedule.learn(question, &old))
            .collect();
        assert_eq!(reported, [None, None, gone("a"), None]);
        assert_eq!(schedule.answered(), gone("b"));
        assert_eq!(schedule.answered(), None);
        schedule.over(Duration::ZERO);
        let due = NOW + HOUR / LOOKS + 60_000;
        assert!(!schedule.is_due("first", &rules, due - 1));
        assert_eq!(
            schedule.wait(due - 90_000, Duration::from_mins(5)),
            Duration::from_secs(90)
        );
        assert_eq!(schedule.wait(due, Duration::from_mins(5)), LEAST_WAIT);
        assert!(schedule.is_due("first", &rules, due));
        assert!(
            schedule.is_due("second", &rules, NOW),
            "it shows again what was deleted"
        );
    }
}
