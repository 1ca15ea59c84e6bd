//! Chooses the restore points that a state builds on, and reads no others.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use futures::StreamExt;

use super::replay::State;
use crate::archive::manifest::{Manifest, Schedules};
use crate::archive::runs::LONGEST_RUN;
use crate::archive::{Archive, Damaged};
use crate::format::point;

/// Collects the first restore point of each schedule, until one of them has all topics.
#[derive(Default)]
struct Search {
    state: State,
    /// The names of these restore points, with their schedules.
    found: BTreeMap<String, Option<String>>,
    is_done: bool,
    has_met_damage: bool,
}

impl Search {
    /// Reads up to the first intact restore point, and returns the names after it. That one is usually
    /// enough, so nothing is fetched ahead.
    async fn begin(archive: &Archive, names: Vec<String>) -> Result<(Self, Vec<String>)> {
        let (mut search, mut names) = (Self::default(), names.into_iter());
        while search.found.is_empty()
            && let Some(name) = names.next()
        {
            let read = Manifest::read(archive, &name).await;
            search.add(name, read)?;
        }
        Ok((search, names.collect()))
    }

    /// Reads on. If the `schedules` of these restore points are known, it stops when it has them all.
    async fn finish(
        &mut self,
        archive: &Archive,
        names: Vec<String>,
        schedules: Option<BTreeSet<Option<String>>>,
    ) -> Result<()> {
        let mut manifests = Manifest::read_all(archive, names).await;
        while !self.is_done
            && schedules
                .as_ref()
                .is_none_or(|all| all.iter().any(|it| !self.has(it.as_deref())))
            && let Some((name, read)) = manifests.next().await
        {
            self.add(name, read)?;
        }
        Ok(())
    }

    fn has(&self, schedule: Option<&str>) -> bool {
        self.found.values().any(|it| it.as_deref() == schedule)
    }

    fn add(&mut self, name: String, read: Result<Manifest>) -> Result<()> {
        let manifest = match read {
            Err(error) if error.is::<Damaged>() => {
                if self.found.is_empty() {
                    self.state.damaged_point.get_or_insert(error.to_string());
                }
                self.has_met_damage = true;
                return Ok(());
            }
            read => read?,
        };
        if manifest.legacy && !self.found.is_empty() {
            self.is_done = true;
        } else if !self.has(manifest.notes.backup.as_deref()) {
            self.is_done = manifest.notes.choice.is_everything();
            self.found.insert(name, manifest.notes.backup.clone());
            self.state.add_point(manifest);
        }
        Ok(())
    }

    /// Those of the `earlier` restore points that can be the newest of another schedule, according to
    /// the notes of the first one. `None`: it has no such notes, or they name a point that is gone.
    fn candidates(&self, earlier: &[String]) -> Option<Vec<String>> {
        let noted = self.state.bases.first()?.notes.schedules.as_ref()?;
        let mut others = noted.newest.clone();
        others.retain(|_, schedule| !self.has(schedule.as_deref()));
        let candidates = earlier.iter().filter(|name| {
            others.contains_key(*name)
                || **name >= noted.known_before && !noted.known.contains(*name)
        });
        let all_exist = others.keys().all(|name| earlier.contains(name));
        all_exist.then(|| candidates.cloned().collect())
    }
}

impl State {
    /// The last of these restore points. If it leaves topics out, also the last of each other schedule.
    pub(super) async fn of_last_points(archive: &Archive, names: &[String]) -> Result<Self> {
        let newest_first = || names.iter().rev().cloned().collect();
        let (mut search, mut earlier) = Search::begin(archive, newest_first()).await?;
        if let Some(candidates) = search.candidates(&earlier) {
            search.finish(archive, candidates, None).await?;
            earlier.clear();
            // The notes do not say which restore point stands in for a damaged one.
            if search.has_met_damage {
                (search, earlier) = Search::begin(archive, newest_first()).await?;
            }
        }
        search.finish(archive, earlier, None).await?;
        if !search.is_done && !search.has_met_damage {
            let newest = search.state.bases.first().map(|base| base.time);
            let known_before = newest
                .map(|time| point::name(time - LONGEST_RUN))
                .unwrap_or_default();
            search.state.schedules = Some(Schedules {
                newest: search.found,
                known: names
                    .iter()
                    .filter(|it| **it >= known_before)
                    .cloned()
                    .collect(),
                known_before,
            });
        }
        Ok(search.state)
    }

    /// The same for the first restore points after `skipped` ones.
    pub(super) async fn of_next_points(
        archive: &Archive,
        names: &[String],
        skipped: usize,
    ) -> Result<Self> {
        let (mut search, later) = Search::begin(archive, names[skipped..].to_vec()).await?;
        if !search.is_done
            && let Some(first) = later.first()
        {
            let known = Self::of_last_points(archive, names).await?.schedules;
            let schedules = known.map(|mut it| it.newest.split_off(first).into_values().collect());
            search.finish(archive, later, schedules).await?;
        }
        Ok(search.state)
    }
}
