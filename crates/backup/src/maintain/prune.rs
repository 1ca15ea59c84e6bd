//! Deletes restore points that nobody wants to keep, and the files that no other one needs.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use chrono::{DateTime, Utc};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::ObjectMeta;
use serde::Serialize;

use super::compact::compact;
use super::expiry::{Expiry, Policy};
use super::keep::Keep;
use crate::archive::journal::{self, DAY, Entry, Folders, Stamp};
use crate::archive::missed::Findings;
use crate::archive::runs::{self, Announcement, LONGEST_RUN};
use crate::archive::{
    Archive, DATA, Fingerprint, if_allowed, parse_full_path, parse_point_path, point_path,
};
use crate::format::point;
use crate::state::loss;
use crate::store::Fault;

/// The first announcement is small, because the store may be full, or may refuse to delete it. Each
/// further one names twice as many files, whose predecessors have made room for it.
const FIRST_BATCH: usize = 128;
const LARGEST_BATCH: usize = 8192;
/// Once in so long a period of the journal, a prune also looks for what earlier ones have left behind,
const SWEEP_EVERY: Stamp = 7 * DAY;
/// this far back.
const SWEEP_DEPTH: Stamp = 100 * DAY;

const NO_ROOM: &str = "nothing was deleted, because pruning must first write a small file: raise the quota, or free some space";

/// What was deleted.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Pruned {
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
pub(crate) struct Pruner<'a> {
    pub archive: &'a Archive,
    pub keep: Keep,
    /// Whose restore points and journal are pruned.
    pub backup: Option<&'a str>,
    /// It follows a backup, and no person has asked for it.
    pub is_scheduled: bool,
}

impl Pruner<'_> {
    /// Merges the journal, and deletes what has expired. Also returns the names of the other schedules.
    pub async fn prune(&self) -> Result<(Pruned, BTreeSet<String>)> {
        ensure!(
            self.keep.is_given(),
            "say what is kept, with --keep-last N, --keep-days D or both"
        );
        let merged = compact(&self.archive.pin().await?, self.backup).await;
        let pruned = self.delete_expired().await?;
        merged
            .context("the journal could not be merged, but expired restore points were deleted")?;
        Ok(pruned)
    }

    /// The same without the merge, which needs room.
    pub async fn delete_expired(&self) -> Result<(Pruned, BTreeSet<String>)> {
        let archive = &self.archive.pin().await?;
        // Before the files, so that all files of these restore points are listed.
        let names = archive.points().await?;
        if !archive.may_delete(&names).await? {
            eprintln!(
                "warning: nothing is pruned after a rebuild until the rebuilt broker is backed up, or the old one has been for three days"
            );
            let kept = names.into_iter().rev().collect();
            return Ok((
                Pruned {
                    kept,
                    ..Pruned::default()
                },
                BTreeSet::new(),
            ));
        }
        let policy = Policy {
            keep: self.keep,
            backup: self.backup,
            is_scheduled: self.is_scheduled,
        };
        let folders = Folders::of(archive, self.backup).await?;
        let mut expiry = Expiry::decide(archive, &folders, policy, names).await?;
        let Some(newest) = expiry.kept.first() else {
            bail!("there is no restore point whose files are all there")
        };
        let abandoned = archive.written(newest).await? - LONGEST_RUN;
        let mut pruned = Pruned {
            kept: expiry.kept.clone(),
            deleted: expiry.expired.clone(),
            ..Pruned::default()
        };
        delete_points_and_files(archive, &mut expiry, abandoned, &mut pruned).await?;
        if loss::protected(archive).await?.is_empty() {
            self.delete_journal(archive, &folders, expiry.journal, &mut pruned)
                .await?;
        }
        let oldest = pruned.kept.last().and_then(|name| point::time(name));
        let findings = Findings::list(archive).await?;
        if_allowed(findings.prune(oldest.unwrap_or_default()).await)?;
        delete_marks(archive, &expiry).await?;
        archive.sweep(abandoned)?;
        journal::sweep(archive, abandoned)?;
        runs::sweep(archive, abandoned).await?;
        Ok((pruned, expiry.other_schedules))
    }

    /// Deletes the journal up to the step `last`. Earlier prunes have deleted it up to `done`, unless they
    /// were killed, or a loss or a lock protected it.
    async fn delete_journal(
        &self,
        archive: &Archive,
        folders: &Folders<'_>,
        (done, last): (Stamp, Stamp),
        pruned: &mut Pruned,
    ) -> Result<()> {
        let first = match (self.is_scheduled, done / SWEEP_EVERY == last / SWEEP_EVERY) {
            (false, _) => 0,
            (true, false) => done.saturating_sub(SWEEP_DEPTH),
            (true, true) => done.saturating_sub(DAY / 8),
        };
        if last == 0 {
            return Ok(());
        }
        let mut batches = folders.stream(|_| first..=last).chunks(FIRST_BATCH);
        while let Some(batch) = batches.next().await {
            let mut entries = batch.into_iter().collect::<Result<Vec<_>>>()?;
            entries.retain(|entry| entry.last <= last);
            journal::delete(archive, &entries).await?;
            pruned.files += entries.len();
            pruned.bytes += entries.iter().map(|it| u64::from(it.bytes)).sum::<u64>();
        }
        Ok(())
    }
}

