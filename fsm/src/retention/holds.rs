//! Keeps expired records until backups have saved them, and while the volume has room, until sinks have delivered
//! them.

use std::collections::BTreeMap;

use rivven_contract::pattern::matches;

use super::aged::Millis;
use crate::facts::is_checkpoint;
use crate::status::{Cause, Finding, Reason};

/// A healthy backup saves a record within this time, so a shorter wait is not reported.
const USUAL_DELAY: Millis = 120_000;
/// The saved-until time of a stalled backup varies by less than this between its reports.
const JITTER: Millis = 10_000;
/// A margin for clock skew, because the times in a backup's status come from another node's clock.
const CLOCK_MARGIN: Millis = 60_000;
const MAX_LISTED: usize = 5;

/// A backup that retention waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AwaitedBackup {
    /// Its name.
    pub name: String,
    /// The patterns of the topics that it saves. Empty means all.
    pub include: Vec<String>,
    /// The patterns of the topics that it leaves out.
    pub exclude: Vec<String>,
    /// How far it has come.
    pub progress: Progress,
}

/// What is known of the records that a backup has saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Progress {
    /// Its object cannot be parsed, so only its name is known. It may have to save any topic.
    #[default]
    Malformed,
    /// It is continuous.
    Continuous {
        /// When its pod was created, if it has one.
        pod_created: Option<Millis>,
        /// When its pod last began a round that saved everything.
        caught_up: Option<Millis>,
        /// `status.recoverableUntil`, which does not advance while no record is published.
        recoverable_until: Option<Millis>,
    },
    /// It is not continuous. Its last complete run has all records from before this time.
    Runs(Option<Millis>),
    /// The same, if retention waits for it only while the volume has room.
    RunsWhileRoom(Option<Millis>),
}

impl AwaitedBackup {
    fn saves(&self, topic: &str) -> bool {
        let any = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, topic));
        // Every backup saves the checkpoints of sources, whatever it selects.
        is_checkpoint(topic)
            || (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }

    /// Returns the time before which all records are saved.
    pub fn saved_until(&self) -> Option<Millis> {
        let with_margin = |at: Millis| at.saturating_sub(CLOCK_MARGIN);
        match self.progress {
            Progress::Malformed => None,
            Progress::Continuous {
                pod_created,
                caught_up,
                recoverable_until,
            } => {
                // An earlier pod may have saved other topics, or to another archive.
                let created = pod_created?;
                let counts = |at: &Millis| *at >= created;
                let recorded = recoverable_until.filter(counts).map(with_margin);
                caught_up.filter(counts).max(recorded)
            }
            Progress::Runs(until) | Progress::RunsWhileRoom(until) => until.map(with_margin),
        }
    }

    /// Returns the words that follow "kept until".
    fn end_of_wait(&self) -> String {
        let name = &self.name;
        match self.progress {
            Progress::Malformed => format!(
                "the malformed RivvenBackup {name}, whose clusterRef and suspend are unknown, is corrected"
            ),
            Progress::Continuous { .. } => format!("the continuous backup {name} has saved them"),
            Progress::Runs(_) => format!(
                "the next run of backup {name} has saved them, even if the volume fills, unless you set storage.deleteExpired of the RivvenCluster"
            ),
            Progress::RunsWhileRoom(_) => {
                format!("the next run of backup {name} has saved them, or the volume is filling")
            }
        }
    }
}

/// The backups that retention waits for on one cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backups(pub Vec<AwaitedBackup>);

impl Backups {
    /// Returns the backup that is furthest behind, among those that include the topic.
    pub fn slowest(&self, topic: &str) -> Option<&AwaitedBackup> {
        let saving = self.0.iter().filter(|backup| backup.saves(topic));
        saving.min_by_key(|backup| (backup.saved_until(), &backup.name))
    }
}

/// The expired records of a topic that wait for sinks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undelivered {
    /// One of these sinks, as `SINK of RivvenConnect NAMESPACE/NAME`.
    pub sink: String,
    /// The position of the slowest sink, in each partition where that is before an expired record.
    pub from: BTreeMap<u32, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct BackupWait {
    /// See [`AwaitedBackup::end_of_wait`].
    end: String,
    saved_until: Option<Millis>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct SinkWait {
    expired: Vec<(u32, u64)>,
    undelivered: Undelivered,
}

/// The topics with expired records that are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds {
    backups: BTreeMap<String, BackupWait>,
    sinks: BTreeMap<String, SinkWait>,
}

