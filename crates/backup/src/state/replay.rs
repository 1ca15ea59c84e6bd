//! Applies restore points and steps of the journal to a state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Result, ensure};
use chrono::{DateTime, Duration, Utc};
use rivven_contract::checkpoint::is_checkpoint;

use super::coverage::{Coverage, holes_in_chunk};
use super::deletions::Deletions;
use super::history::{Appended, History};
use crate::archive::journal::{Change, Chunk, Entry, Stamp, Step};
use crate::archive::manifest::{Manifest, Notes, Schedules};
use crate::archive::missed::Missed;
use crate::archive::{Archive, intact};
use crate::broker::live::is_compacted;
use crate::format::canary::Canaries;
use crate::format::point::{self, Groups};
use crate::format::selection::Selection;

/// No broker has more in all its topics, so such a number must not be allocated.
const MOST_PARTITIONS: usize = 150_000;

#[derive(Default)]
pub(crate) struct SavedTopic {
    pub config: BTreeMap<String, String>,
    pub partitions: Vec<History>,
    /// How old the volume was when a backup last saw the topic.
    pub(super) canaries: Option<Arc<Canaries>>,
}

/// A restore point that a state builds on.
pub(crate) struct Base {
    pub time: DateTime<Utc>,
    pub notes: Notes,
    /// Its file has no notes, so they are assumed.
    pub legacy: bool,
}

impl Base {
    pub fn name(&self) -> String {
        point::name(self.time)
    }
}

#[derive(Default)]
pub(crate) struct State {
    /// The newest first. There are several if schedules save different topics.
    pub bases: Vec<Base>,
    pub topics: BTreeMap<String, SavedTopic>,
    pub groups: Groups,
    pub deletions: Deletions,
    /// The topics that the last writer left out. `None`: it did not note them.
    pub unselected: Option<BTreeSet<String>>,
    /// All records that were acknowledged before this time are part of it, except in `left_out`.
    pub until: Option<DateTime<Utc>>,
    /// The topics that a follower did not choose, and the time up to which each is complete.
    pub(super) left_out: BTreeMap<String, Option<DateTime<Utc>>>,
    /// What `until` becomes if the next restore point has the records that the journal lacks.
    pub(super) completed: Option<DateTime<Utc>>,
    /// When a rebuild last skipped offsets.
    pub rebuilt: Option<DateTime<Utc>>,
    /// The last step that is part of it,
    pub applied: Stamp,
    /// and the last one in the archive.
    pub newest: Stamp,
    /// Why the journal could not be replayed to its end.
    pub broken: Option<String>,
    /// Why a newer restore point could not be used.
    pub(super) damaged_point: Option<String>,
    /// The time to stop at.
    pub wanted: Option<DateTime<Utc>>,
    pub coverage: Coverage,
    /// How far the journal was at the restore points after that time, and which topics they chose.
    /// Later files count for the other topics only.
    pub(super) next_points: Option<(Stamp, Vec<Selection>)>,
    /// Set if no schedule saves all topics.
    pub(super) schedules: Option<Schedules>,
    /// Records of the journal count even if they cannot be read, so that a person can confirm their loss.
    pub(super) keeps_damaged: bool,
}

impl State {
    pub fn partitions(&self) -> impl Iterator<Item = ((&str, u32), &History)> {
        self.topics.iter().flat_map(|(name, topic)| {
            (0..)
                .zip(&topic.partitions)
                .map(|(number, history)| ((name.as_str(), number), history))
        })
    }

    pub(super) fn partitions_mut(&mut self) -> Vec<((&str, u32), &mut History)> {
        let all = self.topics.iter_mut().flat_map(|(name, topic)| {
            (0..)
                .zip(&mut topic.partitions)
                .map(|(number, history)| ((name.as_str(), number), history))
        });
        all.collect()
    }

    pub fn partition(&self, (topic, number): (&str, u32)) -> Option<&History> {
        self.topics.get(topic)?.partitions.get(number as usize)
    }

    /// The topics that the broker had and no schedule has saved.
    pub fn unsaved_topics(&self) -> impl Iterator<Item = &String> {
        let unselected = self.unselected.iter().flatten();
        unselected.filter(|name| !self.topics.contains_key(*name))
    }

