//! Keeps expired records until continuous backups have saved them, unless the volume is filling.

use std::collections::BTreeMap;

use super::aged::Millis;
use crate::facts::is_checkpoint;
use crate::pattern::matches;
use crate::reason::{Cause, Reason};
use crate::status::Finding;

/// A healthy backup saves a record within this time, so a shorter wait is not reported.
const USUAL_DELAY: Millis = 120_000;
/// The saved-until time of a stalled backup varies by less than this between its reports.
const JITTER: Millis = 10_000;
/// A margin for clock skew, because `status.recoverableUntil` comes from another node's clock.
const CLOCK_MARGIN: Millis = 60_000;
const MAX_LISTED: usize = 5;

/// A continuous backup that runs or fails, and is not suspended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContinuousBackup {
    /// Its name.
    pub name: String,
    /// The patterns of the topics that it saves. Empty means all.
    pub include: Vec<String>,
    /// The patterns of the topics that it leaves out.
    pub exclude: Vec<String>,
    /// When its pod was created, if it has one.
    pub pod_created: Option<Millis>,
    /// When its pod last began a round that saved everything.
    pub caught_up: Option<Millis>,
    /// `status.recoverableUntil`, which does not advance while no record is published.
    pub recoverable_until: Option<Millis>,
    /// Its object cannot be parsed, so only its name is known. It may have to save any topic.
    pub is_malformed: bool,
}

impl ContinuousBackup {
    fn saves(&self, topic: &str) -> bool {
        let any = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, topic));
        // Every backup saves the checkpoints of sources, whatever it selects.
        is_checkpoint(topic)
            || (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }

    /// Returns the time before which all records are saved. Reports of an earlier pod do not count,
    /// because that pod may have saved other topics, or to another archive.
    pub fn saved_until(&self) -> Option<Millis> {
        let created = self.pod_created?;
        let counts = |at: &Millis| *at >= created;
        let recorded = self.recoverable_until.filter(counts);
        let recorded = recorded.map(|at| at.saturating_sub(CLOCK_MARGIN));
        self.caught_up.filter(counts).max(recorded)
    }
}

/// Whether the broker's volume has room for expired records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Room {
    /// The volume is not filling.
    Enough,
    /// The operator does not know how full it is.
    #[default]
    Unknown,
    /// The volume is filling.
    Filling,
}

/// The continuous backups of a cluster, and whether the volume has room to wait for them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backups {
    /// The backups.
    pub continuous: Vec<ContinuousBackup>,
    /// The room on the volume.
    pub room: Room,
}

impl Backups {
    /// Returns the backup that is furthest behind, among those that include the topic.
    pub fn slowest(&self, topic: &str) -> Option<&ContinuousBackup> {
        let saving = self.continuous.iter().filter(|backup| backup.saves(topic));
        saving.min_by_key(|backup| (backup.saved_until(), &backup.name))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Wait {
    backup: String,
    is_malformed: bool,
    saved_until: Option<Millis>,
    room: Room,
}

/// The topics with expired records that a backup has not saved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    /// Topics whose records are kept.
    waiting: BTreeMap<String, Wait>,
    /// Topics whose records were deleted anyway, with the backup and the time of the deletion.
    overrun: BTreeMap<String, (String, Millis)>,
}

impl Holds {
    /// Returns the offsets before which records are deleted. `saved` has the offset in each
    /// partition before which the slowest backup has saved all records, where that is proven.
    pub(super) fn limit(
        &mut self,
        backups: &Backups,
        (topic, expired): (&str, Vec<(u32, u64)>),
        saved: &BTreeMap<u32, u64>,
        now: Millis,
    ) -> Vec<(u32, u64)> {
        let Some(backup) = backups.slowest(topic) else {
            return expired;
        };
        let capped = |&(partition, before): &(u32, u64)| {
            Some((partition, before.min(*saved.get(&partition)?)))
        };
        let allowed: Vec<_> = expired.iter().filter_map(capped).collect();
        if allowed == expired {
            return expired;
        }
        if backups.room == Room::Filling {
            self.overrun
                .insert(topic.to_owned(), (backup.name.clone(), now));
            return expired;
        }
        let wait = Wait {
            backup: backup.name.clone(),
            is_malformed: backup.is_malformed,
            saved_until: backup.saved_until(),
            room: backups.room,
        };
        self.waiting.insert(topic.to_owned(), wait);
        allowed
    }

