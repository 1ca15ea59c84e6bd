//! The masked and excluded columns that each table has, as every checkpoint repeats them.
//!
//! A busy source writes a checkpoint every few seconds, and one rule can hide the same columns in hundreds of
//! tables. So each set of columns is stored once, with a short hash for each table that has it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};

type Names = BTreeSet<String>;

/// The CRC-32 of a table's `stream` name. Tables with the same hash count as having each other's hidden
/// columns, which can refuse a table but never publishes a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableHash(u32);

impl TableHash {
    /// `table` is a `stream` name, or the text of a hash.
    pub(crate) fn of(table: &str) -> Self {
        Self::parse(table).unwrap_or_else(|| Self(crc32fast::hash(table.as_bytes())))
    }

    /// Returns `None` for a `stream` name, because each has a dot.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix('#')?;
        u32::from_str_radix(digits, 16).ok().map(Self)
    }
}

impl Display for TableHash {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "#{:08x}", self.0)
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Stored", into = "Stored")]
pub(crate) struct HiddenByTable(BTreeMap<TableHash, Names>);

impl HiddenByTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, table: TableHash, columns: impl IntoIterator<Item = String>) {
        self.0.entry(table).or_default().extend(columns);
    }

    pub(crate) fn tables(&self) -> impl Iterator<Item = TableHash> {
        self.0.keys().copied()
    }

    pub(crate) fn columns(&self, table: TableHash) -> impl Iterator<Item = &String> {
        self.0.get(&table).into_iter().flatten()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Sets(Vec<StoredSet>),
    /// The form of a checkpoint's field `hidden_columns`. It is only read.
    ByName(BTreeMap<String, Names>),
}

#[derive(Serialize, Deserialize)]
struct StoredSet {
    columns: Names,
    /// Base64 of the hashes, each of which has four bytes in big-endian order.
    tables: String,
}

impl From<HiddenByTable> for Stored {
    fn from(hidden: HiddenByTable) -> Self {
        let mut sets = BTreeMap::<Names, Vec<u8>>::new();
        for (TableHash(hash), columns) in hidden.0 {
            sets.entry(columns).or_default().extend(hash.to_be_bytes());
        }
        let set = |(columns, hashes)| StoredSet {
            columns,
            tables: BASE64_STANDARD.encode(hashes),
        };
        Self::Sets(sets.into_iter().map(set).collect())
    }
}

impl TryFrom<Stored> for HiddenByTable {
    type Error = anyhow::Error;

    fn try_from(stored: Stored) -> Result<Self> {
        let mut hidden = Self::default();
        match stored {
            Stored::Sets(sets) => {
                for StoredSet { columns, tables } in sets {
                    let bytes = BASE64_STANDARD.decode(tables)?;
                    let (hashes, rest) = bytes.as_chunks();
                    ensure!(rest.is_empty(), "the hash of a table is incomplete");
                    for hash in hashes {
                        hidden.add(TableHash(u32::from_be_bytes(*hash)), columns.clone());
                    }
                }
            }
            Stored::ByName(tables) => {
                for (table, columns) in tables {
                    hidden.add(TableHash::of(&table), columns);
                }
            }
        }
        Ok(hidden)
    }
}
