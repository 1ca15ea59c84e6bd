//! The names below the folder of a topic: `TABLE/columns-HASH/RANGE_POSITION_SEQUENCE.parquet`.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::schema::Schema;

pub(super) const SCHEMA_PREFIX: &str = "columns-";
pub(super) const VIEW: &str = "view.sql";
pub(super) const INDEX: &str = "index.json";
pub(super) const CURRENT: &str = "current/rows.parquet";
/// The folder for pages of the index, and for the rows that a merge is sorting.
pub(super) const WORK: &str = "work";
/// Follows the name of a schema's folder, so that one pattern finds changes and merged rows.
pub(super) const MERGED_SUFFIX: &str = ".merged";
/// These two limits keep file names within 255 bytes, which MinIO and local copies of a bucket need.
const MAX_TABLE_BYTES: usize = 200;
const MAX_POSITION_BYTES: usize = 150;

/// Where a change is in the database's log. In JSON it is the text by which a view orders changes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct SortKey {
    pub(super) position: String,
    pub(super) sequence: i64,
}

impl SortKey {
    /// Whether the position fits into an object name, and sorts the same in the view as in Rust.
    pub(super) fn is_valid(&self) -> bool {
        self.sequence >= 0
            && self.position.len() <= MAX_POSITION_BYTES
            && escape(&self.position).len() <= MAX_POSITION_BYTES
            && !self.position.contains(char::is_control)
    }
}

impl From<SortKey> for String {
    fn from(sort_key: SortKey) -> Self {
        format!("{}\u{1}{:019}", sort_key.position, sort_key.sequence)
    }
}

impl TryFrom<String> for SortKey {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        let (position, sequence) = text.split_once('\u{1}').context("no sequence")?;
        Ok(Self {
            position: position.to_owned(),
            sequence: sequence.parse()?,
        })
    }
}

/// The name of a table's folder and view. A hash is added if the name had to be changed, or if it has
/// capitals, because DuckDB and some file systems ignore case.
pub(super) fn table(name: &str) -> String {
    let is_plain = |c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-' | '.');
    if (1..=MAX_TABLE_BYTES).contains(&name.len())
        && name.chars().all(is_plain)
        && !name.ends_with('.')
    {
        return name.to_owned();
    }
    let readable: String = name
        .char_indices()
        .take_while(|(index, _)| *index < MAX_TABLE_BYTES)
        .map(|(_, c)| {
            if c.is_alphanumeric() || is_plain(c) {
                c
            } else {
                '_'
            }
        })
        .collect();
    format!("{readable}~{}", &hash(name.as_bytes())[..8])
}

/// The name of the folder for the objects with these columns.
pub(super) fn schema(schema: &Schema) -> Result<String> {
    Ok(format!(
        "{SCHEMA_PREFIX}{}",
        &hash(&serde_json::to_vec(schema)?)[..16]
    ))
}

/// The folder name of the schema of an object, from its name below the table's folder.
pub(super) fn schema_of(name: &str) -> &str {
    name.split(['.', '/']).next().unwrap_or_default()
}

/// Names an object of merged rows. It does not end in `.parquet`, so that queries for the changes of a table
/// do not find it.
pub(super) fn merged(schema: &str, merge: i64, number: u64) -> String {
    format!("{schema}{MERGED_SUFFIX}/{merge}-{number}.part")
}

/// An object without rows, because DuckDB fails if a pattern matches nothing.
pub(super) fn placeholder(schema: &str) -> String {
    format!("{schema}{MERGED_SUFFIX}/0.part")
}

pub(super) fn sorting(merge: i64, number: u64) -> String {
    format!("{WORK}/{merge}-{number}.part")
}

pub(super) fn page(merge: i64, content: &[u8]) -> String {
    format!("{WORK}/{merge}-{}.json", &hash(content)[..16])
}

/// The number of the merge in a name from [`merged`], [`sorting`] or [`page`].
pub(super) fn merge_of(name: &str) -> Option<i64> {
    let (_folder, file) = name.split_once('/')?;
    let (merge, _) = file.split_once('-')?;
    merge.parse().ok()
}

pub(super) fn hash(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

/// An object's name. It includes the newest change, so that a listing shows which schema is current.
pub(super) fn file(range: &str, newest: &SortKey) -> String {
    format!(
        "{range}_{}_{}.parquet",
        escape(&newest.position),
        newest.sequence
    )
}

/// The newest change and the time of the last record, if [`file`] has named the object.
pub(super) fn newest(name: &str) -> Option<(SortKey, i64)> {
    let file = name.rsplit('/').next()?;
    let (range, sort_key) = file.strip_suffix(".parquet")?.split_once('_')?;
    let (position, sequence) = sort_key.rsplit_once('_')?;
    let mut parts = position.split('~');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    let sort_key = SortKey {
        position: String::from_utf8(bytes).ok()?,
        sequence: sequence.parse().ok()?,
    };
    Some((sort_key, range.split('-').nth(3)?.parse().unwrap_or(0)))
}

fn escape(position: &str) -> String {
    let mut text = String::new();
    for byte in position.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_') {
            text.push(byte.into());
        } else {
            text.extend(["~", &format!("{byte:02X}")]);
        }
    }
    text
}