    /// The offset up to which a partition is saved that has this `end` on the broker.
    pub(super) fn saved_to(&self, of: (&str, u32), end: u64) -> u64 {
        self.partition(of)
            .map(|history| history.end.max(history.start))
            .max(self.inherited_end(of, end))
            .unwrap_or(0)
    }

    /// The offset up to which a deleted topic was saved, if a partition with this `end` may continue it.
    pub(super) fn inherited_end(&self, of: (&str, u32), end: u64) -> Option<u64> {
        let history = self.partition(of);
        let is_new = history.is_none_or(|history| history.last.is_none());
        // A partition that ends earlier does not continue the offsets of the deleted topic.
        self.deletions
            .saved_end(of)
            .filter(|saved| is_new && *saved <= end)
    }

    /// Those of the deleted offsets that a backup should have saved and has not. What was deleted
    /// before a topic was selected for the first time does not count.
    pub fn missed(&self, of: (&str, u32), deleted: Range<u64>, end: u64) -> Option<Missed> {
        let was_left_out = self
            .unselected
            .as_ref()
            .is_some_and(|names| names.contains(of.0));
        let is_expected = self.topics.contains_key(of.0)
            || self.base_of(of.0).is_some_and(|base| !base.legacy) && !was_left_out;
        let offsets = deleted.start.max(self.saved_to(of, end))..deleted.end;
        // A newer checkpoint replaces the older ones.
        (is_expected && !is_checkpoint(of.0) && !offsets.is_empty()).then(|| Missed {
            topic: of.0.to_owned(),
            partition: of.1,
            offsets,
            since: self.until_of(of.0).unwrap_or_default(),
            damage: None,
        })
    }

    /// The broker forgets the settings of topics when it restarts.
    pub fn is_compacted(&self, topic: &str) -> bool {
        self.topics
            .get(topic)
            .is_some_and(|saved| is_compacted(&saved.config))
            || self
                .bases
                .iter()
                .any(|base| base.notes.was_compacted(topic))
    }

    /// The restore point that decides on a topic.
    pub fn base_of(&self, topic: &str) -> Option<&Base> {
        self.bases.iter().find(|base| base.notes.choice.has(topic))
    }

    /// All records of a topic that were acknowledged before this time are part of the state.
    pub fn until_of(&self, topic: &str) -> Option<DateTime<Utc>> {
        let is_closed = |saved: &SavedTopic| saved.partitions.iter().all(|history| history.closed);
        let until = match self.left_out.get(topic) {
            Some(until) if !self.topics.get(topic).is_some_and(is_closed) => {
                let began = self.base_of(topic).map(|base| base.notes.until());
                began.max(*until).min(self.until)
            }
            _ => self.until,
        };
        self.coverage
            .ended
            .get(topic)
            .map_or(until, |ended| until.min(Some(*ended)))
    }

    /// The time up to which all chosen topics are complete.
    pub(crate) fn complete_until(&self, choice: &Selection) -> DateTime<Utc> {
        let chosen = self.topics.keys().filter(|topic| choice.has(topic));
        let earliest = chosen.filter_map(|topic| self.until_of(topic)).min();
        earliest.or(self.until).unwrap_or_default()
    }

    /// The time up to which a restore has all records of this state. The broker's clock may be ahead.
    pub(crate) fn last_time(&self) -> Option<DateTime<Utc>> {
        let records = self.partitions().filter_map(|(_, history)| history.last);
        let times = records.filter_map(|last| DateTime::from_timestamp_millis(last.timestamp));
        times.max().max(self.until)
    }

    /// An empty restore point that sorts after those of this state, also if their clock was a little
    /// ahead.
    pub fn successor(&self, notes: Notes) -> Manifest {
        let mut manifest = Manifest::new(Notes {
            journal: self.newest,
            schedules: self
                .schedules
                .clone()
                .filter(|_| !notes.choice.is_everything()),
            rotation: self.bases.first().and_then(|base| base.notes.rotation),
            deleted: self.deletions.by_topic.clone(),
            ..notes
        });
        if let Some(base) = self.bases.first()
            && base.time < manifest.point.time + Duration::minutes(5)
        {
            manifest.point.time = manifest.point.time.max(base.time);
        }
        manifest
    }

