//! Encodes, reads and writes the files of the journal.
//!
//! A file is a header, which is a deflated JSON array of [`Step`]s, and then the Avro blocks that the
//! steps refer to. Its name has the hash of the header, and the header a checksum of each block.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use anyhow::Result;
use bytes::Bytes;
use chrono::{DateTime, Utc};
use flate2::read::DeflateDecoder;
use futures::{Stream, StreamExt, stream};
use object_store::PutPayload;
use serde::{Deserialize, Serialize};

use crate::archive::ahead::{ahead, detached};
use crate::archive::files::{Archive, LARGEST_FILE, Part};
use crate::archive::generations::{split_generation, with_generation};
use crate::format::Record;
use crate::format::avro::{self, Blocks};
use crate::format::canary::Canaries;
use crate::format::deflate;
use crate::format::generation::Generation;
use crate::format::point::{RecordId, sha256};
use crate::format::selection::Selection;

pub(super) const JOURNAL: &str = "journal";
/// The folder of a follower without a name. No backup can be called so.
pub(super) const UNNAMED: &str = "_";
/// A file is ended when its records have this size.
const FULL: u32 = 4 << 20;
/// A file up to this size is always fetched whole.
const SMALL: u32 = 64 << 10;
/// Of the compression.
const HEADER_LEVEL: u32 = 6;
const DELETED_AT_ONCE: usize = 32;
/// A reader fetches as many files ahead as fit into so many bytes.
const BYTES_AHEAD: u64 = 16 << 20;

/// Identifies and orders steps: microseconds since 1970, but growing also if the clock is set back.
pub(crate) type Stamp = i64;

/// What one round of the follower found, or a part of it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Step {
    pub stamp: Stamp,
    /// The step that this one builds on. It reveals a missing file.
    pub after: Stamp,
    /// When the restore point began that it builds on. The journal lacks the records that this point saved first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<DateTime<Utc>>,
    /// The changes had happened by this time.
    pub time: DateTime<Utc>,
    /// With this step, all records that were acknowledged before this time are saved.
    pub complete: Option<DateTime<Utc>>,
    /// When its round began, if the round before had not saved everything. The broker may have compacted
    /// records in between.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed: Option<DateTime<Utc>>,
    /// The topics that `complete` applies to.
    #[serde(default, skip_serializing_if = "Selection::is_everything")]
    pub choice: Selection,
    /// The topics that the broker has and the follower leaves out, if they have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unselected: Option<BTreeSet<String>>,
    /// How old the volume was that had the topics of `choice`. They alone never cause a step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canaries: Option<Canaries>,
    pub topics: BTreeMap<String, Vec<Change>>,
}

impl Step {
    pub fn add(&mut self, topic: &str, change: Change) {
        self.topics
            .entry(topic.to_owned())
            .or_default()
            .push(change);
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.topics.values().flatten().filter_map(Change::chunk)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    /// The topic exists. It comes before the records in every step.
    Topic {
        partitions: u32,
        config: BTreeMap<String, String>,
    },
    Deleted,
    /// The first offset that the broker has.
    Start {
        partition: u32,
        offset: u64,
    },
    /// The broker has lost the history that ended with `last`. A new epoch begins.
    Reset {
        partition: u32,
        last: RecordId,
    },
    /// A rebuild skipped the offsets before `to`.
    Gap {
        partition: u32,
        to: u64,
    },
    Records(Chunk),
    /// Without offsets, the group has left the topic.
    Group {
        name: String,
        offsets: BTreeMap<u32, u64>,
    },
}

impl Change {
    pub fn chunk(&self) -> Option<&Chunk> {
        match self {
            Self::Records(chunk) => Some(chunk),
            _ => None,
        }
    }
}

/// All records that a partition had from the offset `from` up to `last`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    pub partition: u32,
    pub from: u64,
    /// The record before them.
    pub previous: Option<RecordId>,
    pub first: RecordId,
    pub last: RecordId,
    /// The highest timestamp.
    pub newest: i64,
    pub records: u32,
    /// `None` after compaction, if the next restore point has the records.
    pub extent: Option<Extent>,
}

/// Where blocks are, counted from the end of the header.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Extent {
    at: u32,
    pub length: u32,
    crc32: u32,
}

/// A file of the journal, as a listing shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub backup: Option<String>,
    pub generation: u32,
    pub first: Stamp,
    pub last: Stamp,
    pub compacted: bool,
    pub bytes: u32,
    header: u32,
    pub(super) hash: u128,
}

impl Entry {
    pub fn folder(&self) -> String {
        let backup = self.backup.as_deref().unwrap_or(UNNAMED);
        format!("{JOURNAL}/{}", with_generation(backup, self.generation))
    }

