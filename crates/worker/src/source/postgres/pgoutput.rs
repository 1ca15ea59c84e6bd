//! The messages of logical replication, protocol version 1.

use anyhow::{Context, Result, bail};
use bytes::{Buf, BufMut};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::super::change::{Cell, Change, Row};

/// PostgreSQL counts time from the year 2000.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

/// The type of a column, as `atttypid` and `atttypmod` give it.
#[derive(Clone, Copy)]
pub(crate) struct TypeId {
    pub(crate) oid: u32,
    pub(crate) modifier: i32,
}

/// A position in the WAL.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Lsn(pub(crate) u64);

impl Lsn {
    /// The byte before this position. No WAL record begins there, so it sorts between two transactions.
    pub(crate) fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The byte after this position.
    pub(crate) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(crate) fn bytes_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        Some(Self(hex(high)? << 32 | hex(low)?))
    }
}

/// Padded, so that the texts sort like the positions.
impl std::fmt::Display for Lsn {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{:08X}/{:08X}",
            self.0 >> 32,
            self.0 & 0xFFFF_FFFF
        )
    }
}

#[derive(Clone, Default)]
pub(crate) struct Relation {
    pub(crate) oid: u32,
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
    /// The type of each column.
    pub(crate) types: Vec<TypeId>,
    /// Empty with `REPLICA IDENTITY FULL`, which marks every column as part of the key.
    pub(crate) key: Vec<String>,
}

pub(crate) enum Message<'a> {
    Keepalive {
        sent: Lsn,
    },
    Begin {
        commit: Lsn,
        time: DateTime<Utc>,
        xid: u32,
    },
    Commit {
        end: Lsn,
    },
    Relation(Relation),
    Changes(Vec<(u32, Change<'a>)>),
    /// A change of this table that was too large to be read.
    TooLarge {
        oid: u32,
    },
    /// The name of a type or of a replication origin.
    Irrelevant,
}

/// Tells the server that everything before `published` has arrived, and that it may forget
/// everything before `confirmed`. The position counts as applied only if no copy is pending.
///
/// A server that shuts down waits until the flushed position reaches the end of the WAL. If the
/// last update has none, it waits for the written position instead.
pub(crate) fn status_update(published: Lsn, confirmed: Option<Lsn>, is_copied: bool) -> Vec<u8> {
    let applied = if is_copied { published } else { Lsn(0) };
    let mut message = vec![b'r'];
    // Written, flushed and applied.
    for position in [published, confirmed.unwrap_or(Lsn(0)), applied] {
        message.put_u64(position.0);
    }
    message.put_i64(Utc::now().timestamp_micros() - EPOCH_MICROS);
    // Requests a keepalive, which carries the server's position.
    message.put_u8(1);
    message
}

pub(crate) fn decode(mut input: &[u8]) -> Result<Message<'_>> {
    let input = &mut input;
    if input.try_get_u8()? == b'k' {
        return Ok(Message::Keepalive {
            sent: Lsn(input.try_get_u64()?),
        });
    }
    // Two positions and the time of sending.
    take(input, 24)?;
    Ok(match input.try_get_u8()? {
        b'B' => Message::Begin {
            commit: Lsn(input.try_get_u64()?),
            time: DateTime::from_timestamp_micros(
                input.try_get_i64()?.saturating_add(EPOCH_MICROS),
            )
            .context("invalid time")?,
            xid: input.try_get_u32()?,
        },
        b'C' => {
            // Flags and the start of the commit record.
            take(input, 9)?;
            Message::Commit {
                end: Lsn(input.try_get_u64()?),
            }
        }
        b'R' => Message::Relation(relation(input)?),
        tag @ (b'I' | b'U' | b'D') => {
            let oid = input.try_get_u32()?;
            let first = row(input)?;
            let change = match tag {
                b'I' => Change::Insert(first),
                b'D' => Change::Delete(first),
                _ if input.is_empty() => Change::Update(None, first),
                _ => Change::Update(Some(first), row(input)?),
            };
            Message::Changes(vec![(oid, change)])
        }
        b'T' => {
            let count = input.try_get_u32()?;
            let _options = input.try_get_u8()?;
            let changes = (0..count).map(|_| Ok((input.try_get_u32()?, Change::Truncate)));
            Message::Changes(changes.collect::<Result<_>>()?)
        }
        b'Y' | b'O' => Message::Irrelevant,
        tag => bail!("unknown message type {tag}"),
    })
}

/// Decodes the beginning of a message whose rest was discarded.
pub(crate) fn decode_head(mut input: &[u8]) -> Result<Message<'_>> {
    take(&mut input, 25)?;
    match input.try_get_u8()? {
        b'I' | b'U' | b'D' => Ok(Message::TooLarge {
            oid: input.try_get_u32()?,
        }),
        tag => bail!("a message of type {tag} is too large"),
    }
}

fn relation(input: &mut &[u8]) -> Result<Relation> {
    let mut relation = Relation {
        oid: input.try_get_u32()?,
        schema: string(input)?,
        name: string(input)?,
        ..Relation::default()
    };
    let identity = input.try_get_u8()?;
    for _ in 0..input.try_get_u16()? {
        let flags = input.try_get_u8()?;
        let column = string(input)?;
        relation.types.push(TypeId {
            oid: input.try_get_u32()?,
            modifier: input.try_get_i32()?,
        });
        if flags & 1 == 1 && identity != b'f' {
            relation.key.push(column.clone());
        }
        relation.columns.push(column);
    }
    Ok(relation)
}

fn row<'a>(input: &mut &'a [u8]) -> Result<Row<'a>> {
    let key_only = input.try_get_u8()? == b'K';
    let count = input.try_get_u16()?;
    let cell = |_| match input.try_get_u8()? {
        // In a key-only row, NULL stands for a value that was not logged.
        b'n' if key_only => Ok(Cell::Absent),
        b'n' => Ok(Cell::Null),
        b'u' => Ok(Cell::Absent),
        b't' => {
            let length = input.try_get_u32()? as usize;
            Ok(Cell::from_bytes(take(input, length)?))
        }
        tag => bail!("unknown value type {tag}"),
    };
    (0..count).map(cell).collect()
}

fn string(input: &mut &[u8]) -> Result<String> {
    let text = std::ffi::CStr::from_bytes_until_nul(input)?;
    take(input, text.count_bytes() + 1)?;
    Ok(text.to_string_lossy().into_owned())
}

fn take<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    input.split_off(..length).context("truncated message")
}
