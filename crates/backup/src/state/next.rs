//! Completes a state at a wanted time from the restore points after it.

use std::collections::HashMap;

use anyhow::Result;
use chrono::{DateTime, Utc};
use futures::TryStreamExt;

use super::coverage::holes_in_point;
use super::history::History;
use super::loss::Markers;
use super::replay::State;
use crate::archive::{Archive, BYTES_AHEAD, ahead};

impl State {
    /// Takes from the `next` restore points what the journal never had, or has no more.
    pub(super) async fn continue_with(
        &mut self,
        archive: &Archive,
        next: Self,
        wanted: DateTime<Utc>,
    ) -> Result<()> {
        for base in self.bases.iter().chain(&next.bases) {
            self.coverage
                .add_point(base.notes.began, &base.notes.choice);
        }
        let held_since = next.bases.iter().filter_map(|it| it.notes.held_since).min();
        let reused = self.reused_in(archive, &next).await?;
        self.deletions.forget_offsets_of(&reused);
        let mut known = HashMap::new();
        for (name, later) in &next.topics {
            let topic = self.topics.entry(name.clone()).or_default();
            let count = topic.partitions.len();
            if count == 0 {
                topic.config.clone_from(&later.config);
            }
            topic
                .partitions
                .resize_with(count.max(later.partitions.len()), History::default);
            known.insert(name, count);
        }
        self.add_records(archive, &next, wanted).await?;
        if !next.bases.is_empty() {
            self.note_dropped();
        }
        self.note_deleted(&next, wanted);
        for (name, topic) in &mut self.topics {
            // Only a record shows that a partition existed at the wanted time.
            if let Some(&known) = known.get(name)
                && topic.partitions[known..]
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
            } else if self.is_closed_by(archive, &next).await? {
                self.until = self.until.max(held_since.or(Some(wanted)));
            }
        }
        self.until = self.until.min(Some(wanted));
        Ok(())
    }

    /// False if a partition was deleted or lost, because the `next` restore points say nothing on it.
    async fn is_closed_by(&self, archive: &Archive, next: &Self) -> Result<bool> {
        let is_closed = self.partitions().all(|(_, history)| history.closed);
        Ok(match self.bases.first().zip(next.bases.first()) {
            Some((from, to)) if is_closed => !Markers::read(archive)
                .await?
                .any_between(&from.name(), &to.name()),
            _ => is_closed,
        })
    }

    /// Adds the records of the `next` restore points up to the wanted time, and notes those that they lack.
    async fn add_records(
        &mut self,
        archive: &Archive,
        next: &Self,
        wanted: DateTime<Utc>,
    ) -> Result<()> {
        let mut needs = HashMap::new();
        for (of, later) in next.partitions() {
            let expected = self.partition(of).map_or(0, |history| history.expected);
            let to = if self.was_read(of.0) {
                expected
            } else {
                u64::MAX
            };
            let is_compacted = self.is_compacted(of.0) || next.is_compacted(of.0);
            needs.insert(
                (of.0.to_owned(), of.1),
                (of, later, self.saved_to(of, later.end)..to, is_compacted),
            );
        }
        let mut jobs = Vec::new();
        for ((topic, number), history) in self.partitions_mut() {
            let Some((of, later, needed, is_compacted)) = needs.remove(&(topic.to_owned(), number))
            else {
                continue;
            };
            jobs.push((later.largest_file(), async move {
                let end = history
                    .continue_with(archive, of, later, wanted.timestamp_millis())
                    .await?;
                let needed = needed.start..needed.end.min(end.unwrap_or(0));
                anyhow::Ok((
                    of,
                    holes_in_point(history, later, needed, is_compacted),
                    history.expected,
                ))
            }));
        }
        let found: Vec<_> = ahead(BYTES_AHEAD, jobs.into_iter()).try_collect().await?;
        for (of, holes, in_journal) in found {
            if holes.first().is_some_and(|hole| hole.start < in_journal) {
                self.coverage.distrust_rounds();
            }
            self.coverage.add_lacks(of, holes);
        }
        Ok(())
    }

    /// Notes the records that the journal shows, and that neither it nor the next restore points have. A merge has
    /// dropped them in favour of a restore point that is gone.
    fn note_dropped(&mut self) {
        let mut dropped = Vec::new();
        for ((topic, number), history) in self.partitions_mut() {
            if !history.closed && !history.is_in_conflict && history.expected > history.end {
                dropped.push((topic.to_owned(), number, history.end..history.expected));
                history.expected = history.end;
            }
        }
        for (topic, number, offsets) in dropped {
            self.coverage.distrust_rounds();
            self.coverage.add_lacks((&topic, number), Some(offsets));
        }
    }

    /// Notes what was saved of topics that were deleted after the wanted time, and has left the archive.
    fn note_deleted(&mut self, next: &Self, wanted: DateTime<Utc>) {
        for (topic, deletion) in &next.deletions.by_topic {
            if deletion.until < wanted || next.topics.contains_key(topic) || self.was_read(topic) {
                continue;
            }
            for (number, &end) in (0..).zip(&deletion.ends) {
                let of = (topic.as_str(), number);
                if self.partition(of).is_none_or(|history| !history.closed) {
                    self.coverage
                        .add_lacks(of, Some(self.saved_to(of, end)..end));
                }
            }
        }
    }
}
