//! Finds the restore points and the files of the journal that make up a state.

use std::collections::HashSet;

use anyhow::Result;
use chrono::{DateTime, Duration, Utc};
use futures::StreamExt;

use super::history::History;
use super::replay::State;
use crate::archive::journal::{self, Change, Entry};
use crate::archive::manifest::Manifest;
use crate::archive::{Archive, Damaged};
use crate::format::point;

/// The journal is read this far beyond the wanted time: the broker dates a record before it
/// acknowledges it, and by its own clock.
const CLOCK_SKEW: Duration = Duration::minutes(1);

impl State {
    /// The newest state, for a run that continues it. Damage is left out, so that it is saved again.
    pub async fn newest(archive: &Archive) -> Result<Self> {
        Ok(Self::load(archive, None, false).await?.0)
    }

    /// Only the records in these files, without a restore point before them.
    pub(super) async fn of_journal(archive: &Archive, entries: &[Entry]) -> Result<Self> {
        let mut state = Self::default();
        let mut headers = journal::steps(archive, entries);
        for (position, entry) in (0..).zip(entries) {
            for mut step in headers.next().await.transpose()?.unwrap_or_default() {
                for changes in step.topics.values_mut() {
                    changes.retain(|it| matches!(it, Change::Topic { .. } | Change::Records(_)));
                    for change in changes {
                        if let Change::Records(chunk) = change {
                            // The records before it need not be there.
                            chunk.from = 0;
                        }
                    }
                }
                state.apply(archive, (entry, Some(position)), &step).await?;
            }
        }
        for (_, history) in state.partitions_mut() {
            if !history.pieces.is_empty() {
                let first = history.read(archive, entries, 0).await?;
                history.start = first.first().map_or(0, |record| record.offset);
            }
        }
        Ok(state)
    }

    /// Also returns the files that were replayed. Only a `readable` state notes where each record is.
    pub(super) async fn load(
        archive: &Archive,
        wanted: Option<DateTime<Utc>>,
        readable: bool,
    ) -> Result<(Self, Vec<Entry>)> {
        let archive = &archive.pin().await?;
        let mut names = archive.points().await?;
        loop {
            let loaded = Self::load_from(archive, &names, wanted, readable).await;
            // A backup that ended meanwhile may have compacted the journal while it was read.
            let now = archive.points().await?;
            if now == names
                && let Some(loaded) = loaded?
            {
                return Ok(loaded);
            }
            names = now;
        }
    }

    /// `None`: the journal changed while it was read.
    async fn load_from(
        archive: &Archive,
        names: &[String],
        wanted: Option<DateTime<Utc>>,
        readable: bool,
    ) -> Result<Option<(Self, Vec<Entry>)>> {
        let (before, after) = match wanted {
            Some(wanted) => names.split_at(began_until(archive, names, wanted).await?),
            None => (names, &[][..]),
        };
        let mut state = Self::of_points(archive, before.iter().rev()).await?;
        let next = Self::of_points(archive, after.iter()).await?;
        state.wanted = wanted;
        for (of, history) in state.partitions_mut() {
            if history.base.error.is_some() {
                history.end = history.next();
            }
            if let Some(wanted) = wanted {
                history.cut(archive, of, wanted.timestamp_millis()).await?;
            }
        }
        if !next.bases.is_empty() {
            let choices = next.bases.iter().map(|base| base.notes.choice.clone());
            state.next_points = Some((next.newest, choices.collect()));
        }
        let is_before_next = |entry: &Entry| entry.first <= next.newest || !next.covers(entry);
        let entries =
            journal::list(archive, |entry| state.lacks(entry) && is_before_next(entry)).await?;
        state.replay(archive, &entries, readable).await?;
        // A listing can miss files that are written or merged meanwhile, which would look like damage.
        if state.broken.is_some() || !next.bases.is_empty() {
            let was_due = |entry: &Entry| {
                is_before_next(entry) && entry.first <= state.newest.max(next.newest)
            };
            if journal::list(archive, |entry| state.lacks(entry) && was_due(entry))
                .await?
                .iter()
                .ne(entries.iter().filter(|entry| was_due(entry)))
            {
                return Ok(None);
            }
        }
        if let Some(wanted) = wanted {
            state.continue_with(archive, next, wanted).await?;
        }
        state.broken = state.broken.take().or(state.hole());
        Ok(Some((state, entries)))
    }