    /// Adds the topics that no restore point added before decides on.
    pub(super) fn add_point(
        &mut self,
        Manifest {
            mut point,
            notes,
            legacy,
        }: Manifest,
    ) {
        point.topics.retain(|name, _| self.base_of(name).is_none());
        if point.topics.is_empty() && !self.bases.is_empty() {
            return;
        }
        if self.bases.is_empty() {
            self.unselected.clone_from(&notes.unselected);
            self.deletions.by_topic.clone_from(&notes.deleted);
        }
        let canaries = notes.canaries.clone().map(Arc::new);
        for (name, topic) in point.topics {
            let partitions = (0..).zip(topic.partitions);
            let partitions = partitions
                .map(|(number, base)| History::new(base, notes.gaps_of((&name, number))))
                .collect();
            self.topics.insert(
                name,
                SavedTopic {
                    config: topic.config,
                    partitions,
                    canaries: canaries.clone(),
                },
            );
        }
        for (group, mut topics) in point.groups {
            topics.retain(|name, _| self.base_of(name).is_none());
            self.groups.entry(group).or_default().extend(topics);
        }
        self.until = Some(notes.until());
        self.applied = self.applied.max(notes.journal);
        self.newest = self.applied;
        self.bases.push(Base {
            time: point.time,
            notes,
            legacy,
        });
    }

    /// Whether all records up to the wanted time are part of it.
    pub(super) fn is_reached(&self) -> bool {
        self.wanted.is_some() && self.until >= self.wanted
    }

    /// A partition of which the journal shows records that could not be added.
    pub(super) fn hole(&self) -> Option<String> {
        let ((topic, number), history) = self
            .partitions()
            .find(|(_, history)| !history.closed && history.expected > history.end)?;
        Some(format!(
            "the records of {topic}/{number} from offset {} on are missing in the journal, or contradict those before",
            history.end
        ))
    }

    /// Applies a step. Only with the position of its file can the records be read afterwards.
    pub async fn apply(
        &mut self,
        archive: &Archive,
        file: (&Entry, Option<u32>),
        step: &Step,
    ) -> Result<()> {
        let is_late = self.wanted.is_some_and(|wanted| step.time > wanted);
        // A lock or a loss can keep the journal for longer than its restore points.
        let has_its_point = self
            .bases
            .iter()
            .any(|base| step.point <= Some(base.notes.began));
        let left_to_next = self
            .next_points
            .clone()
            .filter(|(journal, _)| file.0.first > *journal)
            .map_or_else(Vec::new, |(_, choices)| choices);
        for (name, changes) in &step.topics {
            if left_to_next.iter().any(|choice| choice.has(name))
                || self
                    .base_of(name)
                    .is_some_and(|base| step.stamp <= base.notes.journal)
            {
                continue;
            }
            for change in changes {
                if let Change::Topic { partitions, .. } = change {
                    ensure!(
                        self.has_room(name, *partitions as usize),
                        "{} gives {name} {partitions} partitions, and all topics together more than {MOST_PARTITIONS}",
                        file.0.path()
                    );
                }
                if matches!(change, Change::Reset { .. }) {
                    self.coverage.last_loss = Some(step.time);
                }
                match change {
                    Change::Records(chunk) => {
                        self.note_compacted(archive, (file.0, chunk), name, step)
                            .await?;
                        self.append(archive, file, name, chunk, step).await?;
                    }
                    _ if is_late => self.change_late(name, change, changes),
                    &Change::Gap { partition, to } if !has_its_point && self.wanted.is_some() => {
                        // The gap may begin later. A restore leaves the real one out of its report.
                        let of = (name.as_str(), partition);
                        if self
                            .partition(of)
                            .is_some_and(|it| !it.closed && it.expected <= it.end)
                        {
                            self.coverage.add_lacks(of, Some(self.saved_to(of, to)..to));
                        }
                        self.change(name, change, step.time);
                    }
                    _ => self.change(name, change, step.time),
                }
            }
        }
        self.note_canaries(step);
        if step.unselected.is_some() && !is_late && step.stamp > self.applied {
            self.unselected.clone_from(&step.unselected);
        }
        self.applied = self.applied.max(step.stamp);
        self.newest = self.newest.max(step.stamp);
        // A step that counts for some topics only does not show that all are complete.
        let complete = step.complete.filter(|_| left_to_next.is_empty());
        self.completed = self.completed.max(complete);
        if let Some((complete, wanted)) = complete.zip(self.wanted).filter(|_| has_its_point) {
            self.coverage.add_round(step, complete, wanted);
        }
        if complete.is_some() && self.hole().is_none() {
            self.advance(complete, &step.choice);
            self.broken = None;
        }
        Ok(())
    }

