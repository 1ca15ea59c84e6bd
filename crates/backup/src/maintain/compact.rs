//! Merges the follower's small files, and drops the records that a restore point holds too.
//!
//! Offsets of groups and changes of topics stay, so every second can still be restored.

use std::collections::HashSet;
use std::ops::Range;
use std::slice;

use anyhow::Result;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};

use crate::archive::damage::Marks;
use crate::archive::journal::{self, Body, Change, Chunk, Content, Entry, Folders, Stamp, Step};
use crate::archive::manifest::Manifest;
use crate::archive::{Archive, if_allowed, intact, runs};
use crate::format::point::Partition;
use crate::state::loss::{self, Markers};

/// A merged file is ended at so many changes, because its header is read into memory.
const MOST_CHANGES: usize = 20_000;

/// The search for periods that a killed run has left unmerged ends after so many without files.
const MOST_EMPTY_PERIODS: usize = 4;

/// The journal between two restore points of a backup.
struct Period {
    previous: Option<String>,
    next: String,
    /// The last step that each of the two has.
    stamps: (Stamp, Stamp),
}

impl Period {
    async fn list(&self, folders: &Folders<'_>) -> Result<Vec<Entry>> {
        let (after, last) = self.stamps;
        folders
            .list(|_| after.saturating_add(1)..=last, |_| true)
            .await
    }
}

/// Compacts the files of a backup's follower that are older than its newest restore point.
pub(crate) async fn compact(archive: &Archive, backup: Option<&str>) -> Result<()> {
    let folders = Folders::of(archive, backup).await?;
    if folders.is_empty() || !loss::protected(archive).await?.is_empty() {
        return Ok(());
    }
    let names = archive.points().await?;
    let Some(newest) = names.last() else {
        return Ok(());
    };
    // Where the small files must stay, a merged one would only add to them.
    if !archive.may_delete(&names).await? || runs::are_new_files_locked(archive, newest).await? {
        return Ok(());
    }
    // After the names: a loss is marked before the next restore point is written.
    let markers = Markers::read(archive).await?;
    let marks = Marks::list(archive).await?;
    // The oldest first, so that a killed run leaves no unmerged period before a merged one.
    for period in unmerged(archive, backup, &folders, &names)
        .await?
        .iter()
        .rev()
    {
        let entries = finish_earlier_merge(archive, period.list(&folders).await?).await?;
        if entries.is_empty() {
            continue;
        }
        let Some(next) = Manifest::read_intact(archive, &period.next).await? else {
            continue;
        };
        let has_damage = next.paths().any(|path| marks.get(&path).is_some());
        // After a loss or a rebuild to an earlier time, the same offsets may hold other records.
        let is_reliable =
            next.notes.broker.is_some() && !has_damage && next.is_whole(archive).await?;
        let before = match &period.previous {
            Some(name) if is_reliable && !markers.any_between(name, &period.next) => {
                Manifest::read_intact(archive, name).await?
            }
            _ => None,
        };
        let is_held = |topic: &str, chunk: &Chunk| {
            before
                .as_ref()
                .is_some_and(|before| holds(before, &next, topic, chunk))
        };
        if_allowed(merge(archive, backup, &entries, is_held).await)?;
    }
    Ok(())
}

/// The periods with small files, from the newest back to one whose merge has begun.
async fn unmerged(
    archive: &Archive,
    backup: Option<&str>,
    folders: &Folders<'_>,
    names: &[String],
) -> Result<Vec<Period>> {
    let (mut names, mut periods, mut empty) = (names.iter(), Vec::new(), 0);
    let mut newer = previous_point(archive, backup, &mut names).await?;
    while empty < MOST_EMPTY_PERIODS
        && let Some((next, last)) = newer
    {
        newer = previous_point(archive, backup, &mut names).await?;
        let (previous, after) = newer.clone().unzip();
        let period = Period {
            previous,
            next,
            stamps: (after.unwrap_or(0), last),
        };
        let entries = period.list(folders).await?;
        empty += usize::from(entries.is_empty());
        if entries.iter().any(|entry| !entry.compacted) {
            periods.push(period);
        }
        if entries.iter().any(|entry| entry.compacted) {
            break;
        }
    }
    Ok(periods)
}

