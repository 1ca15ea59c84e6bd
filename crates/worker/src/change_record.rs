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

#[derive(Deserialize)]
pub(crate) struct Record<'a> {
    #[serde(rename = "event_type")]
    pub(crate) kind: Kind,
    pub(crate) stream: String,
    pub(crate) timestamp: Option<DateTime<Utc>>,
    #[serde(borrow)]
    data: &'a RawValue,
    pub(crate) metadata: Metadata<'a>,
}

#[derive(Deserialize)]
pub(crate) struct Metadata<'a> {
    pub(crate) position: String,
    pub(crate) sequence: i64,
    pub(crate) transaction_id: Option<String>,
    /// Older worker versions wrote none.
    pub(crate) database: Option<String>,
    #[serde(default)]
    pub(crate) snapshot: bool,
    #[serde(default)]
    pub(crate) unchanged: Vec<String>,
    #[serde(borrow)]
    pub(crate) columns: Option<&'a RawValue>,
    pub(crate) copy: Option<CopyField>,
    #[serde(default)]
    pub(crate) awaits_copy: bool,
}

#[derive(Deserialize)]
pub(crate) struct CopyField {
    pub(crate) position: String,
    pub(crate) sequence: i64,
    #[serde(default)]
    pub(crate) end: bool,
    #[serde(default)]
    pub(crate) keyed: bool,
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
