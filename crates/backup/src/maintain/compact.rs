//! Merges the follower's small files, and drops the records that a restore point holds too.
//!
//! Offsets of groups and changes of topics stay, so every second can still be restored.

use std::ops::Range;

use anyhow::Result;
use bytes::Bytes;
use futures::TryStreamExt;

use crate::archive::journal::{self, Body, Change, Chunk, Content, Entry, Step};
use crate::archive::manifest::Manifest;
use crate::archive::{Archive, intact};
use crate::format::point::Partition;
use crate::state::loss::{self, Markers};

/// A merged file is ended at so many changes, because its header is read into memory.
const MOST_CHANGES: usize = 20_000;

/// Compacts the files of a backup's follower that are older than its newest restore point.
pub(crate) async fn compact(archive: &Archive, backup: Option<&str>) -> Result<()> {
    let entries = journal::list(archive, |entry| {
        !entry.compacted && entry.backup.as_deref() == backup
    })
    .await?;
    if entries.is_empty() || !loss::protected(archive).await?.is_empty() {
        return Ok(());
    }
    let names = archive.points().await?;
    if !archive.may_delete(&names).await? {
        return Ok(());
    }
    // After the names: a loss is marked before the next restore point is written.
    let markers = Markers::read(archive).await?;
    let (mut rest, mut previous) = (&entries[..], None::<Manifest>);
    for name in names {
        // The points of another schedule may expire before this journal does.
        let own =
            |manifest: &Manifest| manifest.legacy || manifest.notes.backup.as_deref() == backup;
        let Some(next) = Manifest::read_intact(archive, &name).await?.filter(own) else {
            continue;
        };
        let period;
        (period, rest) =
            rest.split_at(rest.partition_point(|entry| entry.last <= next.notes.journal));
        if !period.is_empty() {
            // After a loss or a rebuild to an earlier time, the same offsets may hold other records.
            let is_reliable = next.notes.broker.is_some() && next.is_whole(archive).await?;
            let before = previous
                .filter(|before| is_reliable && !markers.any_between(&before.point.name(), &name));
            let is_held = |topic: &str, chunk: &Chunk| {
                before
                    .as_ref()
                    .is_some_and(|before| holds(before, &next, topic, chunk))
            };
            merge(archive, backup, period, is_held).await?;
        }
        previous = Some(next);
    }
    Ok(())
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
