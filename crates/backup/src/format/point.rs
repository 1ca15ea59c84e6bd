//! Restore points: what an archive held at a time, and in which files.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Error, Result};
use chrono::{DateTime, SecondsFormat, Utc};
use ring::digest::{SHA256, digest};
pub use rivven_contract::backup::{point_name as name, point_time as time};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::record::Record;

/// How the file of a point begins. Another form is refused, as it may mean something else. After it
/// come the hash of the point and the point, so that one changed byte is found.
const BEGIN: &str = r#"{"format":1,"sha256":""#;
const THEN: &str = r#"","point":"#;

/// So many bytes at the start of the file tell its generation. No point is shorter.
pub(crate) const HEAD: u64 = 128;

/// Group, topic, partition, offset.
pub type Groups = BTreeMap<String, BTreeMap<String, BTreeMap<u32, u64>>>;

/// All that a restore needs, apart from the records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Point {
    /// When the run began that wrote it.
    pub time: DateTime<Utc>,
    /// By name.
    pub topics: BTreeMap<String, Topic>,
    /// What consumer groups had committed.
    pub groups: Groups,
}

/// A topic at that time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Topic {
    /// Settings that were not the broker's defaults.
    pub config: BTreeMap<String, String>,
    /// By number.
    pub partitions: Vec<Partition>,
}

/// A partition at that time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Partition {
    /// Grows when a partition is saved from its start again, as after its topic was recreated or compacted.
    pub epoch: u32,
    /// The first offset that the broker had.
    pub start: u64,
    /// The next offset that the broker would have given.
    pub end: u64,
    /// So many records are saved.
    pub records: u64,
    /// Size of the files together.
    pub bytes: u64,
    /// Each goes on where the one before ends. The first may begin before `start`.
    pub files: Vec<File>,
    /// Why the rest could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Partition {
    /// The offset after the last saved record.
    pub(crate) fn saved_end(&self) -> u64 {
        self.files.last().map_or(self.start, |last| last.next)
    }

    /// Offsets without a record: compacted, markers of transactions, or lost on the broker.
    pub(crate) fn missing(&self) -> u64 {
        (self.end - self.start).saturating_sub(self.records)
    }
}

impl Point {
    /// The content of its file.
    pub fn write(&self) -> Result<String> {
        seal(self)
    }

    /// A point, if its file is as it was written.
    pub(crate) fn read(file: &[u8]) -> Option<Self> {
        unseal(file).filter(Self::is_consistent)
    }

    pub(crate) fn partition(&self, (topic, number): (&str, u32)) -> Option<&Partition> {
        self.topics.get(topic)?.partitions.get(number as usize)
    }

    /// The hash detects damage, but whoever can write the archive can compute it too.
    fn is_consistent(&self) -> bool {
        let total = self.partitions().try_fold(0_u64, |total, (.., partition)| {
            let offsets = partition.end.checked_sub(partition.start)?;
            total.checked_add(offsets.max(partition.records).max(partition.bytes))
        });
        total.is_some()
    }

    /// Its name in the archive.
    pub fn name(&self) -> String {
        name(self.time)
    }

    /// Every partition, with its topic and number.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, u32, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            (0..)
                .zip(&topic.partitions)
                .map(|(number, partition)| (name.as_str(), number, partition))
        })
    }
}

/// The file of a restore point with this content.
pub(crate) fn seal(content: &impl Serialize) -> Result<String> {
    let text = serde_json::to_string(content)?;
    Ok(format!("{BEGIN}{}{THEN}{text}}}", sha256(text.as_bytes())))
}

/// The same with the generation that writes it, as the first field.
pub(crate) fn seal_in(generation: u32, content: &impl Serialize) -> Result<String> {
    #[derive(Serialize)]
    struct Written<T> {
        generation: u32,
        #[serde(flatten)]
        content: T,
    }
    match generation {
        0 => seal(content),
        _ => seal(&Written {
            generation,
            content,
        }),
    }
}

