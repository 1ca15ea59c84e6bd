//! The names below the folder of a topic: `TABLE/columns-HASH/RANGE_POSITION_SEQUENCE.parquet`.

use anyhow::Result;
use sha2::{Digest, Sha256};

use super::schema::Schema;

pub(super) const SCHEMA_PREFIX: &str = "columns-";
/// These two limits keep file names within 255 bytes, which MinIO and local copies of a bucket need.
const MAX_TABLE_BYTES: usize = 200;
const MAX_POSITION_BYTES: usize = 150;

/// Where a change is in the database's log.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) position: String,
    pub(super) sequence: i64,
}

impl Place {
    /// Whether the position fits into an object name, and sorts the same in the view as in Rust.
    pub(super) fn is_valid(&self) -> bool {
        self.sequence >= 0
            && self.position.len() <= MAX_POSITION_BYTES
            && escape(&self.position).len() <= MAX_POSITION_BYTES
            && !self.position.contains(char::is_control)
    }
}

/// The newest change in an object, and the broker's timestamp of its last record. The timestamp breaks
/// the tie if a source has published one change twice, with different settings.
pub(super) type Newest = (Place, i64);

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

fn hash(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

/// An object's name. It includes the newest change, so that a listing shows which schema is current.
pub(super) fn file(range: &str, newest: &Place) -> String {
    format!(
        "{range}_{}_{}.parquet",
        escape(&newest.position),
        newest.sequence
    )
}

/// Parses a name that [`file`] created.
pub(super) fn newest(file: &str) -> Option<Newest> {
    let (range, place) = file.strip_suffix(".parquet")?.split_once('_')?;
    let (position, sequence) = place.rsplit_once('_')?;
    let mut parts = position.split('~');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    let place = Place {
        position: String::from_utf8(bytes).ok()?,
        sequence: sequence.parse().ok()?,
    };
    Some((
        place,
        range
            .splitn(4, '-')
            .last()?
            .split('-')
            .next()?
            .parse()
            .unwrap_or(0),
    ))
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