    fn has_room(&self, topic: &str, partitions: usize) -> bool {
        let count = |topic: &SavedTopic| topic.partitions.len();
        let added = partitions.saturating_sub(self.topics.get(topic).map_or(0, count));
        added == 0 || self.topics.values().map(count).sum::<usize>() + added <= MOST_PARTITIONS
    }

    /// Notes that the chosen topics are complete up to a time. The others keep the time they had.
    fn advance(&mut self, complete: Option<DateTime<Utc>>, choice: &Selection) {
        for name in self.topics.keys() {
            if !choice.has(name) {
                self.left_out.entry(name.clone()).or_insert(self.until);
            } else if let Some(until) = self.left_out.get_mut(name) {
                *until = complete.max(*until);
            }
        }
        self.until = self.until.max(complete);
    }

    fn limit(&self) -> i64 {
        self.wanted
            .map_or(i64::MAX, |wanted| wanted.timestamp_millis())
    }

    fn open(&mut self, topic: &str, number: u32) -> Option<&mut History> {
        let history = self
            .topics
            .get_mut(topic)?
            .partitions
            .get_mut(number as usize);
        history.filter(|history| !history.closed)
    }

    /// Notes what the broker may have compacted between the wanted time and the return of a follower.
    async fn note_compacted(
        &mut self,
        archive: &Archive,
        chunk: (&Entry, &Chunk),
        topic: &str,
        step: &Step,
    ) -> Result<()> {
        let (of, limit) = ((topic, chunk.1.partition), self.limit());
        let says_compacted = |change: &Change| matches!(change, Change::Topic { config, .. } if is_compacted(config));
        if step
            .resumed
            .is_some_and(|began| began.timestamp_millis() > limit)
            && !self.was_read(topic)
            && self.partition(of).is_none_or(|history| !history.closed)
            && (self.is_compacted(topic) || step.topics[topic].iter().any(says_compacted))
        {
            let from = self.saved_to(of, chunk.1.last.next());
            self.coverage
                .add_lacks(of, holes_in_chunk(archive, chunk, from, limit).await?);
        }
        Ok(())
    }

    /// Whether a restore point or the journal so far has read a topic up to the wanted time.
    pub(super) fn was_read(&self, topic: &str) -> bool {
        self.coverage.is_followed(topic)
            || self
                .base_of(topic)
                .is_some_and(|base| Some(base.notes.began) >= self.wanted)
    }

    async fn append(
        &mut self,
        archive: &Archive,
        file: (&Entry, Option<u32>),
        topic: &str,
        chunk: &Chunk,
        step: &Step,
    ) -> Result<()> {
        if chunk.first.timestamp <= self.limit() {
            self.deletions.note_record(topic, chunk.newest);
        }
        let (limit, keeps_damaged) = (self.limit(), self.keeps_damaged);
        // An upload may arrive after a restore point that shows a new epoch.
        let is_outdated = self
            .base_of(topic)
            .is_some_and(|base| step.time < base.notes.began);
        let is_needed = !is_outdated && !self.is_reached();
        let Some(history) = self.open(topic, chunk.partition) else {
            return Ok(());
        };
        let appended = intact(history.append(archive, file, chunk, limit).await)?;
        if appended.is_none() && keeps_damaged && is_needed {
            history.append_unread(file.1, chunk, limit);
        } else if appended != Some(Appended::Yes) && is_needed {
            history.is_in_conflict |= appended != Some(Appended::Absent);
            let expected = if chunk.first.timestamp > limit {
                chunk.from
            } else {
                chunk.last.next()
            };
            history.expected = history.expected.max(expected);
        }
        Ok(())
    }

