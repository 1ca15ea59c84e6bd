//! Finds missing files of the journal: each step and each restore point names the step before it.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::archive::journal::{self, Entry, Stamp, Step};
use crate::archive::manifest::Manifest;
use crate::archive::{Archive, point_path};

#[derive(Default)]
pub(super) struct Links {
    /// The steps that must exist, each with the first file that names it.
    named: BTreeMap<Stamp, String>,
    /// The oldest restore point of each schedule with its step. That schedule has pruned its journal up to there.
    oldest: BTreeMap<Option<String>, (String, Stamp)>,
    /// A restore point without notes names no step, and has a time in its place.
    last_assumed: Stamp,
    /// The last step of the previous file.
    previous: Stamp,
}

impl Links {
    /// Takes the restore points, the oldest first.
    pub fn add_point(
        &mut self,
        Manifest {
            point,
            notes,
            legacy,
        }: &Manifest,
    ) {
        if *legacy {
            self.last_assumed = notes.journal;
        }
        self.oldest
            .entry(notes.backup.clone())
            .or_insert((point.name(), notes.journal));
        self.named
            .entry(notes.journal)
            .or_insert_with(|| point_path(&point.name()));
    }

    pub fn add_steps(&mut self, entry: &Entry, steps: &[Step]) {
        for step in steps {
            // A journal has too many steps to keep all links in memory.
            if step.after != self.previous {
                self.named.insert(step.after, entry.path());
            }
            self.previous = step.stamp;
        }
    }

    /// Describes each missing file. `listed` are the files that were there when the check began.
    pub async fn missing(mut self, archive: &Archive, listed: &[Entry]) -> Result<Vec<String>> {
        let pruned = self
            .oldest
            .values()
            .map(|(_, stamp)| *stamp)
            .fold(self.last_assumed, Stamp::max);
        let has = |entries: &[Entry], stamp: &Stamp| {
            entries
                .iter()
                .any(|it| (it.first..=it.last).contains(stamp))
        };
        self.named
            .retain(|stamp, _| *stamp > pruned && !has(listed, stamp));
        if self.named.is_empty() {
            return Ok(Vec::new());
        }
        // A listing can miss a file that is merged meanwhile, and a prune may have deleted more by now.
        let (again, points) = (
            journal::list(archive, journal::ALL).await?,
            archive.points().await?,
        );
        let is_unpruned = self.oldest.values().all(|(name, _)| points.contains(name));
        self.named
            .retain(|stamp, _| is_unpruned && !has(&again, stamp));
        Ok(self
            .named
            .values()
            .map(|path| journal::missing_before(path))
            .collect())
    }
}