/// Deletes those of these files that no restore point needs, however young they are. Returns their size.
pub(crate) async fn delete_leftovers(archive: &Archive, mut files: Vec<Unneeded>) -> Result<u64> {
    let names = archive.points().await?;
    if files.is_empty() || !archive.may_delete(&names).await? {
        return Ok(0);
    }
    let keep_all = Policy {
        keep: Keep::default(),
        backup: None,
        is_scheduled: false,
    };
    let mut expiry =
        Expiry::decide(archive, &Folders::of(archive, None).await?, keep_all, names).await?;
    files.retain(|file| !expiry.needs(&file.path, file.fingerprint));
    let (mut rest, mut pruned) = (&files[..], Pruned::default());
    while !rest.is_empty() {
        let mut batch = &rest[..rest.len().min(FIRST_BATCH)];
        let mut announced = announce(archive, batch).await;
        if announced.as_ref().is_err_and(is_full) {
            batch = &rest[..1];
            announced = announce(archive, batch).await;
        }
        // A store without room for one path takes no restore point either that could name this file.
        let announcement = match announced {
            Err(error) if is_full(&error) => None,
            announced => Some(announced?),
        };
        delete_batch(archive, &mut expiry, &[], batch, &mut pruned).await?;
        if let Some(announcement) = announcement {
            announcement.withdraw(archive).await;
        }
        rest = &rest[batch.len()..];
    }
    Ok(pruned.bytes)
}

pub(crate) fn is_full(error: &anyhow::Error) -> bool {
    Fault::of(error) == Some(Fault::Full)
}

async fn announce(archive: &Archive, files: &[Unneeded]) -> Result<Announcement> {
    let paths: Vec<_> = files.iter().map(|file| file.path.as_str()).collect();
    Announcement::deleting(archive, &paths).await
}

/// A file of records that no kept restore point needs.
pub(crate) struct Unneeded {
    pub path: String,
    pub bytes: u64,
    pub fingerprint: Fingerprint,
}

/// Deletes files, except those that a concurrent backup has begun to use: see [`runs`]. The restore points
/// go after the first announcement, so a store that refuses it loses no point whose files would stay.
async fn delete_points_and_files(
    archive: &Archive,
    expiry: &mut Expiry,
    abandoned: DateTime<Utc>,
    pruned: &mut Pruned,
) -> Result<()> {
    let mut points = expiry.expired.clone();
    if points.is_empty() && !expiry.has_unneeded_files() {
        return Ok(());
    }
    let (mut listing, mut size) = (archive.list(DATA).fuse().boxed(), FIRST_BATCH);
    loop {
        let files = next_batch(&mut listing, size, expiry, abandoned).await?;
        if files.is_empty() && points.is_empty() {
            return Ok(());
        }
        let announcement = match announce(archive, &files).await {
            Err(error) if is_full(&error) && size == FIRST_BATCH => {
                return Err(error.context(NO_ROOM));
            }
            announced => announced?,
        };
        let deleted = delete_batch(
            archive,
            expiry,
            &std::mem::take(&mut points),
            &files,
            pruned,
        )
        .await;
        // After any other failure, a deletion may still be under way.
        if deleted
            .as_ref()
            .err()
            .is_none_or(|it| Fault::of(it) == Some(Fault::Forbidden))
        {
            announcement.withdraw(archive).await;
        }
        deleted?;
        size = LARGEST_BATCH.min(2 * size);
    }
}

async fn next_batch(
    listing: &mut BoxStream<'_, Result<(String, ObjectMeta)>>,
    size: usize,
    expiry: &Expiry,
    abandoned: DateTime<Utc>,
) -> Result<Vec<Unneeded>> {
    let mut files = Vec::new();
    while files.len() < size
        && let Some((below, meta)) = listing.try_next().await?
    {
        let path = format!("{DATA}/{below}");
        let Some((of, epoch, file)) = parse_full_path(&path) else {
            continue;
        };
        let fingerprint = Fingerprint::of(of, epoch, &file);
        // Files that no restore point ever named are those of a run that is under way, or was killed
        // and is continued by the next.
        let is_due = expiry.released.contains(&fingerprint) || meta.last_modified < abandoned;
        if is_due && !expiry.needs(&path, fingerprint) {
            files.push(Unneeded {
                path,
                bytes: meta.size,
                fingerprint,
            });
        }
    }
    Ok(files)
}

async fn delete_batch(
    archive: &Archive,
    expiry: &mut Expiry,
    points: &[String],
    files: &[Unneeded],
    pruned: &mut Pruned,
) -> Result<()> {
    // The oldest first, or a run that is killed could leave one that seems to be the last before a loss.
    for name in points.iter().rev() {
        let deleted = archive.delete(&point_path(name)).await;
        if expiry.given_up.contains(name) {
            // It expires early, so it may still be locked.
            if_allowed(deleted)?;
        } else {
            deleted?;
        }
        expiry.markers.delete(archive, name).await?;
    }
    expiry
        .spare_new_points(archive, &expiry.given_up.clone())
        .await?;
    for file in files {
        if expiry.needs(&file.path, file.fingerprint) {
            continue;
        }
        match archive.delete(&file.path).await {
            Ok(()) => {
                pruned.files += 1;
                pruned.bytes += file.bytes;
            }
            // A later prune deletes it when its lock has ended.
            Err(error)
                if Fault::of(&error) == Some(Fault::Forbidden)
                    && expiry.may_be_young(file.fingerprint) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Deletes the marks of damaged files that are gone, and that no restore point names.
async fn delete_marks(archive: &Archive, expiry: &Expiry) -> Result<()> {
    for path in expiry.marks.paths() {
        let is_obsolete = if let Some((of, epoch, file)) = parse_full_path(path) {
            !expiry.needs(path, Fingerprint::of(of, epoch, &file))
        } else if let Some(name) = parse_point_path(path) {
            !expiry.kept.iter().any(|kept| kept == name)
        } else {
            Entry::of_path(path).is_some_and(|entry| entry.last <= expiry.journal.1)
        };
        if is_obsolete && archive.is_gone(path).await {
            expiry.marks.delete(archive, path).await?;
        }
    }
    Ok(())
}
