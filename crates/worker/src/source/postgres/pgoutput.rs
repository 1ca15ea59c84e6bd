//! The messages of logical replication, protocol version 1.

use anyhow::{Context, Result, bail};
use bytes::{Buf, BufMut};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::super::change::{Cell, Change, Row};

/// After its tag `w`, an `XLogData` message has two positions and a time before the `pgoutput` message.
const XLOG_DATA_HEADER_BYTES: usize = 24;
/// PostgreSQL counts time from the year 2000.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

/// The type of a column, as `atttypid` and `atttypmod` give it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    /// The key columns. With `REPLICA IDENTITY FULL` the server flags every column, which does not show the
    /// real key, so this is left empty.
    pub(crate) key: Vec<String>,
}

pub(crate) struct TableChange<'a> {
    /// The table's OID, which an earlier [`Relation`] has described.
    pub(crate) oid: u32,
    pub(crate) change: Change<'a>,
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
    /// One change of a row, or a `TRUNCATE` of several tables.
    Changes(Vec<TableChange<'a>>),
    /// A change of this table that was too large to be read.
    TooLarge {
        oid: u32,
    },
    /// The name of a type or of a replication origin.
    Irrelevant,
}

/// Encodes a standby status update, which has three positions:
///
/// *Written* is `published`: the broker has every change before it.
///
/// *Flushed* is `confirmed`, and lets the server delete the WAL before it. It lags on purpose, but a server
/// that shuts down would wait for it to reach the end of the WAL. So most updates pass `None`, which sends 0
/// and makes the server wait for the written position instead.
///
/// *Applied* is `published` once the existing rows of all tables are copied, and 0 before. It only informs
/// people, as `replay_lsn` in `pg_stat_replication`.
pub(crate) fn status_update(
    published: Lsn,
    confirmed: Option<Lsn>,
    are_tables_copied: bool,
) -> Vec<u8> {
    let applied = if are_tables_copied { published } else { Lsn(0) };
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

/// Decodes a message of the replication stream: a keepalive (`k`), or `XLogData`.
pub(crate) fn decode(mut input: &[u8]) -> Result<Message<'_>> {
    let input = &mut input;
    if input.try_get_u8()? == b'k' {
        return Ok(Message::Keepalive {
            sent: Lsn(input.try_get_u64()?),
        });
    }
    take(input, XLOG_DATA_HEADER_BYTES)?;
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
            Message::Changes(vec![TableChange { oid, change }])
        }
        b'T' => {
            let count = input.try_get_u32()?;
            let _options = input.try_get_u8()?;
            let changes = (0..count).map(|_| {
                Ok(TableChange {
                    oid: input.try_get_u32()?,
                    change: Change::Truncate,
                })
            });
            Message::Changes(changes.collect::<Result<_>>()?)
        }
        b'Y' | b'O' => Message::Irrelevant,
        tag => bail!("unknown message type {tag}"),
    })
}

/// Decodes the beginning of a message whose rest was discarded.
pub(crate) fn decode_head(mut input: &[u8]) -> Result<Message<'_>> {
    let _tag = input.try_get_u8()?;
    take(&mut input, XLOG_DATA_HEADER_BYTES)?;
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