    fn change(&mut self, topic: &str, change: &Change, time: DateTime<Utc>) {
        match change {
            Change::Topic { partitions, config } => {
                let saved = self.topics.entry(topic.to_owned()).or_default();
                saved.config.clone_from(config);
                // A step that was read before the topic grew must not drop records. A loss resets them first.
                let used = saved
                    .partitions
                    .iter()
                    .rposition(History::has_records)
                    .map_or(0, |last| last + 1);
                saved
                    .partitions
                    .resize_with(used.max(*partitions as usize), History::default);
            }
            Change::Deleted => {
                if let Some(saved) = self.topics.remove(topic) {
                    self.deletions.add(topic, &saved.partitions, time);
                }
            }
            Change::Group { name, offsets } => {
                let group = self.groups.entry(name.clone()).or_default();
                group.insert(topic.to_owned(), offsets.clone());
                group.retain(|_, offsets| !offsets.is_empty());
                if group.is_empty() {
                    self.groups.remove(name);
                }
            }
            Change::Start { partition, offset } => {
                self.shorten((topic, *partition), time, |history| history.start = *offset);
            }
            Change::Reset { partition, last } => {
                self.shorten((topic, *partition), time, |history| history.reset(*last));
            }
            Change::Gap { partition, to } => {
                self.rebuilt = Some(time);
                self.deletions.forget_offsets();
                // The canary of a rebuilt volume begins at offset 0 again.
                if let Some(saved) = self.topics.get_mut(topic) {
                    saved.canaries = None;
                }
                if let Some(history) = self.open(topic, *partition) {
                    history.skip_to(*to);
                }
            }
            Change::Records(_) => {}
        }
    }

    /// Applies a change that may take all records from a partition.
    fn shorten(
        &mut self,
        (topic, number): (&str, u32),
        time: DateTime<Utc>,
        change: impl FnOnce(&mut History),
    ) {
        if let Some(history) = self.open(topic, number) {
            let had_records = history.has_records();
            change(history);
            if had_records && !history.has_records() {
                self.deletions.note_emptied(topic, time);
            }
        }
    }

    /// A change that was seen after the wanted time counts only for the records from before that time.
    fn change_late(&mut self, topic: &str, change: &Change, all: &[Change]) {
        // Later rounds say nothing on the records that the topic got after the last one.
        if matches!(
            change,
            Change::Deleted | Change::Reset { .. } | Change::Gap { .. }
        ) {
            let followed = self
                .completed
                .filter(|_| !self.left_out.contains_key(topic));
            let until = self.until_of(topic).max(followed).unwrap_or_default();
            self.coverage.ended.entry(topic.to_owned()).or_insert(until);
        }
        match change {
            Change::Topic { partitions, config } => {
                let mut chunks = all.iter().filter_map(Change::chunk);
                if chunks.any(|chunk| {
                    chunk.first.timestamp <= self.limit()
                        && self.partition((topic, chunk.partition)).is_none()
                }) {
                    let saved = self.topics.entry(topic.to_owned()).or_default();
                    saved.config.clone_from(config);
                    saved
                        .partitions
                        .resize_with(*partitions as usize, History::default);
                }
            }
            Change::Reset { partition, .. } | Change::Gap { partition, .. } => {
                if let Some(history) = self.open(topic, *partition) {
                    history.closed = history.expected <= history.end;
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::changes::Changes;

    #[tokio::test]
    async fn the_partitions_of_all_topics_together_are_limited() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(folder.path().to_str().unwrap()).unwrap();
        let mut changes = Changes::default();
        for name in ["a", "b"] {
            let (partitions, config) = (100_000, BTreeMap::new());
            changes.step.add(name, Change::Topic { partitions, config });
        }
        let entry = changes.write(&archive, None).await.unwrap();
        let mut state = State::default();
        let applied = state.apply(&archive, (&entry, None), &changes.step).await;
        assert!(applied.unwrap_err().to_string().contains("gives b 100000"));
    }
}