/// The generation in the [`HEAD`] of a file.
pub(crate) fn generation(head: &[u8]) -> Option<u32> {
    let (_, point) = std::str::from_utf8(head).ok()?.split_once(THEN)?;
    match point.strip_prefix(r#"{"generation":"#) {
        Some(rest) => rest.split_once(',')?.0.parse().ok(),
        None => point.starts_with(r#"{"time":"#).then_some(0),
    }
}

/// The inverse of [`seal`], if the file is as it was written.
pub(crate) fn unseal<T: DeserializeOwned>(file: &[u8]) -> Option<T> {
    let text = std::str::from_utf8(file).ok()?.strip_prefix(BEGIN)?;
    let (hash, text) = text.strip_suffix('}')?.split_once(THEN)?;
    (hash == sha256(text.as_bytes())).then(|| serde_json::from_str(text).ok())?
}

/// Whether a file that cannot be read as a restore point may be an intact one of a later release.
pub(crate) fn is_of_later_release(file: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Head {
        format: u32,
    }
    unseal::<IgnoredAny>(file).is_some()
        || serde_json::from_slice(file).is_ok_and(|head: Head| head.format > 1)
}

/// In milliseconds, as the timestamps of records are.
pub(crate) fn rfc3339(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Identifies a record. If a broker gives its offset out again, the timestamp differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordId {
    pub offset: u64,
    pub timestamp: i64,
}

impl RecordId {
    pub fn next(self) -> u64 {
        self.offset.saturating_add(1)
    }

    pub fn contradicts(self, other: Self) -> bool {
        self.offset == other.offset && self.timestamp != other.timestamp
    }
}

impl From<&Record> for RecordId {
    fn from(record: &Record) -> Self {
        Self {
            offset: record.offset,
            timestamp: record.timestamp,
        }
    }
}

/// The last record of the file.
impl From<&File> for RecordId {
    fn from(file: &File) -> Self {
        Self {
            offset: file.next.saturating_sub(1),
            timestamp: file.timestamp,
        }
    }
}

/// Whether [`name`] could have returned this.
pub(crate) fn is_name(text: &str) -> bool {
    time(text).is_some_and(|time| name(time) == text)
}

/// A file of records. Its name says all that a later run must know, so that none has to be read to
/// go on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// It holds all records from this offset on,
    pub from: u64,
    /// and before this one. The record before it is the last one.
    pub next: u64,
    /// So many.
    pub records: u64,
    /// That of the last record. Another record at this offset has another one.
    pub timestamp: i64,
    /// Of the whole file, in hexadecimal.
    pub sha256: String,
}

impl File {
    /// Two files of an epoch hold the same records if this is equal, however they are encoded.
    pub(crate) fn contents(&self) -> (u64, u64, u64, i64) {
        (self.from, self.next, self.records, self.timestamp)
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            from,
            next,
            records,
            timestamp,
            sha256,
        } = self;
        write!(
            f,
            "{from:020}-{next:020}-{records}-{sha256}-{timestamp}.avro"
        )
    }
}

impl FromStr for File {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        let parse = || {
            let mut parts = name.strip_suffix(".avro")?.splitn(5, '-');
            let mut number = || parts.next()?.parse().ok();
            let (from, next, records) = (number()?, number()?, number()?);
            let (sha256, timestamp) = (parts.next()?.to_owned(), parts.next()?.parse().ok()?);
            let whole = from < next && records > 0 && records <= next - from;
            whole.then_some(Self {
                from,
                next,
                records,
                timestamp,
                sha256,
            })
        };
        parse().with_context(|| format!("{name} is no name of a file of records"))
    }
}

impl Serialize for File {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for File {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// In hexadecimal.
pub fn sha256(content: &[u8]) -> String {
    // On processors without SHA instructions, ring is much faster than sha2.
    hex::encode(digest(&SHA256, content))
}
