//! Ranks the copies of a cluster's records by their times. The cluster's status and `kubectl rivven recover` share this.
//!
//! Numbers of records are no evidence, because retention lowers them.

use std::cmp::Reverse;

use chrono::{DateTime, Utc};

use super::evidence::{Evidence, KnownVolume, Ownership};
use super::timeline::{Timeline, whole};

/// For a copy that does not continue the cluster's records at all.
const LACKS_ALL: usize = usize::MAX;

/// A copy, by its position in the [`Evidence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Volume(usize),
    /// The newest state of an archive.
    Newest(usize),
    /// The state of an archive until this time, after which it has an unconfirmed loss.
    BeforeLoss(usize, DateTime<Utc>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ranking {
    /// The best first.
    pub copies: Vec<Source>,
    /// The evidence shows that the first is the most complete. Otherwise no message may say so.
    pub is_decided: bool,
}

/// The place of a copy. The fields are compared in this order, and the least comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The number of losses after which it has gone on without the earlier records.
    lacks: usize,
    role: Role,
    /// Up to when it has records.
    time: Reverse<Option<DateTime<Utc>>>,
    /// Within one second, a volume is ahead of the archive.
    source: Source,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// The volume that the broker has, or last had with its records.
    Current,
    /// Only this volume has the records that were not saved before an unconfirmed loss.
    BeforeLoss,
    Other,
}

pub fn rank(evidence: &Evidence) -> Ranking {
    let timelines = evidence.archives.iter();
    let ranker = Ranker {
        evidence,
        timelines: timelines.map(|it| Timeline::new(evidence, it)).collect(),
    };
    let volumes = evidence.volumes.iter().enumerate();
    let mut places: Vec<_> = volumes
        .map(|(index, it)| ranker.volume(index, it))
        .collect();
    for (index, timeline) in ranker.timelines.iter().enumerate() {
        places.extend(states(index, timeline));
    }
    places.sort_unstable();
    Ranking {
        is_decided: places.first().is_some_and(|it| ranker.is_decided(it)),
        copies: places.into_iter().map(|it| it.source).collect(),
    }
}

fn states(index: usize, timeline: &Timeline<'_>) -> Vec<Place> {
    let place = |lacks, until: Option<DateTime<Utc>>, source| Place {
        lacks,
        role: Role::Other,
        time: Reverse(until.map(whole)),
        source,
    };
    let times = timeline.entries.iter().map(|it| it.loss.until);
    let lacks = match timeline.archive.ownership {
        Ownership::Taken => LACKS_ALL,
        _ => timeline.lacks_of_newest(),
    };
    // A status shows the time of the newest state up to a minute late.
    let newest = timeline.archive.until.max(times.clone().max());
    let before_losses = times.map(|until| {
        let source = Source::BeforeLoss(index, until);
        place(timeline.lacks_of_state(until), Some(until), source)
    });
    before_losses
        .chain([place(lacks, newest, Source::Newest(index))])
        .collect()
}

struct Ranker<'a> {
    evidence: &'a Evidence,
    timelines: Vec<Timeline<'a>>,
}

