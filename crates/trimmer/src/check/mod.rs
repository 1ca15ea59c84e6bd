//! Checks and repairs the volume of a stopped broker. `docs/reference/volume-check.md` lists the repairs.
//!
//! Each change is synced before the next one, and leaves a state from which a new run finishes the
//! repair.

mod index;
mod json;
mod partition;
mod reader;
mod records;
mod removed;
mod report;
mod scan;
mod segment;
mod write;

use std::cmp::Reverse;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use self::partition::{Budget, Partition};
use self::removed::Removed;
use self::report::Report;
use crate::log;

/// Returns the summary, as one line of JSON.
pub(crate) fn run(data: &Path) -> String {
    let mut report = Report::default();
    report.about(&data.to_string_lossy(), |report| check(data, report));
    report.summary(&data.join(removed::FOLDER))
}

fn check(data: &Path, report: &mut Report) -> Result<()> {
    let wal = data.join("wal");
    let lock = File::open(&wal);
    if let Ok(lock) = &lock {
        // A record that a running broker is writing would look like a partial one.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            bail!("a running pod still uses the volume");
        }
        // First, because on a full volume the repairs need this space.
        report.about("wal", |_| log::clear(&wal));
    }
    let removed = Removed::new(data);
    let mut partitions = partitions(data, report)?;
    // Only those that were written last can have had many unsynced records.
    partitions.sort_by_cached_key(|partition| Reverse(partition.modified()));
    let mut budget = Budget::default();
    for partition in &partitions {
        report.about(&partition.name, |report| {
            partition.check(&mut budget, &removed, report)
        });
    }
    for (file, effect) in json::FILES {
        report.about(file, |report| {
            json::check(&data.join(file), effect, &removed, report)
        });
    }
    log::prepare_start(&wal, log::available(data)?);
    Ok(())
}

/// Includes those of deleted topics, because a new topic of the same name continues their files.
fn partitions(data: &Path, report: &mut Report) -> Result<Vec<Partition>> {
    let mut partitions = Vec::new();
    for (topic, path) in folders(data)? {
        if topic.starts_with('.') || topic == "lost+found" {
            continue;
        }
        report.about(&topic, |report| {
            for (folder, path) in folders(&path)? {
                if let Some(number) = folder.strip_prefix("partition-") {
                    let name = format!("{topic}/{number}");
                    report.about(&name, |_| {
                        partitions.push(Partition::open(name.clone(), path)?);
                        Ok(())
                    });
                }
            }
            Ok(())
        });
    }
    Ok(partitions)
}

fn folders(parent: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut folders = Vec::new();
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        if entry.path().is_dir() {
            folders.push((entry.file_name().to_string_lossy().into(), entry.path()));
        }
    }
    Ok(folders)
}
