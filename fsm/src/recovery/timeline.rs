//! Puts the unconfirmed losses of an archive, the recoveries and the releases of volumes into one order.
//!
//! A copy from after a loss lacks the records from before it, unless a recovery has ended that loss in between. A
//! person has then chosen the records to go on with.

use chrono::{DateTime, SubsecRound, Utc};

use super::evidence::{Evidence, KnownArchive, KnownVolume, Loss, Ownership};

type Time = DateTime<Utc>;

/// Kubernetes records its times in whole seconds, so a comparison with one of them must not use a fraction.
pub(super) fn whole(time: Time) -> Time {
    time.trunc_subsecs(0)
}

pub(super) struct Entry {
    pub loss: Loss,
    /// When a recovery has ended it. Nobody has confirmed it yet.
    pub ended_at: Option<Time>,
}

impl Entry {
    /// The earliest time at which it can have been known.
    fn known_at(&self) -> Time {
        whole(self.loss.noticed_at.unwrap_or(self.loss.until))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Recovery {
    /// While a loss is unconfirmed, only a person can choose the state of a rebuild.
    Rebuild,
    /// The broker got another volume, which may be the right one or a wrong one.
    Switch,
}

pub(super) struct Timeline<'a> {
    evidence: &'a Evidence,
    pub archive: &'a KnownArchive,
    /// The oldest first.
    pub entries: Vec<Entry>,
}

impl<'a> Timeline<'a> {
    pub(crate) fn new(evidence: &'a Evidence, archive: &'a KnownArchive) -> Self {
        let entries = archive.all_losses(evidence.lost_at).into_iter();
        let entries = entries.map(|loss| Entry {
            loss,
            ended_at: None,
        });
        let mut timeline = Self {
            evidence,
            archive,
            entries: entries.collect(),
        };
        let before_empty_start = evidence
            .lost_at
            .and_then(|it| archive.before_empty_start(it));
        for (at, recovery) in recoveries(evidence) {
            // The records are still missing, whatever has happened since.
            if before_empty_start.is_none_or(|until| at <= until) {
                timeline.recover(at, recovery);
            }
        }
        // The cluster has had its records until then, so it had recovered from all earlier losses.
        if let Some(until) = before_empty_start {
            timeline.end(until, |it| it.loss.until < until);
        }
        timeline
    }

    fn end(&mut self, at: Time, is_ended: impl Fn(&Entry) -> bool) {
        for entry in self.entries.iter_mut().filter(|it| is_ended(it)) {
            entry.ended_at.get_or_insert(whole(at));
        }
    }

    fn recover(&mut self, at: Time, recovery: Recovery) {
        if recovery == Recovery::Rebuild {
            return self.end(at, |it| it.known_at() <= at);
        }
        let mut open = self.entries.iter().filter(|it| it.ended_at.is_none());
        let first = open.next().filter(|it| it.known_at() < at);
        // Another cluster has gone on with the next volume only if it has saved since.
        let is_saved = self.archive.ownership == Ownership::Own || Some(at) <= self.archive.until;
        if is_saved && first.is_some_and(|it| self.may_have_returned(it)) {
            // The backup then reports the records of the interim volume as a further loss.
            self.end(at, |it| whole(it.loss.until) <= at);
        }
    }

    /// Whether the broker can have gone on with the records from before a loss. Which volume another cluster has
    /// chosen is unknown.
    fn may_have_returned(&self, entry: &Entry) -> bool {
        self.evidence.volumes.iter().all(|volume| {
            if volume.is_present || volume.is_last {
                self.archive.ownership != Ownership::Own
                    || volume.created_at <= Some(entry.loss.until)
            } else {
                !self.is_from_before(volume, entry)
            }
        })
    }

    /// Whether a volume had the last state before a loss, and was released before that loss.
    pub(crate) fn is_from_before(&self, volume: &KnownVolume, entry: &Entry) -> bool {
        volume.released_at.is_some_and(|at| {
            self.was_in_use(volume, entry.loss.until) && !self.is_after(at, entry)
        })
    }

    /// Whether a released volume can have been the broker's at this time.
    fn was_in_use(&self, volume: &KnownVolume, time: Time) -> bool {
        // A volume can be far older than its first claim, but it has served this cluster if that has released it.
        let cluster = self.evidence.created_at;
        let since = volume
            .created_at
            .max(cluster.filter(|_| volume.released_at > cluster));
        since <= Some(time) && Some(whole(time)) <= volume.released_at
    }

    /// Whether a loss had happened by this time.
    fn is_after(&self, time: Time, entry: &Entry) -> bool {
        if entry.loss.noticed_at.is_some() {
            return entry.known_at() < time;
        }
        // A loss marker can lack that time, so only a later state shows it.
        self.states()
            .any(|until| entry.loss.until < until && whole(until) <= time)
    }

    /// The times of all states.
    fn states(&self) -> impl Iterator<Item = Time> {
        let before_losses = self.entries.iter().map(|it| it.loss.until);
        before_losses.chain(self.archive.until)
    }

    /// The number of losses whose records the state before a later loss lacks.
    pub(crate) fn lacks_of_state(&self, until: Time) -> usize {
        let earlier = self.entries.iter().filter(|it| it.loss.until < until);
        earlier
            .filter(|it| it.ended_at.is_none_or(|at| whole(until) < at))
            .count()
    }

    /// The same for the newest state. The backup may not have saved the volume of the last recovery yet.
    pub(crate) fn lacks_of_newest(&self) -> usize {
        let archive = self.archive;
        let time = archive
            .until
            .max(archive.reached_at)
            .max(self.evidence.rebuilt_at);
        let entries = self.entries.iter();
        entries
            .filter(|it| it.ended_at.is_none() || time < it.ended_at)
            .count()
    }

    /// The same for a volume that was released at this time.
    pub(crate) fn lacks_of_released(&self, at: Time) -> usize {
        let earlier = self.entries.iter().filter(|it| self.is_after(at, it));
        earlier
            .filter(|it| it.ended_at.is_none_or(|ended| at <= ended))
            .count()
    }

    /// The same for a volume that the broker has had since this time. A loss that the backup has found on a volume
    /// without an empty start does not count: it may be that of one partition, or that of another owner.
    pub(crate) fn lacks_of_current(&self, since: Option<Time>) -> usize {
        let open = self.entries.iter().filter(|it| it.ended_at.is_none());
        open.filter(|it| Some(whole(it.loss.until)) <= since)
            .count()
    }

    /// Whether a volume came into use only after the last state before its release, and no recovery explains that. It
    /// may have begun empty.
    pub(crate) fn is_of_unknown_origin(&self, volume: &KnownVolume) -> bool {
        let before = self
            .states()
            .filter(|it| Some(whole(*it)) <= volume.released_at);
        before.max().is_some_and(|until| {
            let is_ended = |it: &Entry| it.loss.until == until && it.ended_at.is_some();
            !self.was_in_use(volume, until) && !self.entries.iter().any(is_ended)
        })
    }
}

/// The recoveries that have left a trace, the oldest first. Each has released a volume, or created a claim.
fn recoveries(evidence: &Evidence) -> Vec<(Time, Recovery)> {
    let replaced = evidence.volumes.iter().filter(|it| !it.is_last);
    let released = replaced.filter_map(|it| it.released_at);
    let claimed = evidence.volumes.iter().filter_map(|it| it.claimed_at);
    let mut all: Vec<_> = released
        .chain(claimed)
        .map(|at| (at, Recovery::Switch))
        .collect();
    all.extend(evidence.rebuilt_at.map(|at| (at, Recovery::Rebuild)));
    all.sort_unstable();
    all
}
