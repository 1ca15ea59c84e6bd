//! Reads the records of the CDC sources.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use chrono::{DateTime, Utc};
use rivven_protocol::MessageData;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::paths::Place;
use super::schema::{Columns, Schema};
use crate::column_type::ColumnType;

/// MySQL's limit, which is above PostgreSQL's. Each column costs memory while a file is written.
const MAX_COLUMNS: usize = 4096;

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "event_type")]
    kind: &'a str,
    stream: String,
    timestamp: Option<DateTime<Utc>>,
    #[serde(borrow)]
    data: &'a RawValue,
    #[serde(borrow)]
    metadata: Metadata<'a>,
}

#[derive(Deserialize)]
struct Metadata<'a> {
    position: String,
    sequence: i64,
    transaction_id: Option<String>,
    #[serde(default)]
    snapshot: bool,
    #[serde(default)]
    unchanged: Vec<String>,
    #[serde(borrow)]
    columns: Option<&'a RawValue>,
}

type Fields = BTreeMap<String, Option<String>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Update {
    before: Option<Fields>,
    after: Fields,
}

pub(super) enum Cell {
    /// The record does not have the column.
    Absent,
    Null,
    Text(String),
}

pub(super) struct Row {
    pub(super) operation: &'static str,
    /// One for each column.
    pub(super) cells: Vec<Cell>,
}

pub(super) struct Change<'a> {
    pub(super) record: &'a MessageData,
    pub(super) key: Option<&'a str>,
    pub(super) place: Place,
    pub(super) time: Option<DateTime<Utc>>,
    pub(super) transaction: Option<String>,
    pub(super) snapshot: bool,
    /// One row, or two for an update without a key, because only the old values identify the row.
    pub(super) rows: Vec<Row>,
}

#[derive(Default)]
pub(super) struct Parser<'a> {
    /// A cache, indexed by `keyed` and by the text of `metadata.columns`, which most records repeat.
    schemas: HashMap<(&'a str, bool), Rc<Schema>>,
    pub(super) has_seen_untyped: bool,
}

impl<'a> Parser<'a> {
    /// Returns the table, its columns and the change, or `None` if the record cannot be stored as a row.
    pub(super) fn parse(
        &mut self,
        record: &'a MessageData,
    ) -> Option<(String, Rc<Schema>, Change<'a>)> {
        let event: Event<'a> = serde_json::from_slice(&record.value).ok()?;
        let key = record.key.as_deref().map(str::from_utf8).transpose().ok()?;
        let (data, metadata) = (event.data.get(), event.metadata);
        let place = Place {
            position: metadata.position,
            sequence: metadata.sequence,
        };
        if !place.is_valid() {
            return None;
        }
        let fields = || serde_json::from_str::<Fields>(data).ok();
        let rows = match event.kind {
            "insert" => vec![("insert", fields()?)],
            "delete" => vec![("delete", fields()?)],
            "truncate" => vec![("truncate", fields()?)],
            "update" => {
                let Update { before, after } = serde_json::from_str(data).ok()?;
                let before = key
                    .is_none()
                    .then(|| ("before_update", before.unwrap_or_default()));
                before.into_iter().chain([("update", after)]).collect()
            }
            _ => return None,
        };
        let keyed = key.is_some();
        let schema = match (event.kind, metadata.columns) {
            ("truncate", _) => checked(Vec::new(), false, true)?,
            (_, Some(columns)) => self.typed(columns.get(), keyed)?,
            (operation, None) => {
                self.has_seen_untyped = true;
                let names = rows.iter().flat_map(|(_, fields)| fields.keys());
                let names: BTreeSet<_> = names.chain(&metadata.unchanged).collect();
                let text = |name: &String| (name.clone(), ColumnType::Text);
                checked(
                    names.into_iter().map(text).collect(),
                    keyed,
                    operation == "delete",
                )?
            }
        };
        let rows = rows
            .into_iter()
            .map(|(operation, fields)| row(&schema, operation, fields));
        let change = Change {
            record,
            key,
            place,
            time: event.timestamp,
            transaction: metadata.transaction_id,
            snapshot: metadata.snapshot,
            rows: rows.collect::<Option<_>>()?,
        };
        Some((event.stream, schema, change))
    }

    fn typed(&mut self, columns: &'a str, keyed: bool) -> Option<Rc<Schema>> {
        if let Some(schema) = self.schemas.get(&(columns, keyed)) {
            return Some(schema.clone());
        }
        let schema = checked(serde_json::from_str(columns).ok()?, keyed, false)?;
        self.schemas.insert((columns, keyed), schema.clone());
        Some(schema)
    }
}

/// Builds a schema. Refuses column names that no database allows and that SQL cannot express.
fn checked(columns: Columns, keyed: bool, partial: bool) -> Option<Rc<Schema>> {
    let mut seen = BTreeSet::new();
    let is_valid = columns.len() <= MAX_COLUMNS
        && columns
            .iter()
            .all(|(name, _)| !name.is_empty() && !name.contains('\0') && seen.insert(name));
    is_valid.then(|| {
        Rc::new(Schema {
            columns,
            keyed,
            partial,
        })
    })
}

/// Returns `None` if a field has no column in the schema, because its value would be lost.
fn row(schema: &Schema, operation: &'static str, mut fields: Fields) -> Option<Row> {
    let cell = |(name, _): &(String, ColumnType)| match fields.remove(name) {
        None => Cell::Absent,
        Some(None) => Cell::Null,
        Some(Some(text)) => Cell::Text(text),
    };
    let cells = schema.columns.iter().map(cell).collect();
    fields.is_empty().then_some(Row { operation, cells })
}
