//! Deletes restore points that nobody wants to keep, and the files that no other one needs.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context, Result, bail, ensure};
use chrono::{Duration, Utc};
use clap::Args;
use futures::TryStreamExt;
use object_store::ObjectMeta;
use serde::Serialize;

use super::compact::compact;
use crate::archive::generations::Generations;
use crate::archive::journal::{self, Entry, Stamp};
use crate::archive::manifest::{Manifest, Notes};
use crate::archive::missed::Findings;
use crate::archive::runs::{self, Announcement, LONGEST_RUN};
use crate::archive::superseded::Superseded;
use crate::archive::{Archive, DATA, Damaged, parse_path, point_path};
use crate::format::point::{self, name};
use crate::state::loss::{self, Markers};

/// So long after an archive got its owner, even a monthly schedule has noted its retention in it.
const ALL_SCHEDULES_KNOWN: Duration = Duration::days(32);

/// What is kept: a point that either of the two keeps.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Keep {
    /// Delete restore points, but not so many, the newest
    #[arg(long, value_name = "N")]
    pub keep_last: Option<usize>,
    /// Delete restore points, but not those of so many days
    #[arg(long, value_name = "D")]
    pub keep_days: Option<u32>,
}

impl Keep {
    /// Whether anything is said. Without, nothing is deleted.
    pub fn is_given(self) -> bool {
        self.keep_last.is_some() || self.keep_days.is_some()
    }

    /// Whether it keeps a restore point that so many `newer` ones follow.
    fn keeps(self, point: &str, newer: usize) -> bool {
        !self.is_given() || newer < self.keep_last.unwrap_or(0) || is_within(self.keep_days, point)
    }
}

fn is_within(days: Option<u32>, point: &str) -> bool {
    days.map(|days| Utc::now().checked_sub_signed(Duration::days(days.into())))
        .is_some_and(|oldest| *point >= *name(oldest.unwrap_or_default()))
}

/// What was deleted.
#[derive(Debug, Default, Serialize)]
pub struct Pruned {
    /// Restore points that are left,
    pub kept: Vec<String>,
    /// and those that are gone.
    pub deleted: Vec<String>,
    /// Files that went with them,
    pub files: usize,
    /// and their size.
    pub bytes: u64,
}

/// Deletes what is not kept. The newest point whose files are all there stays in any case, and so
/// do those that [`loss`] protects. Files that no backup wrote are never deleted.
///
/// The restore points of named backups stay.
pub async fn prune(archive: &Archive, keep: Keep) -> Result<Pruned> {
    Pruner {
        archive,
        keep,
        backup: None,
        is_scheduled: false,
    }
    .prune()
    .await
}

pub(crate) struct Pruner<'a> {
    pub archive: &'a Archive,
    pub keep: Keep,
    /// Whose restore points and journal are pruned.
    pub backup: Option<&'a str>,
    /// It follows a backup, and no person has asked for it.
    pub is_scheduled: bool,
}

struct Listed {
    name: String,
    /// `None`: its schedule is unknown, because an earlier release wrote it or it is damaged.
    notes: Option<Notes>,
    is_damaged: bool,
    /// All its files exist.
    is_whole: bool,
    journal: Stamp,
}

impl Listed {
    fn may_belong_to(&self, backup: Option<&str>) -> bool {
        self.notes
            .as_ref()
            .is_none_or(|notes| notes.backup.as_deref() == backup)
    }

    /// Each attempt of a failing Job writes a restore point. These must not displace complete ones.
    fn counts_for(&self, backup: Option<&str>) -> bool {
        self.may_belong_to(backup) && self.notes.as_ref().is_none_or(|notes| !notes.failed)
    }
}

type Files = BTreeMap<String, ObjectMeta>;

