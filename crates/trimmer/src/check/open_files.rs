//! Keeps the topics that the broker has too few files for.
//!
//! The broker starts without a topic that it fails to open, and drops it from its list at the next
//! change. The topic then looks like a deleted one, whose folder stays too. So the check closes such a
//! topic beforehand, with a mark that holds its entry in the list. The broker fails on that mark, so no
//! client can create the topic again with other partitions, or delete it. The next check removes the
//! mark and puts the entry back.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rivven_contract::volume_check::Files;

use super::json::{TOPICS, Topic};
use super::partition::bases;
use super::report::{Report, add_closed};
use super::write;

/// A folder with the name of a segment, which the broker cannot open as a file. The proxy looks for it too.
const MARK: &str = "partition-0/18446744073709551615.log";
const ENTRY: &str = "topic.json";
/// An idle broker holds about half of these besides its segments. Without the rest it serves nobody.
const RESERVE: u64 = 32;

/// Without a valid list, the broker takes every folder for a topic.
fn read_list(data: &Path) -> Option<Vec<Topic>> {
    serde_json::from_slice(&fs::read(data.join(TOPICS)).ok()?).ok()
}

/// Undoes [`close`] for the topic in this folder.
pub(super) fn reopen(data: &Path, folder: &Path) -> Result<()> {
    let mark = folder.join(MARK);
    if !mark.is_dir() {
        return Ok(());
    }
    let topic: Topic = serde_json::from_slice(&fs::read(mark.join(ENTRY))?)?;
    if let Some(mut list) = read_list(data)
        && list.iter().all(|it| it.name != topic.name)
    {
        list.push(topic);
        write::replace(&data.join(TOPICS), &*serde_json::to_vec_pretty(&list)?)
            .context("cannot put the topic back into the broker's list")?;
    }
    // A mark without its entry could not be undone, so both go in one step.
    let unused = unused(&mark);
    fs::rename(&mark, &unused)?;
    write::sync_parent(&mark)?;
    Ok(fs::remove_dir_all(unused)?)
}

fn close(folder: &Path, topic: &Topic) -> Result<()> {
    let mark = folder.join(MARK);
    let unused = unused(&mark);
    fs::create_dir_all(&unused)?;
    write::replace(&unused.join(ENTRY), &*serde_json::to_vec(topic)?)?;
    fs::rename(unused, &mark)?;
    Ok(write::sync_parent(&mark)?)
}

/// Returns a name for the mark that the broker ignores.
fn unused(mark: &Path) -> PathBuf {
    mark.with_file_name(".closing")
}

/// Returns how many segments the broker can open with this limit of files.
pub(super) fn most_segments(limit: u64) -> u64 {
    limit.saturating_sub(RESERVE) / 2
}

/// Counts the segments that the broker opens for a topic. It creates the first segment of a partition that has
/// none. Only the existing folders are read, because a damaged list can name billions of partitions.
fn segments(data: &Path, topic: &Topic) -> u64 {
    let is_listed = |name: &str| {
        let number = name.strip_prefix("partition-").map(str::parse::<u32>);
        matches!(number, Some(Ok(number)) if number < topic.num_partitions)
    };
    let entries = fs::read_dir(data.join(&topic.name)).into_iter().flatten();
    let further = entries
        .flatten()
        .filter(|entry| entry.file_name().to_str().is_some_and(is_listed))
        .map(|entry| bases(&entry.path(), "log").map_or(0, |it| it.len().saturating_sub(1)));
    u64::from(topic.num_partitions) + further.sum::<usize>() as u64
}

/// Closes the largest topics, until the others fit into `limit`. `folders` has all topics of the volume.
pub(super) fn fit(
    data: &Path,
    folders: &[(String, PathBuf)],
    limit: u64,
    report: &mut Report,
) -> Files {
    let is_closed = |folder: &Path| folder.join(MARK).is_dir();
    let list = read_list(data).unwrap_or_default();
    let mut topics: Vec<_> = list.iter().map(|it| (segments(data, it), it)).collect();
    topics.sort_by_key(|(segments, topic)| (*segments, &topic.name));

    let mut files = Files {
        limit,
        ..Files::default()
    };
    for (segments, topic) in topics {
        files.segments += segments;
        let folder = data.join(&topic.name);
        if files.segments > most_segments(limit) && !is_closed(&folder) {
            println!(
                "closed: {}: its {segments} segments exceed the limit of {limit} open files",
                topic.name
            );
            report.about(&topic.name, |_| {
                close(&folder, topic).context("cannot close the topic")
            });
        }
    }
    for (name, _) in folders.iter().filter(|(_, folder)| is_closed(folder)) {
        add_closed(&mut files, name);
    }
    files
}
