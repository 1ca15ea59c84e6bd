//! Measures the files on the broker's volume. It reads their names and sizes, and blocks meanwhile.
//!
//! Bound: two numbers for each segment.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rivven_broker_client::topic::is_name_character;
use rivven_contract::disk::{COMPACTING, LARGE_SEGMENT, unless_gone};

use super::closed;

#[derive(Clone, Default)]
pub(crate) struct Volume {
    pub(super) topics: BTreeMap<String, TopicFiles>,
    /// A later measurement has failed.
    pub(super) is_outdated: bool,
}

#[derive(Clone, Default)]
pub(super) struct TopicFiles {
    /// In the order of their numbers, in which the broker compacts them.
    pub(super) partitions: Vec<PartitionFiles>,
    pub(super) is_deleted: bool,
    pub(super) is_unreadable: bool,
}

#[derive(Clone)]
pub(super) struct PartitionFiles {
    pub(super) number: u32,
    pub(super) folder: PathBuf,
    /// The oldest first.
    pub(super) segments: Vec<Segment>,
    /// The size of all segments and indexes.
    pub(super) bytes: u64,
    /// The size of a compaction's copy, if one exists.
    pub(super) copy: Option<u64>,
    /// The space that the files take behind their ends.
    pub(super) preallocated: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Segment {
    pub(super) base: u64,
    pub(super) bytes: u64,
}

/// What a topic takes of the quota of its namespace.
#[derive(Clone, Copy, Default)]
pub(crate) struct Footprint {
    /// A deleted topic has none.
    pub(crate) partitions: u64,
    pub(crate) closed_bytes: u64,
    /// What a deleted topic has left in its last segments, of each at most [`LARGE_SEGMENT`].
    pub(crate) left_bytes: u64,
}

impl Volume {
    /// `data` is the broker's data directory.
    pub(crate) fn measure(data: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Self> {
        let mut topics = BTreeMap::new();
        let folders = entries(data)?;
        let listed = closed::listed(data);
        for (name, metadata) in folders {
            if !metadata.is_dir() || name.starts_with('.') || !name.chars().all(is_name_character) {
                continue;
            }
            if !is_wanted(&name) {
                continue;
            }
            let partitions = partitions(&data.join(&name));
            if partitions.as_ref().is_ok_and(Vec::is_empty) {
                continue;
            }
            let is_unlisted = listed.as_ref().is_some_and(|it| !it.contains(&name));
            let files = TopicFiles {
                is_deleted: is_unlisted && !closed::is_closed(data, &name),
                is_unreadable: partitions.is_err(),
                partitions: partitions.unwrap_or_default(),
            };
            topics.insert(name, files);
        }
        Ok(Self {
            topics,
            is_outdated: false,
        })
    }

    pub(crate) fn footprints(&self) -> impl Iterator<Item = (&String, Footprint)> {
        self.topics.iter().map(|(name, it)| (name, it.footprint()))
    }

    pub(super) fn sum(&self, figure: impl Fn(&PartitionFiles) -> u64) -> u64 {
        self.topics.values().map(|it| it.sum(&figure)).sum()
    }

    /// Returns the largest topics, the largest first.
    pub(super) fn largest(&self, count: usize) -> Vec<(&String, &TopicFiles)> {
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_by_cached_key(|(_, files)| std::cmp::Reverse(files.bytes()));
        topics.truncate(count);
        topics
    }
}

impl TopicFiles {
    fn footprint(&self) -> Footprint {
        let mut footprint = Footprint {
            closed_bytes: self.sum(PartitionFiles::closed_bytes),
            ..Footprint::default()
        };
        if self.is_deleted {
            let last_segments = self.partitions.iter().filter_map(|it| it.segments.last());
            footprint.left_bytes = last_segments.map(|it| it.bytes.min(LARGE_SEGMENT)).sum();
        } else {
            footprint.partitions = self.partitions.len() as u64;
        }
        footprint
    }

    pub(super) fn sum(&self, figure: impl Fn(&PartitionFiles) -> u64) -> u64 {
        self.partitions.iter().map(figure).sum()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.sum(|it| it.bytes)
    }

    pub(super) fn has_copy(&self) -> bool {
        self.partitions.iter().any(|it| it.copy.is_some())
    }

    pub(super) fn copy_bytes(&self) -> u64 {
        self.sum(|it| it.copy.unwrap_or(0))
    }
}

impl PartitionFiles {
    fn measure(number: u32, folder: PathBuf) -> io::Result<Self> {
        let mut partition = Self {
            number,
            segments: Vec::new(),
            bytes: 0,
            copy: copy_in(&folder)?,
            preallocated: 0,
            folder,
        };
        let files = entries(&partition.folder)?;
        for (name, file) in files.iter().filter(|(_, it)| it.is_file()) {
            let bytes = file.len();
            partition.bytes += bytes;
            // The list of a fragmented file's extents takes blocks too.
            let needed = bytes + bytes / 256 + file.blksize();
            partition.preallocated += (file.blocks() * 512).saturating_sub(needed);
            if let Some(Ok(base)) = name.strip_suffix(".log").map(str::parse) {
                partition.segments.push(Segment { base, bytes });
            }
        }
        partition.segments.sort_by_key(|it| it.base);
        Ok(partition)
    }

    pub(super) fn closed_bytes(&self) -> u64 {
        self.segments.iter().rev().skip(1).map(|it| it.bytes).sum()
    }

    /// The size of the last segment, if the volume check would close it.
    pub(super) fn closable_bytes(&self) -> u64 {
        let last = self.segments.last().map(|it| it.bytes);
        last.filter(|bytes| *bytes >= LARGE_SEGMENT).unwrap_or(0)
    }
}

/// Returns the size of a compaction's copy in the folder of a partition.
pub(super) fn copy_in(partition: &Path) -> io::Result<Option<u64>> {
    let files = entries(&partition.join(COMPACTING))?;
    Ok((!files.is_empty()).then(|| files.iter().map(|(_, file)| file.len()).sum()))
}

fn partitions(topic: &Path) -> io::Result<Vec<PartitionFiles>> {
    let mut partitions = Vec::new();
    for (name, _) in entries(topic)? {
        if let Some(Ok(number)) = name.strip_prefix("partition-").map(str::parse) {
            partitions.push(PartitionFiles::measure(number, topic.join(name))?);
        }
    }
    partitions.sort_by_key(|it| it.number);
    Ok(partitions)
}

/// Leaves out what the broker deletes meanwhile.
fn entries(folder: &Path) -> io::Result<Vec<(String, Metadata)>> {
    let mut entries = Vec::new();
    for entry in unless_gone(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        if let Some(metadata) = unless_gone(entry.metadata())? {
            entries.push((entry.file_name().to_string_lossy().into(), metadata));
        }
    }
    Ok(entries)
}