    /// Stops waiting for a backup where the circumstances have changed, and returns those topics. Forgets
    /// deletions of unsaved records once the backup has caught up and reports the gap itself.
    pub(super) fn release(
        &mut self,
        backups: &Backups,
        has_new_limits: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        self.overrun.retain(|topic, (_, at)| {
            let slowest = backups.slowest(topic);
            slowest.is_some_and(|backup| backup.saved_until() < Some(*at))
        });
        let is_unchanged = |topic: &str, wait: &Wait| {
            let stands_still = |backup: &ContinuousBackup| {
                backup.name == wait.backup
                    && backup.is_malformed == wait.is_malformed
                    && backup.saved_until() <= wait.saved_until.map(|at| at.saturating_add(JITTER))
            };
            backups.room == wait.room
                && backups.slowest(topic).is_some_and(stands_still)
                && !has_new_limits(topic)
        };
        let mut released = Vec::new();
        self.waiting.retain(|topic, wait| {
            let stays = is_unchanged(topic, wait);
            released.extend((!stays).then(|| topic.clone()));
            stays
        });
        released
    }

    /// Forgets the waits, which the next queries find again. A deletion of unsaved records stays reported, but
    /// not until a time that only a wrong clock has shown.
    pub(super) fn start_again(&mut self, now: Millis) {
        self.waiting.clear();
        for (_, at) in self.overrun.values_mut() {
            *at = now.min(*at);
        }
    }

    /// Forgets the topics that were deleted.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.waiting.retain(|topic, _| exists(topic));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.overrun.is_empty()
    }

    /// Describes why one topic, or all, waits for a backup. The text is stable during the wait.
    pub fn cause(&self, topic: Option<&str>, now: Millis) -> Option<Cause> {
        let overrun = select(&self.overrun, topic).map(|(topic, (backup, _))| {
            format!("the volume is filling, so expired records of topic {topic} were deleted without waiting for the continuous backup {backup}")
        });
        let is_late = |wait: &Wait| wait.saved_until < Some(now.saturating_sub(USUAL_DELAY));
        let late = select(&self.waiting, topic).filter(|(_, wait)| is_late(wait));
        let waiting = late.map(|(topic, wait)| {
            let end = match wait.room {
                Room::Unknown => ", even if the volume fills, because no kubelet reports its usage",
                Room::Enough | Room::Filling => ", or the volume is filling",
            };
            let backup = &wait.backup;
            let until = if wait.is_malformed {
                format!("the malformed RivvenBackup {backup}, whose clusterRef and suspend are unknown, is corrected")
            } else {
                format!("the continuous backup {backup} has saved them")
            };
            format!("expired records of topic {topic} are kept until {until}{end}")
        });
        Cause::with_remedy(Reason::UnsavedRecordsDeleted, &shortlist(overrun))
            .or_else(|| Cause::with_remedy(Reason::WaitingForBackup, &shortlist(waiting)))
    }
}

/// Returns the entry of one topic, or all entries.
fn select<'a, T>(
    entries: &'a BTreeMap<String, T>,
    topic: Option<&str>,
) -> impl Iterator<Item = (&'a String, &'a T)> + use<'a, T> {
    let one = topic.and_then(|topic| entries.get_key_value(topic));
    let all = topic.is_none().then_some(entries);
    one.into_iter().chain(all.into_iter().flatten())
}

fn shortlist(mut findings: impl Iterator<Item = String>) -> Vec<String> {
    let mut listed: Vec<_> = findings.by_ref().take(MAX_LISTED).collect();
    listed.extend(
        findings
            .next()
            .map(|_| "the same applies to other topics".to_owned()),
    );
    listed
}

/// Reports a [cause](Holds::cause).
pub(crate) fn hold_finding(cause: &Cause) -> Finding {
    let summary = if cause.reason == Reason::UnsavedRecordsDeleted {
        "retention can no longer wait for a backup"
    } else {
        "retention waits for a backup"
    };
    Finding::from(cause.clone()).with_summary(summary)
}