    /// The first of these restore points. If it leaves topics out, also the first of each other
    /// schedule.
    async fn of_points(archive: &Archive, names: impl Iterator<Item = &String>) -> Result<Self> {
        let (mut state, mut schedules) = (Self::default(), HashSet::new());
        for name in names {
            let manifest = match Manifest::read(archive, name).await {
                Err(error) if error.is::<Damaged>() => {
                    if state.bases.is_empty() {
                        state.damaged_point.get_or_insert(error.to_string());
                    }
                    continue;
                }
                manifest => manifest?,
            };
            if manifest.legacy && !state.bases.is_empty() {
                break;
            }
            if schedules.insert(manifest.notes.backup.clone()) {
                let has_all = manifest.notes.choice.is_everything();
                state.add_point(manifest);
                if has_all {
                    break;
                }
            }
        }
        Ok(state)
    }

    /// Whether one of the restore points has chosen all topics that a file may hold.
    fn covers(&self, entry: &Entry) -> bool {
        self.bases
            .iter()
            .any(|base| base.notes.backup == entry.backup || base.notes.choice.is_everything())
    }

    /// Whether a file may hold something that the restore points do not.
    fn lacks(&self, entry: &Entry) -> bool {
        let own = self
            .bases
            .iter()
            .find(|base| base.notes.backup == entry.backup);
        own.or(self.bases.last())
            .is_none_or(|base| entry.last > base.notes.journal)
    }

    async fn replay(&mut self, archive: &Archive, entries: &[Entry], readable: bool) -> Result<()> {
        let (in_points, mut applied) = (self.applied, HashSet::new());
        let mut headers = journal::steps(archive, entries);
        for (position, entry) in (0..).zip(entries) {
            self.newest = self.newest.max(entry.last);
            let steps = match headers.next().await.transpose() {
                Err(error) if error.is::<Damaged>() => {
                    self.break_off(error.to_string());
                    continue;
                }
                steps => steps?.unwrap_or_default(),
            };
            for step in steps {
                if step.after > in_points && !applied.contains(&step.after) {
                    self.break_off(format!(
                        "the file of the journal before {} is missing",
                        entry.path()
                    ));
                // A compaction that was killed leaves steps twice.
                } else if applied.insert(step.stamp) {
                    self.apply(archive, (entry, readable.then_some(position)), &step)
                        .await?;
                }
                if step
                    .complete
                    .zip(self.wanted)
                    .is_some_and(|(complete, wanted)| complete - wanted > CLOCK_SKEW)
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn break_off(&mut self, why: String) {
        if !self.is_reached() {
            self.broken.get_or_insert(why);
        }
    }

    /// Takes from the `next` restore points what the journal never had, or has no more.
    async fn continue_with(
        &mut self,
        archive: &Archive,
        next: Self,
        wanted: DateTime<Utc>,
    ) -> Result<()> {
        let held_since = next.bases.iter().filter_map(|it| it.notes.held_since).min();
        for (name, later) in next.topics {
            let topic = self.topics.entry(name.clone()).or_default();
            let known = topic.partitions.len();
            if known == 0 {
                topic.config = later.config;
            }
            topic
                .partitions
                .resize_with(known.max(later.partitions.len()), History::default);
            for ((number, history), later) in (0..).zip(&mut topic.partitions).zip(later.partitions)
            {
                history
                    .continue_with(archive, (&name, number), later, wanted.timestamp_millis())
                    .await?;
            }
            // Only a record shows that a partition existed at the wanted time.
            if topic.partitions[known..]
                .iter()
                .all(|history| history.records() == 0)
            {
                topic.partitions.truncate(known);
            }
        }
        self.topics.retain(|_, topic| !topic.partitions.is_empty());
        if !next.bases.is_empty() && self.hole().is_none() {
            self.until = self.until.max(self.completed);
            if let Some(why) = self.broken.take().filter(|_| !self.bases.is_empty()) {
                eprintln!(
                    "warning: {why}; records that the broker deleted before the next restore point may be missing"
                );
            } else if self.partitions().all(|(_, history)| history.closed) {
                // Otherwise a partition was deleted or lost, and the next restore point says nothing on it.
                self.until = self.until.max(held_since.or(Some(wanted)));
            }
        }
        self.until = self.until.min(Some(wanted));
        Ok(())
    }
}

/// How many of the restore points began at or before a time.
async fn began_until(archive: &Archive, names: &[String], time: DateTime<Utc>) -> Result<usize> {
    let mut count = names.partition_point(|name| *name < point::name(time));
    while let Some(name) = names.get(count)
        && let Some(manifest) = Manifest::read_intact(archive, name).await?
        && manifest.notes.began.timestamp_millis() <= time.timestamp_millis()
    {
        count += 1;
    }
    Ok(count)
}