/// Takes the last restore point of a backup from `names`, and returns it with its last step.
async fn previous_point(
    archive: &Archive,
    backup: Option<&str>,
    names: &mut slice::Iter<'_, String>,
) -> Result<Option<(String, Stamp)>> {
    for name in names.rev() {
        // The points of another schedule may expire before this journal does.
        if let Some(manifest) = Manifest::read_intact(archive, name).await?
            && (manifest.legacy || manifest.notes.backup.as_deref() == backup)
        {
            return Ok(Some((name.clone(), manifest.notes.journal)));
        }
    }
    Ok(None)
}

/// Deletes the small files that a merged one holds already, and returns the other small ones. It returns
/// none if the store refuses that, because their merge would be refused too.
async fn finish_earlier_merge(archive: &Archive, entries: Vec<Entry>) -> Result<Vec<Entry>> {
    let (mut merged, small): (Vec<_>, Vec<_>) = entries.into_iter().partition(|it| it.compacted);
    merged.retain(|file| {
        small
            .iter()
            .any(|it| (file.first..=file.last).contains(&it.first))
    });
    // By the steps themselves, because a slow upload may have arrived after the merge.
    let (mut headers, mut stamps) = (journal::steps(archive, &merged), HashSet::new());
    while let Some(steps) = headers.next().await {
        stamps.extend(intact(steps)?.iter().flatten().map(|step| step.stamp));
    }
    let (copies, rest): (Vec<_>, Vec<_>) =
        small.into_iter().partition(|it| stamps.contains(&it.first));
    let may_delete = if_allowed(journal::delete(archive, &copies).await)?;
    Ok(if may_delete { rest } else { Vec::new() })
}

/// Whether `next` has every record of a chunk that was saved since `before`.
fn holds(before: &Manifest, next: &Manifest, topic: &str, chunk: &Chunk) -> bool {
    let of = (topic, chunk.partition);
    next.point.partition(of).is_some_and(|partition| {
        let same_epoch = before
            .point
            .partition(of)
            .is_none_or(|before| before.files.is_empty() || before.epoch == partition.epoch);
        let offsets = gapless_end(partition);
        same_epoch && offsets.contains(&chunk.from) && offsets.contains(&chunk.last.offset)
    })
}

/// The last offsets of a partition, as far as each has a record. Before them, the journal may have
/// records that the broker has compacted since.
fn gapless_end(partition: &Partition) -> Range<u64> {
    let files = partition.files.iter().rev();
    let first = files
        .take_while(|file| file.records == file.next - file.from)
        .last();
    first.map_or(0..0, |first| {
        first.from.max(partition.start)..partition.saved_end()
    })
}

async fn merge(
    archive: &Archive,
    backup: Option<&str>,
    entries: &[Entry],
    is_held: impl Fn(&str, &Chunk) -> bool,
) -> Result<()> {
    let mut contents = journal::contents(archive, entries);
    let mut merged = Merged::default();
    for entry in entries {
        let content = intact(contents.try_next().await)?.flatten();
        let added = content.map(|content| intact(merged.add(entry, &content, &is_held)));
        // A damaged file stays for `verify` to report, and keeps its place in the order.
        if added.transpose()?.flatten().is_none()
            || merged.body.is_full()
            || merged.changes >= MOST_CHANGES
        {
            std::mem::take(&mut merged).replace(archive, backup).await?;
        }
    }
    merged.replace(archive, backup).await
}

#[derive(Default)]
struct Merged {
    sources: Vec<Entry>,
    steps: Vec<Step>,
    changes: usize,
    body: Body,
}

impl Merged {
    fn add(
        &mut self,
        entry: &Entry,
        content: &Content,
        is_held: impl Fn(&str, &Chunk) -> bool,
    ) -> Result<()> {
        let mut steps = content.steps()?;
        for (topic, changes) in steps.iter_mut().flat_map(|step| &mut step.topics) {
            self.changes += changes.len();
            for change in changes {
                if let Change::Records(chunk) = change
                    && let Some(extent) = chunk.extent.take()
                    && !is_held(topic, chunk)
                {
                    // A copy, because a slice would keep the whole file in memory.
                    let blocks = Bytes::copy_from_slice(content.blocks(extent)?);
                    chunk.extent = Some(self.body.add_blocks(blocks)?);
                }
            }
        }
        self.steps.extend(steps);
        self.sources.push(entry.clone());
        Ok(())
    }

    async fn replace(self, archive: &Archive, backup: Option<&str>) -> Result<()> {
        if !self.sources.is_empty() {
            self.body.write(archive, backup, &self.steps, true).await?;
        }
        journal::delete(archive, &self.sources).await
    }
}