impl Pruner<'_> {
    pub async fn prune(&self) -> Result<Pruned> {
        let archive = &self.archive.pin().await?;
        ensure!(
            self.keep.is_given(),
            "say what is kept, with --keep-last N, --keep-days D or both"
        );
        compact(archive, self.backup).await?;
        // Before the files, so that all files of these restore points are listed.
        let names = archive.points().await?;
        if !archive.may_delete(&names).await? {
            eprintln!(
                "warning: nothing is pruned after a rebuild until the rebuilt broker is backed up, or the old one has been for three days"
            );
            return Ok(Pruned {
                kept: names.into_iter().rev().collect(),
                ..Pruned::default()
            });
        }
        let mut files: Files = archive
            .list(DATA)
            .try_filter(|(path, _)| std::future::ready(parse_path(path).is_some()))
            .map_ok(|(path, meta)| (format!("{DATA}/{path}"), meta))
            .try_collect()
            .await?;
        let points = list(archive, &names, &files).await?;
        let mut entries =
            journal::list(archive, |entry| entry.backup.as_deref() == self.backup).await?;
        let markers = Markers::read(archive).await?;
        let mut pruned = self.select(&points, &names, &markers, &entries).await?;
        let Some(newest) = pruned.kept.first() else {
            bail!("there is no restore point whose files are all there")
        };
        let abandoned = archive.written(newest).await? - LONGEST_RUN;

        spare(archive, &pruned.kept, &mut files).await.context(
            "nothing was deleted, because the files that restore points need are unknown",
        )?;
        let mut released = HashSet::new();
        // The oldest first, or a run that is killed could leave one that seems to be the last before a loss.
        for name in pruned.deleted.iter().rev() {
            if let Some(manifest) = Manifest::read_intact(archive, name).await? {
                released.extend(manifest.files().filter(|path| files.contains_key(path)));
            }
            archive.delete(&point_path(name)).await?;
            markers.delete(archive, name).await?;
        }
        // Files that no restore point ever named are those of a run that is under way, or was killed
        // and is continued by the next.
        files.retain(|path, meta| released.contains(path) || meta.last_modified < abandoned);
        delete_files(archive, files, &mut pruned).await?;

        let own = points
            .iter()
            .filter(|point| point.may_belong_to(self.backup) && pruned.kept.contains(&point.name));
        let oldest = own.map(|point| point.journal).min().unwrap_or(0);
        entries.retain(|entry| entry.last <= oldest);
        if loss::protected(archive).await?.is_empty() {
            journal::delete(archive, &entries).await?;
            pruned.files += entries.len();
            pruned.bytes += entries
                .iter()
                .map(|entry| u64::from(entry.bytes))
                .sum::<u64>();
        }
        let oldest = pruned.kept.last().and_then(|name| point::time(name));
        let findings = Findings::list(archive).await?;
        findings.prune(oldest.unwrap_or_default()).await?;
        archive.sweep(abandoned)?;
        journal::sweep(archive, abandoned)?;
        runs::sweep(archive, abandoned).await?;
        Ok(pruned)
    }

    /// Decides which restore points stay.
    async fn select(
        &self,
        points: &[Listed],
        names: &[String],
        markers: &Markers,
        entries: &[Entry],
    ) -> Result<Pruned> {
        let owned_since = Generations::list(self.archive).await?.owned_since();
        let knows_all = owned_since.is_some_and(|since| Utc::now() - since > ALL_SCHEDULES_KNOWN);
        let mut pruned = Pruned::default();
        let mut has_whole = false;
        // How far the journal was at the next restore point, if the retention keeps that one.
        let mut next_kept = None;
        for (number, point) in points.iter().enumerate().rev() {
            let name = point.name.clone();
            if !point.may_belong_to(self.backup) {
                pruned.kept.push(name);
                continue;
            }
            let is_recent = self.is_recent(point, &points[number + 1..], knows_all);
            let is_protected = markers.protects(&name)
                || (!is_recent
                    && markers
                        .detect(self.archive, &name, &names[number + 1..])
                        .await?);
            // Records that only the journal has, such as those of a deleted topic, need the point before.
            let is_base = next_kept.is_some_and(|next| {
                entries.iter().any(|entry| {
                    entry.has_records() && point.journal < entry.last && entry.last <= next
                })
            });
            next_kept = is_recent.then_some(point.journal);
            // If files of it are missing, an older one has the last copy of their records.
            has_whole &= !is_protected;
            if is_recent
                || is_protected
                || is_base
                || !has_whole && (point.is_whole || point.is_damaged)
            {
                has_whole |= point.is_whole;
                pruned.kept.push(name);
            } else {
                pruned.deleted.push(name);
            }
        }
        Ok(pruned)
    }

    fn is_recent(&self, point: &Listed, later: &[Listed], knows_all_schedules: bool) -> bool {
        let kept_by = |backup: Option<&str>, keep: Keep| {
            keep.keeps(
                &point.name,
                later
                    .iter()
                    .filter(|later| later.counts_for(backup))
                    .count(),
            )
        };
        if kept_by(self.backup, self.keep) {
            return true;
        }
        if let Some(notes) = &point.notes {
            // Schedules without names cannot be told apart, so each respects the days of the others.
            return self.is_scheduled
                && self.backup.is_none()
                && is_within(notes.keep_days, &point.name);
        }
        // It may be any schedule's, so all must agree, each by its newest retention.
        let notes = later
            .iter()
            .filter_map(|later| later.notes.as_ref())
            .filter(|notes| notes.broker.is_some());
        let schedules: BTreeMap<_, _> = notes
            .map(|notes| {
                (
                    notes.backup.as_deref(),
                    Keep {
                        keep_last: notes.keep_last,
                        keep_days: notes.keep_days,
                    },
                )
            })
            .collect();
        let is_wanted = schedules
            .into_iter()
            .any(|(backup, keep)| kept_by(backup, keep));
        self.is_scheduled && (is_wanted || self.backup.is_some() && !knows_all_schedules)
    }
}