impl Ranker<'_> {
    /// The archives that say something about volumes. One that was taken has the history of another cluster.
    fn witnesses(&self) -> impl Iterator<Item = &Timeline<'_>> {
        let all = self.timelines.iter();
        all.filter(|it| it.archive.ownership != Ownership::Taken)
    }

    fn volume(&self, index: usize, volume: &KnownVolume) -> Place {
        let is_current = volume.is_present || volume.is_last;
        let lacks = if is_current {
            self.lacks_of_current(volume)
        } else {
            self.lacks_of_released(volume)
        };
        let is_before = |timeline: &Timeline<'_>| {
            let mut entries = timeline.entries.iter();
            entries.any(|it| timeline.is_from_before(volume, it))
        };
        let role = if is_current && lacks == 0 {
            Role::Current
        } else if !is_current && (volume.has_unsaved_records || self.witnesses().any(is_before)) {
            Role::BeforeLoss
        } else {
            Role::Other
        };
        let in_use_until = is_current.then_some(DateTime::<Utc>::MAX_UTC);
        Place {
            lacks,
            role,
            time: Reverse(volume.released_at.or(in_use_until)),
            source: Source::Volume(index),
        }
    }

    fn lacks_of_current(&self, volume: &KnownVolume) -> usize {
        let evidence = self.evidence;
        let since = volume.claimed_at.or_else(|| {
            let releases = evidence.volumes.iter().filter_map(|it| it.released_at);
            let earlier = releases.filter(|at| volume.released_at.is_none_or(|own| *at < own));
            earlier.max().max(volume.created_at)
        });
        let own = self
            .witnesses()
            .filter(|it| it.archive.ownership == Ownership::Own);
        let of_archive = |it: &Timeline<'_>| {
            it.lacks_of_current(since) + usize::from(self.is_refused(volume, it))
        };
        let of_archives = own.map(of_archive).max().unwrap_or(0);
        match evidence.lost_at {
            _ if evidence.began_empty => LACKS_ALL,
            Some(_) if volume.is_present || evidence.is_on_foreign_volume => of_archives.max(1),
            Some(_) => 0,
            None => of_archives,
        }
    }

    /// A refusal is not about the newest of several volumes, because no rebuild has replaced that one.
    fn is_refused(&self, volume: &KnownVolume, timeline: &Timeline<'_>) -> bool {
        let mut others = self
            .evidence
            .volumes
            .iter()
            .filter(|it| *it != volume)
            .peekable();
        let is_newest =
            others.peek().is_some() && others.all(|it| it.created_at < volume.created_at);
        timeline.archive.refuses_old_volume && !is_newest
    }

    fn lacks_of_released(&self, volume: &KnownVolume) -> usize {
        let (evidence, released_at) = (self.evidence, volume.released_at);
        let of_archive = |it: &Timeline<'_>| released_at.map_or(0, |at| it.lacks_of_released(at));
        let began_empty = evidence.created_at.filter(|_| evidence.began_empty);
        let mut empty_starts = evidence.lost_at.into_iter().chain(began_empty);
        let may_be_empty = empty_starts.any(|start| released_at.is_none_or(|at| at > start))
            || self.is_of_unknown_origin(volume);
        let of_archives = self.witnesses().map(of_archive).max().unwrap_or(0);
        of_archives.max(may_be_empty.into())
    }

    fn is_of_unknown_origin(&self, volume: &KnownVolume) -> bool {
        !volume.has_unsaved_records && self.witnesses().any(|it| it.is_of_unknown_origin(volume))
    }

    /// After a recovery or a second loss, each of two copies can have records that the other lacks.
    fn is_decided(&self, first: &Place) -> bool {
        let evidence = self.evidence;
        let is_current = |it: &&KnownVolume| it.is_present || it.is_last;
        let (current, released): (Vec<_>, Vec<_>) = evidence.volumes.iter().partition(is_current);
        // Otherwise the backup has found a loss that the cluster knows nothing about.
        let is_explained =
            evidence.lost_at.is_some() || current.iter().any(|it| self.lacks_of_current(it) > 0);
        let is_simple = self.witnesses().all(|it| match &it.entries[..] {
            [] => true,
            [only] => {
                only.ended_at.is_none() && is_explained && it.archive.ownership == Ownership::Own
            }
            _ => false,
        });
        let are_times_known = self.witnesses().all(|it| it.archive.until.is_some())
            && released
                .iter()
                .all(|it| it.released_at.is_some() && !self.is_of_unknown_origin(it));
        // A volume that the broker has left again can be ahead of a quiet archive, and still be an old one.
        let is_leftover = matches!(first.source, Source::Volume(_))
            && first.role == Role::Other
            && !evidence.began_empty;
        is_simple
            && first.lacks == 0
            && !is_leftover
            && !evidence.is_on_foreign_volume
            && !evidence.archives.iter().any(|it| it.refuses_old_volume)
            && !released.iter().any(|it| it.has_unsaved_records)
            && (first.role == Role::Current || are_times_known)
    }
}