    pub(super) fn counts_in(&self, generation: &Generation) -> bool {
        generation.accepts(self.generation)
            || generation.inherits_step(self.first) && generation.inherits_step(self.last)
    }

    pub fn path(&self) -> String {
        let Self {
            first,
            last,
            header,
            hash,
            ..
        } = self;
        let folder = self.folder();
        let kind = if self.compacted { "compacted" } else { "step" };
        format!("{folder}/{first}-{last}-{header}-{hash:032x}.{kind}")
    }

    /// `None`: no backup wrote this file.
    pub(super) fn parse(below: &str, bytes: u64) -> Option<Self> {
        let (folder, name) = below.split_once('/')?;
        let (backup, generation) = split_generation(folder);
        let [first, last, header, hash, kind] = name.split(['-', '.']).collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let entry = Self {
            backup: (backup != UNNAMED).then(|| backup.to_owned()),
            generation,
            first: first.parse().ok()?,
            last: last.parse().ok()?,
            compacted: kind == "compacted",
            bytes: bytes.min(LARGEST_FILE).try_into().ok()?,
            header: header.parse().ok()?,
            hash: u128::from_str_radix(hash, 16).ok()?,
        };
        (entry.path() == format!("{JOURNAL}/{below}")).then_some(entry)
    }

    /// The inverse of [`Self::path`]. The size is unknown, so the file can only be read as a whole.
    pub fn of_path(path: &str) -> Option<Self> {
        Self::parse(path.strip_prefix(JOURNAL)?.strip_prefix('/')?, LARGEST_FILE)
    }

    pub async fn fetch_whole(&self, archive: &Archive) -> Result<Content> {
        self.fetch(archive, 0, self.bytes).await
    }

    pub fn has_records(&self) -> bool {
        self.bytes > self.header
    }

    /// Fetches at least these bytes, as far as the file has them.
    fn fetch(
        &self,
        archive: &Archive,
        from: u32,
        length: u32,
    ) -> impl Future<Output = Result<Content>> + use<> {
        let (archive, entry) = (archive.clone(), self.clone());
        detached(async move {
            let to = from.saturating_add(length);
            let is_whole = entry.bytes <= SMALL || length == entry.bytes || to > entry.bytes;
            let part = if entry.bytes <= SMALL && archive.caches_journal {
                Part::Cached
            } else if is_whole {
                Part::Whole
            } else {
                Part::Range(from.into()..to.into())
            };
            let bytes = archive.get_records(&entry.path(), part).await?;
            Ok(Content {
                archive,
                entry,
                from: if is_whole { 0 } else { from },
                bytes,
            })
        })
    }

    /// The bytes that [`Self::fetch_extent`] downloads.
    pub fn fetched_bytes(&self, extent: Extent) -> u64 {
        if self.bytes <= SMALL {
            self.bytes.into()
        } else {
            extent.length.into()
        }
    }

    pub async fn fetch_extent(&self, archive: &Archive, extent: Extent) -> Result<Content> {
        let from = self.header.saturating_add(extent.at);
        self.fetch(archive, from, extent.length).await
    }

    pub async fn records(&self, archive: &Archive, extent: Extent) -> Result<Vec<Record>> {
        self.fetch_extent(archive, extent).await?.records(extent)
    }
}

/// A file of the journal, or a part of it.
pub(crate) struct Content {
    archive: Archive,
    entry: Entry,
    from: u32,
    bytes: Bytes,
}

impl Content {
    fn part(&self, at: u32, length: u32, is_intact: impl Fn(&[u8]) -> bool) -> Result<&[u8]> {
        let rest = self.bytes.get(at.saturating_sub(self.from) as usize..);
        let part = rest.and_then(|rest| rest.get(..length as usize));
        part.filter(|part| is_intact(part)).ok_or_else(|| {
            self.archive
                .damaged(&self.entry.path(), "is damaged: its content has changed")
        })
    }

    pub fn steps(&self) -> Result<Vec<Step>> {
        let header = self.part(0, self.entry.header, |header| {
            hash(header) == self.entry.hash
        })?;
        let mut json = Vec::new();
        let inflated = DeflateDecoder::new(header)
            .take(LARGEST_FILE)
            .read_to_end(&mut json);
        let steps = inflated
            .ok()
            .and_then(|_| serde_json::from_slice(&json).ok());
        steps.ok_or_else(|| {
            self.archive
                .damaged(&self.entry.path(), "was written by another release")
        })
    }

    pub fn blocks(&self, extent: Extent) -> Result<&[u8]> {
        let at = self.entry.header.saturating_add(extent.at);
        self.part(at, extent.length, |blocks| {
            crc32fast::hash(blocks) == extent.crc32
        })
    }

    pub fn avro(&self, extent: Extent) -> Result<Blocks> {
        Ok(Blocks::without_header(
            self.bytes.slice_ref(self.blocks(extent)?),
        ))
    }