async fn list(archive: &Archive, names: &[String], files: &Files) -> Result<Vec<Listed>> {
    let mut points = Vec::new();
    for name in names {
        let manifest = Manifest::read_intact(archive, name).await?;
        points.push(Listed {
            name: name.clone(),
            is_damaged: manifest.is_none(),
            is_whole: manifest
                .as_ref()
                .is_some_and(|manifest| manifest.files().all(|path| files.contains_key(&path))),
            journal: manifest
                .as_ref()
                .map_or(0, |manifest| manifest.notes.journal),
            notes: manifest
                .filter(|manifest| !manifest.legacy)
                .map(|manifest| manifest.notes),
        });
    }
    Ok(points)
}

/// Removes from `files` those that these restore points name, or superseded ones.
async fn spare(archive: &Archive, points: &[String], files: &mut Files) -> Result<()> {
    let late = Superseded::list(archive).await?.into_values();
    let mut names: Vec<_> = late.flat_map(|late| late.points).collect();
    names.extend_from_slice(points);
    for name in &names {
        match Manifest::read(archive, name).await {
            // A concurrent run has pruned it.
            Err(error) if error.is::<Damaged>() && !archive.points().await?.contains(name) => {}
            manifest => manifest?.files().for_each(|path| drop(files.remove(&path))),
        }
    }
    Ok(())
}

/// Deletes the files, except those that a concurrent backup has begun to use: see [`runs`].
async fn delete_files(archive: &Archive, mut files: Files, pruned: &mut Pruned) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let paths: Vec<_> = files.keys().map(String::as_str).collect();
    let announcement = Announcement::deleting(archive, &paths).await?;
    // All of them, because a new restore point may have the name of one that was pruned meanwhile.
    spare(archive, &archive.points().await?, &mut files).await?;
    for (path, meta) in &files {
        archive.delete(path).await?;
        pruned.files += 1;
        pruned.bytes += meta.size;
    }
    announcement.withdraw(archive).await;
    Ok(())
}
