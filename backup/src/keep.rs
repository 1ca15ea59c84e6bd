//! Deletes restore points that nobody wants to keep, and the files that no other one needs.

use std::collections::HashSet;

use anyhow::{Context, Result, bail, ensure};
use chrono::{Duration, Utc};
use clap::Args;
use futures::TryStreamExt;
use serde::Serialize;

use crate::archive::{Archive, DATA, parse_path, path, point_path};
use crate::loss::Markers;
use crate::point::{Partition, name};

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
/// do those that [`loss`](crate::loss) protects. Files that no backup wrote are never deleted.
pub async fn prune(archive: &Archive, keep: Keep) -> Result<Pruned> {
    ensure!(
        keep.is_given(),
        "say what is kept, with --keep-last N, --keep-days D or both"
    );
    // Files first: what a run adds meanwhile is then not among them.
    let files: Vec<_> = archive
        .list(DATA)
        .try_filter(|(path, _)| std::future::ready(parse_path(path).is_some()))
        .map_ok(|(path, meta)| (format!("{DATA}/{path}"), meta))
        .try_collect()
        .await?;
    let there: HashSet<&str> = files.iter().map(|(path, _)| path.as_str()).collect();
    let names = archive.points().await?;
    let oldest = keep
        .keep_days
        .map(|days| Utc::now().checked_sub_signed(Duration::days(days.into())))
        .map(|time| name(time.unwrap_or_default()));
    let last = names.len().saturating_sub(keep.keep_last.unwrap_or(0));

    let mut pruned = Pruned::default();
    let mut needed = HashSet::new();
    let mut has_whole = false;
    let markers = Markers::read(archive).await?;
    for (number, name) in names.iter().cloned().enumerate().rev() {
        let is_recent = number >= last || oldest.as_ref().is_some_and(|oldest| name >= *oldest);
        let is_protected = markers.protects(&name)
            || (!is_recent && markers.detect(archive, &name, &names[number + 1..]).await?);
        // If files of it are missing, an older one has the last copy of their records.
        has_whole &= !is_protected;
        let wanted = is_recent || is_protected;
        if wanted || !has_whole {
            let point = archive
                .read_point(&name)
                .await
                .context("nothing was deleted, as nobody knows what is needed")?;
            let files: Vec<_> = point.partitions().flat_map(files_of).collect();
            let is_whole = files.iter().all(|path| there.contains(path.as_str()));
            if wanted || is_whole {
                has_whole |= is_whole;
                needed.extend(files);
                pruned.kept.push(name);
                continue;
            }
        }
        pruned.deleted.push(name);
    }

    let Some(newest) = pruned.kept.first() else {
        bail!("there is no restore point whose files are all there")
    };
    // Younger files are those of a run that is under way, or was killed and is continued by the
    // next.
    let since = archive.written(newest).await?;
    // The oldest first, or a run that is killed could leave one that seems to be the last before a loss.
    for name in pruned.deleted.iter().rev() {
        archive.delete(&point_path(name)).await?;
        markers.delete(archive, name).await?;
    }
    for (path, meta) in files
        .iter()
        .filter(|(path, meta)| !needed.contains(path) && meta.last_modified < since)
    {
        archive.delete(path).await?;
        pruned.files += 1;
        pruned.bytes += meta.size;
    }
    archive.sweep(since)?;
    Ok(pruned)
}

fn files_of((topic, number, partition): (&str, u32, &Partition)) -> Vec<String> {
    partition
        .files
        .iter()
        .map(|file| path((topic, number), partition.epoch, file))
        .collect()
}