    pub fn records(&self, extent: Extent) -> Result<Vec<Record>> {
        let mut records = Vec::new();
        for block in self.avro(extent)? {
            records.extend(block?);
        }
        Ok(records)
    }
}

/// The first half of the SHA-256.
fn hash(header: &[u8]) -> u128 {
    u128::from_str_radix(&sha256(header)[..32], 16).unwrap_or_default()
}

/// The records of a file that is not written yet.
#[derive(Default)]
pub(crate) struct Body {
    parts: Vec<Bytes>,
    length: u32,
}

impl Body {
    pub fn is_full(&self) -> bool {
        self.length >= FULL
    }

    pub fn add_blocks(&mut self, blocks: Bytes) -> Result<Extent> {
        let extent = Extent {
            at: self.length,
            length: blocks.len().try_into()?,
            crc32: crc32fast::hash(&blocks),
        };
        self.length += extent.length;
        self.parts.push(blocks);
        Ok(extent)
    }

    /// Adds records that follow `previous` in a partition that is saved up to `end`.
    pub fn add(
        &mut self,
        partition: u32,
        (previous, end): (Option<RecordId>, u64),
        records: Vec<Record>,
    ) -> Result<Chunk> {
        let (Some(first), Some(last)) = (records.first(), records.last()) else {
            anyhow::bail!("a chunk without records")
        };
        Ok(Chunk {
            partition,
            from: end.min(first.offset),
            previous,
            first: first.into(),
            last: last.into(),
            newest: records
                .iter()
                .map(|record| record.timestamp)
                .fold(i64::MIN, i64::max),
            records: records.len().try_into()?,
            extent: Some(self.add_blocks(avro::without_header(records)?)?),
        })
    }

    /// The same steps and records always give the same file, so a failed upload can be repeated.
    pub async fn write(
        &self,
        archive: &Archive,
        backup: Option<&str>,
        steps: &[Step],
        compacted: bool,
    ) -> Result<Entry> {
        let generation = archive.generation().await?.number;
        let mut header = Vec::new();
        deflate::append(&mut header, &serde_json::to_vec(steps)?, HEADER_LEVEL)?;
        let header = Bytes::from(header);
        let (stamps, length) = (
            steps.iter().map(|step| step.stamp),
            u32::try_from(header.len())?,
        );
        let entry = Entry {
            backup: backup.map(str::to_owned),
            generation,
            first: stamps.clone().min().unwrap_or_default(),
            last: stamps.max().unwrap_or_default(),
            compacted,
            bytes: length + self.length,
            header: length,
            hash: hash(&header),
        };
        let content: PutPayload = std::iter::once(header)
            .chain(self.parts.iter().cloned())
            .collect();
        archive.put(&entry.path(), content).await?;
        Ok(entry)
    }
}

/// The steps of each file.
pub(crate) fn steps<'a>(
    archive: &'a Archive,
    entries: &'a [Entry],
) -> impl Stream<Item = Result<Vec<Step>>> + Unpin + Send + 'a {
    fetch(archive, entries, |entry| entry.header)
        .map(|content| content?.steps())
        .boxed()
}

/// Each file as a whole.
pub(crate) fn contents<'a>(
    archive: &'a Archive,
    entries: &'a [Entry],
) -> impl Stream<Item = Result<Content>> + Unpin + Send + 'a {
    fetch(archive, entries, |entry| entry.bytes)
}

fn fetch<'a>(
    archive: &'a Archive,
    entries: &'a [Entry],
    length: fn(&Entry) -> u32,
) -> stream::BoxStream<'a, Result<Content>> {
    let reads = entries.iter().map(move |entry| {
        let length = length(entry);
        (
            length.max(entry.bytes.min(SMALL)).into(),
            entry.fetch(archive, 0, length),
        )
    });
    ahead(BYTES_AHEAD, reads)
}

/// Deletes files, and stops at the first that the store refuses.
pub(crate) async fn delete(archive: &Archive, entries: &[Entry]) -> Result<()> {
    for batch in entries.chunks(DELETED_AT_ONCE) {
        let paths: Vec<_> = batch.iter().map(Entry::path).collect();
        futures::future::try_join_all(paths.iter().map(|path| archive.delete(path))).await?;
    }
    Ok(())
}

/// Deletes the unfinished files of killed followers.
pub(crate) fn sweep(archive: &Archive, before: DateTime<Utc>) -> Result<()> {
    archive.sweep_folder(JOURNAL, before, |below| Entry::parse(below, 0).is_some())
}

/// Describes a missing file by the one that names its last step.
pub(crate) fn missing_before(path: &str) -> String {
    format!("the file of the journal before {path} is missing")
}
