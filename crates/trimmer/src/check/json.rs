//! The broker's lists of topics and of committed offsets.
//!
//! It replaces them by a rename, but concurrent requests write to the same temporary file. It starts
//! without a list that it cannot parse, and then overwrites it.

use std::fmt::{self, Formatter};
use std::fs::File;
use std::io::{BufReader, Read};
use std::marker::PhantomData;
use std::path::Path;

use anyhow::Result;
use serde::de::{DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::removed::{Removed, remark};
use super::report::Report;
use super::write;

pub(super) const TOPICS: &str = "topic_metadata.json";
const OFFSETS: &str = "offsets/offsets.json";
/// So many bytes of a file are in memory at a time. The number of consumer groups has no limit.
const PIECE: u64 = 64 << 10;

/// An entry in the broker's list of topics.
#[derive(Serialize, Deserialize)]
pub(super) struct Topic {
    pub name: String,
    pub num_partitions: u32,
    created_at: i64,
}

/// By group, topic and partition.
type Offsets = CheckedMap<String, CheckedMap<String, CheckedMap<u32, u64>>>;

pub(super) fn check(data: &Path, removed: &Removed, report: &mut Report) {
    report.about(TOPICS, |report| {
        let effect = "deleted topics come back";
        check_file::<Vec<Topic>>(&data.join(TOPICS), effect, removed, report)
    });
    report.about(OFFSETS, |report| {
        let effect = "consumer groups have lost their offsets";
        check_file::<Offsets>(&data.join(OFFSETS), effect, removed, report)
    });
}

/// `T` is the type into which the broker parses the file, and `effect` what follows if that fails.
fn check_file<T: DeserializeOwned>(
    path: &Path,
    effect: &str,
    removed: &Removed,
    report: &mut Report,
) -> Result<()> {
    if !path.try_exists()? {
        return Ok(());
    }
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut values = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter::<T>();
    let first = values.next();
    let end = values.byte_offset() as u64;
    match first {
        Some(Ok(_)) if is_utf8(path, end)? => {
            // A shorter list was written over a longer one.
            if values.next().is_some() {
                let remark = remark(removed.keep(path, end..length)?);
                write::truncate(path, end)?;
                report.repaired(format!(
                    "removed {} bytes after its end{remark}",
                    length - end
                ));
            }
        }
        Some(Err(error)) if error.is_io() => return Err(error.into()),
        _ => {
            report.damaged(format!("the broker cannot parse it, so {effect}"));
            removed.keep(path, 0..length)?;
        }
    }
    Ok(())
}

/// The broker reads its file as text, while the parser here skips an unknown field without decoding it.
fn is_utf8(path: &Path, length: u64) -> Result<bool> {
    let (mut file, mut piece) = (File::open(path)?.take(length), Vec::new());
    while file.by_ref().take(PIECE).read_to_end(&mut piece)? > 0 {
        let valid = match str::from_utf8(&piece) {
            Ok(text) => text.len(),
            // The next piece may have the rest of the last character.
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            Err(_) => return Ok(false),
        };
        piece.drain(..valid);
    }
    Ok(piece.is_empty())
}

/// Parses like a map, but keeps no entry, because the check has little memory.
struct CheckedMap<K, V>(PhantomData<(K, V)>);

impl<'de, K: Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for CheckedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(PhantomData))
    }
}

impl<'de, K: Deserialize<'de>, V: Deserialize<'de>> Visitor<'de> for CheckedMap<K, V> {
    type Value = Self;

    fn expecting(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self, A::Error> {
        while entries.next_entry::<K, V>()?.is_some() {}
        Ok(self)
    }
}