impl Holds {
    /// Returns the offsets before which records are deleted. `saved` has the offset in each
    /// partition before which the slowest backup has saved all records, where that is proven.
    pub(super) fn limit(
        &mut self,
        backups: &Backups,
        (topic, expired): (&str, Vec<(u32, u64)>),
        saved: &BTreeMap<u32, u64>,
    ) -> Vec<(u32, u64)> {
        let Some(backup) = backups.slowest(topic) else {
            return expired;
        };
        let capped = |&(partition, before): &(u32, u64)| {
            Some((partition, before.min(*saved.get(&partition)?)))
        };
        let allowed: Vec<_> = expired.iter().filter_map(capped).collect();
        if allowed != expired {
            let wait = BackupWait {
                end: backup.end_of_wait(),
                saved_until: backup.saved_until(),
            };
            self.backups.insert(topic.to_owned(), wait);
        }
        allowed
    }

    /// Returns the offsets before which records are deleted, if some are `undelivered`. `first` has the first offset
    /// of each partition.
    pub(super) fn limit_to_delivered(
        &mut self,
        (topic, expired): (&str, Vec<(u32, u64)>),
        undelivered: Undelivered,
        first: impl Fn(u32) -> u64,
    ) -> Vec<(u32, u64)> {
        let capped = |&(partition, before): &(u32, u64)| match undelivered.from.get(&partition) {
            Some(&from) => (from > first(partition)).then_some((partition, from.min(before))),
            None => Some((partition, before)),
        };
        let allowed = expired.iter().filter_map(capped).collect();
        self.sinks.insert(
            topic.to_owned(),
            SinkWait {
                expired,
                undelivered,
            },
        );
        allowed
    }

    /// Yields the topics that wait for sinks, each with its expired offsets.
    pub(super) fn awaiting_sinks(&self) -> impl Iterator<Item = (&String, &Vec<(u32, u64)>)> {
        self.sinks
            .iter()
            .map(|(topic, wait)| (topic, &wait.expired))
    }

    /// Stops waiting for sinks unless the same records are still `undelivered`. Returns whether it has stopped.
    pub(super) fn release_from_sinks(
        &mut self,
        topic: &str,
        undelivered: Option<&Undelivered>,
    ) -> bool {
        self.sinks.get(topic).map(|it| &it.undelivered) != undelivered
            && self.sinks.remove(topic).is_some()
    }

    /// Stops waiting where a backup has advanced or the limits have changed, and returns those topics.
    pub(super) fn release(
        &mut self,
        backups: &Backups,
        has_new_limits: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let has_changed = |topic: &String, wait: &mut BackupWait| {
            let stands_still = |backup: &AwaitedBackup| {
                backup.end_of_wait() == wait.end
                    && backup.saved_until() <= wait.saved_until.map(|at| at.saturating_add(JITTER))
            };
            has_new_limits(topic) || !backups.slowest(topic).is_some_and(stands_still)
        };
        let of_backups = self
            .backups
            .extract_if(.., has_changed)
            .map(|(topic, _)| topic);
        let of_sinks = self.sinks.extract_if(.., |topic, _| has_new_limits(topic));
        of_backups.chain(of_sinks.map(|(topic, _)| topic)).collect()
    }

    /// Forgets the topics that were deleted.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.backups.retain(|topic, _| exists(topic));
        self.sinks.retain(|topic, _| exists(topic));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.backups.is_empty() && self.sinks.is_empty()
    }

    /// Describes what one topic, or all, waits for. The text is stable during the wait.
    pub fn cause(&self, topic: Option<&str>, now: Millis) -> Option<Cause> {
        let is_late = |wait: &BackupWait| wait.saved_until < Some(now.saturating_sub(USUAL_DELAY));
        let late = select(&self.backups, topic).filter(|(_, wait)| is_late(wait));
        let backups = late.map(|(topic, wait)| {
            format!(
                "expired records of topic {topic} are kept until {}",
                wait.end
            )
        });
        let sinks = select(&self.sinks, topic).map(|(topic, wait)| {
            format!(
                "expired records of topic {topic} are kept until sink {} has delivered them, or the volume is filling",
                wait.undelivered.sink
            )
        });
        Cause::with_remedy(Reason::WaitingForBackup, &shortlist(backups))
            .or_else(|| Cause::with_remedy(Reason::WaitingForSink, &shortlist(sinks)))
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
    let summary = if cause.reason == Reason::WaitingForSink {
        "retention waits for a sink"
    } else {
        "retention waits for a backup"
    };
    Finding::from(cause.clone()).with_summary(summary)
}
