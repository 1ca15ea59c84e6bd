//! Reads the record of a change, as the CDC sources write it.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    Insert,
    Update,
    Delete,
    Truncate,
}

/// The JSON value of a change record. `source/table.rs` writes it.
#[derive(Deserialize)]
pub(crate) struct Record<'a> {
    #[serde(rename = "event_type")]
    pub(crate) kind: Kind,
    /// The table, as `schema.table`.
    pub(crate) stream: String,
    pub(crate) timestamp: Option<DateTime<Utc>>,
    #[serde(borrow)]
    data: &'a RawValue,
    pub(crate) metadata: Metadata<'a>,
}

#[derive(Deserialize)]
pub(crate) struct Metadata<'a> {
    /// The position in the database's log. Changes are ordered by it, and then by `sequence`.
    pub(crate) position: String,
    pub(crate) sequence: i64,
    pub(crate) transaction_id: Option<String>,
    /// A hash that identifies the database. Stored records may lack it.
    pub(crate) database: Option<String>,
    /// The record comes from a copy of the table, and not from the log.
    #[serde(default)]
    pub(crate) snapshot: bool,
    /// The columns whose large (TOAST) values the database did not log, because the update kept them.
    #[serde(default)]
    pub(crate) unchanged: Vec<String>,
    /// The names and types of the columns, if the source has `include_types`.
    #[serde(borrow)]
    pub(crate) columns: Option<&'a RawValue>,
    pub(crate) copy: Option<CopyField>,
    /// The first copy of the table has not ended, so its records are not the whole table yet.
    #[serde(default)]
    pub(crate) awaits_copy: bool,
}

/// `metadata.copy`, which names a record's copy by the position and sequence at which that began.
#[derive(Deserialize)]
pub(crate) struct CopyField {
    pub(crate) position: String,
    pub(crate) sequence: i64,
    /// This is the last record of the copy.
    #[serde(default)]
    pub(crate) end: bool,
    /// The table's records have a key. Only the last record says so.
    #[serde(default)]
    pub(crate) keyed: bool,
    /// Rows from before the copy are obsolete. Only the last record says so.
    #[serde(default)]
    pub(crate) replaces: bool,
}

pub(crate) type Fields = BTreeMap<String, Option<String>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Update {
    before: Option<Fields>,
    after: Fields,
}

impl Record<'_> {
    /// The old row of an update, if the record has it, and the row. `None` if `data` has another form.
    pub(crate) fn fields(&self) -> Option<(Option<Fields>, Fields)> {
        if self.kind != Kind::Update {
            return Some((None, serde_json::from_str(self.data.get()).ok()?));
        }
        let Update { before, after } = serde_json::from_str(self.data.get()).ok()?;
        Some((before, after))
    }
}
