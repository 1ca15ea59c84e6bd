//! Checks and repairs the volume of a stopped broker. `docs/repair/power-cuts.md` lists the repairs.
//!
//! Each change is synced before the next one, and leaves a state from which a new run finishes the
//! repair.

mod index;
mod json;
mod last_segments;
mod open_files;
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

/// Returns the summary, as one line of JSON. `file_limit` is how many files the broker may open.
pub(crate) fn run(data: &Path, file_limit: Option<u64>) -> String {
    let mut report = Report::default();
    report.about(&data.to_string_lossy(), |report| {
        check(data, file_limit, report)
    });
    report.summary(&data.join(removed::FOLDER))
}

/// Deletes the copies of unfinished compactions, and checks nothing else. No broker may run.
pub(crate) fn delete_copies(data: &Path) {
    Report::default().about(&data.to_string_lossy(), |report| {
        let removed = Removed::new(data);
        for partition in partitions(&topics(data)?, report) {
            report.about(&partition.name, |report| {
                partition.delete_copy(&removed, report)
            });
        }
        Ok(())
    });
}

fn check(data: &Path, file_limit: Option<u64>, report: &mut Report) -> Result<()> {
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
    let topics = topics(data)?;
    let mut partitions = partitions(&topics, report);
    // Only those that were written last can have had many unsynced records.
    partitions.sort_by_cached_key(|partition| Reverse(partition.modified()));
    for partition in &partitions {
        report.about(&partition.name, |report| {
            partition.free_space(&removed, report)
        });
    }
    let mut budget = Budget::default();
    for partition in &partitions {
        report.about(&partition.name, |report| {
            partition.check(&mut budget, &removed, report)
        });
    }
    json::check(data, &removed, report);
    // After the repair of the broker's list.
    for (topic, folder) in &topics {
        report.about(topic, |_| open_files::reopen(data, folder));
    }
    report.about("last segments", |report| {
        last_segments::close_large(data, &partitions, file_limit, report)
    });
    report.files = file_limit.map(|limit| open_files::fit(data, &topics, limit, report));
    log::prepare_start(&wal, log::available(data)?);
    Ok(())
}

/// Includes those of deleted topics, because a new topic of the same name continues their files.
fn topics(data: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut topics = folders(data)?;
    topics.retain(|(name, _)| !name.starts_with('.') && name != "lost+found");
    topics.sort();
    Ok(topics)
}

fn partitions(topics: &[(String, PathBuf)], report: &mut Report) -> Vec<Partition> {
    let mut partitions = Vec::new();
    for (topic, path) in topics {
        report.about(topic, |report| {
            for (folder, path) in folders(path)? {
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
    partitions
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
