//! Keeps concurrent runs from harming each other without a lock, which a killed run would hold and a
//! stalled one would outlive.
//!
//! Each side writes first and looks for the other side afterwards, so at least one sees the other. A
//! prune announces the files it will delete, then looks for new restore points. A backup writes its
//! restore point, then looks for announcements.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use anyhow::Result;
use chrono::{DateTime, Duration, Utc};
use futures::TryStreamExt;

use super::files::{Archive, if_allowed, intact};
use crate::format::point;

const RUNS: &str = "runs";
const DELETING: &str = "deleting";
const NAMING: &str = "naming";
/// No run is expected to go on after this time. What it left behind can then be deleted.
pub(crate) const LONGEST_RUN: Duration = Duration::days(3);

pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}

/// A file `runs/TIME.ID.KIND`.
pub(crate) struct Announcement(String);

impl Announcement {
    async fn write(
        archive: &Archive,
        time: DateTime<Utc>,
        kind: &str,
        text: String,
    ) -> Result<Self> {
        let path = format!("{RUNS}/{}.{:016x}.{kind}", point::name(time), random());
        archive.put(&path, (text + "\n").into()).await?;
        Ok(Self(path))
    }

    pub async fn deleting(archive: &Archive, files: &[&str]) -> Result<Self> {
        Self::write(archive, Utc::now(), DELETING, files.join("\n")).await
    }

    /// Reserves the name of a restore point, unless another run wants it too. Not every store can
    /// create a file atomically, and two schedules often start in the same second.
    pub async fn naming(archive: &Archive, time: DateTime<Utc>) -> Result<Option<Self>> {
        let own = Self::write(archive, time, NAMING, String::new()).await?;
        let name = point::name(time);
        let is_rival =
            |path: &String| *path != own.0 && path.contains(&name) && path.ends_with(NAMING);
        if list(archive).await?.iter().any(|(path, _)| is_rival(path)) {
            own.withdraw(archive).await;
            return Ok(None);
        }
        Ok(Some(own))
    }

    /// The store may refuse deletes, and an announcement that stays does no harm.
    pub async fn withdraw(self, archive: &Archive) {
        let _ = archive.delete(&self.0).await;
    }
}

/// The files that a prune may delete at any moment. No new restore point may name them.
pub(crate) async fn being_deleted(archive: &Archive) -> Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    let all = list(archive).await?;
    // Old announcements stay where the store refuses to delete them, but their runs have ended.
    let ended = all.iter().map(|(_, written)| *written - LONGEST_RUN).max();
    for (path, written) in all {
        if path.ends_with(DELETING)
            && Some(written) >= ended
            && let Some(text) = intact(archive.get(&path).await)?
        {
            files.extend(String::from_utf8_lossy(&text).lines().map(str::to_owned));
        }
    }
    Ok(files)
}

/// Whether the store refuses to delete new files. The announcement of the `newest` restore point is
/// then still there.
pub(crate) async fn are_new_files_locked(archive: &Archive, newest: &str) -> Result<bool> {
    let mut paths = list(archive).await?.into_iter().map(|(path, _)| path);
    match paths.find(|path| path.contains(newest) && path.ends_with(NAMING)) {
        // The restore point exists, so it protects its name by itself.
        Some(path) => Ok(!if_allowed(archive.delete(&path).await)?),
        None => Ok(false),
    }
}

/// Deletes the announcements of killed runs, as far as they are not locked.
pub(crate) async fn sweep(archive: &Archive, before: DateTime<Utc>) -> Result<()> {
    for (path, written) in list(archive).await? {
        if written < before && !if_allowed(archive.delete(&path).await)? {
            break;
        }
    }
    Ok(())
}

async fn list(archive: &Archive) -> Result<Vec<(String, DateTime<Utc>)>> {
    let files: Vec<_> = archive.list(RUNS).try_collect().await?;
    let ours = files.into_iter().filter(|(name, _)| {
        let parts: Vec<_> = name.split('.').collect();
        matches!(parts[..], [time, _, DELETING | NAMING] if point::is_name(time))
    });
    Ok(ours
        .map(|(name, meta)| (format!("{RUNS}/{name}"), meta.last_modified))
        .collect())
}
