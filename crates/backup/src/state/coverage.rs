//! Finds what a state at a wanted time may lack.
//!
//! If no follower ran at that time, or its files are gone, the records come from a later read of the broker.
//! By then the broker may have deleted or compacted some.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use chrono::{DateTime, Utc};
use rivven_contract::checkpoint::is_checkpoint;

use super::history::History;
use crate::archive::journal::{Chunk, Entry, Step};
use crate::archive::missed::Missed;
use crate::archive::{Archive, intact};
use crate::format::ranges;
use crate::format::selection::Selection;

#[derive(Default)]
pub(crate) struct Coverage {
    /// Offsets that may have had a record at the wanted time.
    pub lacks: Vec<Missed>,
    /// The times at which a backup has saved all that the broker had, with the topics that it chose.
    /// The journal has only those around the wanted time.
    points: Vec<(DateTime<Utc>, Selection)>,
    rounds: Vec<(DateTime<Utc>, Selection)>,
    /// When a follower last noted a loss. A restore to the beginning of that round has the lost records instead.
    pub(super) last_loss: Option<DateTime<Utc>>,
    /// The topics that a follower has read beyond the wanted time.
    followed: Vec<Selection>,
    /// The topics that were deleted or lost before that, and the time up to which each is complete.
    pub(super) ended: BTreeMap<String, DateTime<Utc>>,
}

impl Coverage {
    pub(super) fn add_point(&mut self, began: DateTime<Utc>, choice: &Selection) {
        self.points.push((began, choice.clone()));
    }

    pub(super) fn add_round(
        &mut self,
        step: &Step,
        complete: DateTime<Utc>,
        wanted: DateTime<Utc>,
    ) {
        if complete >= wanted {
            self.followed.push(step.choice.clone());
        }
        if step.resumed.is_none_or(|began| began == complete) && self.last_loss < Some(complete) {
            if complete < wanted {
                self.rounds.retain(|(time, _)| *time >= wanted);
            }
            self.rounds.push((complete, step.choice.clone()));
        }
    }

    /// For a journal that has dropped records in favour of a restore point that is gone.
    pub(super) fn distrust_rounds(&mut self) {
        self.rounds.clear();
    }

    pub(super) fn is_followed(&self, topic: &str) -> bool {
        self.followed.iter().any(|choice| choice.has(topic))
    }

    pub(super) fn add_lacks(
        &mut self,
        of: (&str, u32),
        offsets: impl IntoIterator<Item = Range<u64>>,
    ) {
        // A newer checkpoint replaces the older ones.
        let offsets = offsets
            .into_iter()
            .filter(|it| !it.is_empty() && !is_checkpoint(of.0));
        self.lacks.extend(offsets.map(|offsets| Missed {
            topic: of.0.to_owned(),
            partition: of.1,
            offsets,
            since: DateTime::default(),
            damage: None,
        }));
    }

    pub fn is_whole_at(&self, time: DateTime<Utc>) -> bool {
        let mut all = self.points.iter().chain(&self.rounds);
        all.any(|(whole, _)| whole.timestamp_millis() == time.timestamp_millis())
    }

    /// The nearest times before and after the wanted one at which these topics are whole.
    pub fn whole_times(
        &self,
        wanted: DateTime<Utc>,
        topics: &BTreeSet<String>,
    ) -> Vec<DateTime<Utc>> {
        let all = self.points.iter().chain(&self.rounds);
        let times = all
            .filter(|(_, choice)| topics.iter().all(|topic| choice.has(topic)))
            .map(|(time, _)| *time);
        let before = times.clone().filter(|time| *time < wanted).max();
        before
            .into_iter()
            .chain(times.filter(|time| *time > wanted).min())
            .collect()
    }
}

/// The offsets of a chunk that have no record, from `from` up to its first record after `until`.
pub(super) async fn holes_in_chunk(
    archive: &Archive,
    (entry, chunk): (&Entry, &Chunk),
    from: u64,
    until: i64,
) -> Result<Vec<Range<u64>>> {
    let (mut end, mut present) = (chunk.first.offset, Vec::new());
    let has_holes = chunk.last.next().saturating_sub(end) > chunk.records.into();
    if let Some(extent) = chunk.extent.filter(|_| has_holes) {
        for record in intact(entry.records(archive, extent).await)?.unwrap_or_default() {
            end = record.offset;
            if record.timestamp > until {
                break;
            }
            present.push(end..end.saturating_add(1));
        }
    }
    Ok(ranges::without(from.max(chunk.from)..end, present))
}

/// Those of the offsets that a history needed from the `next` restore point, and may not have got.
pub(super) fn holes_in_point(
    history: &History,
    next: &History,
    needed: Range<u64>,
    is_compacted: bool,
) -> Vec<Range<u64>> {
    let gaps = || next.gaps.iter().cloned();
    let saved_end = if next.base.error.is_some() {
        next.base.saved_end()
    } else {
        next.base.end
    };
    let read = next.base.start.max(needed.start)..saved_end.min(needed.end);
    let offsets: u64 = ranges::without(read.clone(), gaps())
        .iter()
        .map(|it| it.end - it.start)
        .sum();
    // In other topics, an offset without a record is the marker of a transaction.
    let is_whole = !is_compacted || offsets <= history.later.records;
    ranges::without(needed, gaps().chain(is_whole.then_some(read)))
}
