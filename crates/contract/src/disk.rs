//! What the proxy reports about the files on the broker's volume, and what it shares with the trimmer.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use serde::{Deserialize, Serialize};

/// The folder of a partition in which the broker writes the compacted copy of a segment.
pub const COMPACTING: &str = ".compacting";
/// When space is short, the volume check closes last segments of at least this size.
pub const LARGE_SEGMENT: u64 = 1 << 20;
/// The file in the folder `wal` in which the proxy tells the trimmer how many bytes XFS has only
/// preallocated. It holds one decimal number.
pub const PREALLOCATED: &str = ".preallocated";

/// A missing file is no error, because the broker deletes its files at any time.
pub fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// `proxy.disk` in `/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DiskHealth {
    pub full: bool,
    pub io_error: Option<String>,
    /// `None`: the file system reports no size.
    pub usage: Option<DiskUsage>,
    pub contents: Option<Contents>,
    pub compaction: Option<Compaction>,
    /// The topics whose compaction waits, each with a group that lags.
    pub compaction_waits: BTreeMap<String, String>,
}

/// The space of the volume's file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskUsage {
    pub capacity_bytes: Option<u64>,
    pub used_bytes: u64,
    pub available_bytes: u64,
    pub reserve_bytes: Option<u64>,
    /// What clients can write before the proxy refuses records.
    pub writable_bytes: Option<u64>,
    /// `None`: the proxy is older, and counts preallocated space as used.
    pub preallocated_bytes: Option<u64>,
}

/// What fills the volume: `proxy.disk.contents` in `/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Contents {
    /// The segments and indexes of all topics, including deleted ones.
    pub topic_bytes: u64,
    /// The number of partitions, without those of deleted topics and of the operator's canary.
    pub partitions: u64,
    /// The 20 largest topics, the largest first.
    pub largest: Vec<TopicSize>,
    /// The copies of failed compactions, which a restart deletes.
    pub abandoned_bytes: u64,
    /// The large last segments whose records are all deleted. A new pod closes them, and deleting their
    /// records again then frees them. It is measured only while the disk is full.
    pub expired_bytes: u64,
    /// Whether the disk is full, and would not be without the abandoned and the expired bytes.
    pub restart_makes_room: bool,
}

/// The files of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicSize {
    /// The name of the topic.
    pub topic: String,
    /// All segments and indexes.
    pub bytes: u64,
    /// The part in closed segments, which deleting the records frees at once.
    pub closed_bytes: u64,
    /// The part in large last segments, which deleting the records frees only in a new pod.
    pub closable_bytes: u64,
    /// Whether the topic's requested policy includes `compact`.
    pub compacted: bool,
    /// Whether the broker no longer lists the topic, so that no request reaches its records.
    pub deleted: bool,
}

/// Where compaction fits: `proxy.disk.compaction` in `/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Compaction {
    /// The broker's memory limit. `None`: the proxy does not know it, and checks only the disk.
    pub memory_limit_bytes: Option<u64>,
    /// Up to 200 topics whose compaction is withheld or near a limit: the withheld first, then by name.
    pub limited: Vec<Limited>,
}

/// A topic whose compaction is withheld, or will be if it grows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Limited {
    /// The name of the topic.
    pub topic: String,
    /// What is in the way.
    pub cause: Cause,
    /// False while the broker still compacts the topic.
    pub withheld: bool,
    /// The memory limit that the broker needs to compact the topic's largest partition.
    pub needed_memory_bytes: u64,
    /// The free space that it needs to copy the topic's largest segment, and keep half of the reserve.
    pub needed_free_bytes: u64,
}

/// What limits the compaction of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Cause {
    /// A failed compaction has left a copy, which only a restart deletes.
    AbandonedCopy,
    /// The broker's memory limit.
    Memory,
    /// The free space.
    Space,
    /// The proxy cannot read the topic's files, or only a later release knows the cause.
    #[default]
    #[serde(other)]
    Unknown,
}
