//! Finds the records that a restore lacks, because they were missed or could not be read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;

use crate::archive::Archive;
use crate::archive::missed::{Findings, Missed, Summary, summarize, without_gaps};
use crate::format::point::rfc3339;
use crate::state::Restorable;

pub(crate) struct Lacks {
    /// The offsets that no file has.
    pub unsaved: Vec<Missed>,
    /// Also covers the damaged files that the restore passes. `None`: nothing is missing.
    pub summary: Option<Summary>,
}

/// What the `restored` topics of a state lack. A confirmed finding counts only if the restore would
/// otherwise have its records.
pub(crate) async fn of_restore(
    archive: &Archive,
    Restorable { state, passed, .. }: &Restorable,
    restored: impl Fn(&str) -> bool,
) -> Result<Lacks> {
    let mut by_partition = BTreeMap::<_, Vec<Missed>>::new();
    let mut add = |missed: Missed| {
        let of = (missed.topic.clone(), missed.partition);
        merge(by_partition.entry(of).or_default(), missed);
    };
    let is_within = |missed: &Missed| {
        let history = state.partition(missed.of());
        history.map(|history| history.start < missed.offsets.end)
    };
    for base in &state.bases {
        for missed in &base.notes.expired {
            let decides = state.base_of(&missed.topic).map(|it| it.time) == Some(base.time);
            if decides && restored(&missed.topic) && is_within(missed) == Some(true) {
                add(missed.clone());
            }
        }
    }
    for ((topic, partition), history) in state.partitions() {
        if restored(topic) && !history.unread().is_empty() {
            add(Missed {
                topic: topic.to_owned(),
                partition,
                offsets: history.unread(),
                since: state.until.unwrap_or_default(),
                damage: None,
            });
        }
    }
    let mut incomplete = BTreeSet::new();
    for missed in without_gaps(archive, &state.coverage.lacks).await? {
        if restored(&missed.topic) {
            incomplete.insert(missed.topic.clone());
            add(missed);
        }
    }
    let findings = Findings::list(archive).await?;
    let oldest = state.bases.iter().map(|base| base.notes.until()).min();
    let each = findings.for_each(oldest.unwrap_or_default(), |finding, missed| {
        let time = state.wanted.or(state.until_of(&missed.topic));
        let time = time.unwrap_or_default();
        // A topic is absent from the state if none of its records up to that time was saved.
        let would_have = is_within(&missed).unwrap_or(finding.number > time.timestamp_millis());
        // The round that found them gone began at such a time, and noted that a moment later.
        let would_have = would_have && !state.coverage.is_whole_at(time);
        // A restore finds damage by itself, because somebody may have put the file back.
        if missed.damage.is_none()
            && restored(&missed.topic)
            && missed.since < time
            && (would_have || findings.is_open(finding))
        {
            if would_have {
                incomplete.insert(missed.topic.clone());
            }
            add(missed);
        }
    });
    each.await?;
    let unsaved: Vec<_> = by_partition.into_values().flatten().collect();
    let all = [&unsaved[..], &passed.missed].concat();
    let mut summary = summarize(&all);
    if let Some(wanted) = state.wanted.filter(|_| !incomplete.is_empty()) {
        let times: Vec<_> = state
            .coverage
            .whole_times(wanted, &incomplete)
            .into_iter()
            .map(rfc3339)
            .collect();
        let nearest = match &times[..] {
            [time] => format!("; {time} is the nearest time with a complete restore"),
            [before, after] => {
                format!("; {before} and {after} are the nearest times with a complete restore")
            }
            _ => String::new(),
        };
        summary.offsets += &nearest;
    }
    let summary = (!all.is_empty()).then_some(summary);
    Ok(Lacks { unsaved, summary })
}

/// Adds offsets to a sorted list, and joins those that touch.
fn merge(list: &mut Vec<Missed>, mut new: Missed) {
    let first = list.partition_point(|known| known.offsets.end < new.offsets.start);
    let behind = list.partition_point(|known| known.offsets.start <= new.offsets.end);
    for known in list.drain(first..behind.max(first)) {
        let Range { start, end } = known.offsets;
        new.offsets = new.offsets.start.min(start)..new.offsets.end.max(end);
    }
    list.insert(first, new);
}
