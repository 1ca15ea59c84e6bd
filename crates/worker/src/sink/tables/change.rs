//! Parses the records of CDC sources into the rows of Parquet objects.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rivven_protocol::MessageData;

use super::paths::{self, SortKey};
use super::row::{Cell, Operation, Row};
use super::schema::Column;
use super::schema::Schema;
use crate::change_record::{CopyField, Fields, Kind, Record};
use crate::column_type::ColumnType;

/// MySQL's limit, which is above PostgreSQL's. Each column costs memory while a file is written.
const MAX_COLUMNS: usize = 4096;

/// The columns of a record.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Layout {
    /// The name of the schema's folder.
    pub(super) id: String,
    pub(super) schema: Schema,
    pub(super) numeric: BTreeSet<String>,
}

/// What a record says about its whole table.
pub(super) struct TableFacts {
    pub(super) sort_key: SortKey,
    /// The record comes from a copy, and not from the log.
    pub(super) is_copied: bool,
    /// The table's first copy has not ended.
    pub(super) awaits_copy: bool,
    /// Where the record's copy began, if the source publishes its end.
    pub(super) copy: Option<SortKey>,
    /// The table's columns, if this is the last record of a copy.
    pub(super) end: Option<Arc<Layout>>,
    /// The copy that ends here makes all earlier rows obsolete.
    pub(super) replaces: bool,
    pub(super) database: Option<String>,
}

pub(super) struct Change {
    pub(super) table: String,
    pub(super) layout: Arc<Layout>,
    pub(super) facts: TableFacts,
    /// One row, or two for an update without a key, because only the old values identify the row.
    pub(super) rows: Vec<Row>,
}

#[derive(Default)]
pub(super) struct Parser<'a> {
    /// A cache, indexed by `keyed` and by the text of `metadata.columns`, which most records repeat.
    schemas: HashMap<(&'a str, bool), Arc<Layout>>,
    pub(super) has_seen_untyped: bool,
}

impl<'a> Parser<'a> {
    /// Returns `None` if the record cannot be stored as a row.
    pub(super) fn parse(&mut self, record: &'a MessageData) -> Option<Change> {
        let event: Record<'a> = serde_json::from_slice(&record.value).ok()?;
        let key = record.key.as_deref().map(str::from_utf8).transpose().ok()?;
        let (before, fields) = event.fields()?;
        let metadata = event.metadata;
        let sort_key = SortKey {
            position: metadata.position,
            sequence: metadata.sequence,
        };
        if !sort_key.is_valid() {
            return None;
        }
        let rows = match event.kind {
            Kind::Insert => vec![(Operation::Insert, fields)],
            Kind::Delete => vec![(Operation::Delete, fields)],
            Kind::Truncate => vec![(Operation::Truncate, fields)],
            Kind::Update if key.is_some() => vec![(Operation::Update, fields)],
            Kind::Update => vec![
                (Operation::BeforeUpdate, before.unwrap_or_default()),
                (Operation::Update, fields),
            ],
        };
        let keyed = key.is_some();
        let layout = match (event.kind, metadata.columns) {
            (Kind::Truncate, _) => checked_layout(Schema {
                columns: Vec::new(),
                keyed: false,
                partial: true,
            })?,
            (_, Some(columns)) => self.typed_layout(columns.get(), keyed)?,
            (operation, None) => {
                self.has_seen_untyped = true;
                let names = rows.iter().flat_map(|(_, fields)| fields.keys());
                let names: BTreeSet<_> = names.chain(&metadata.unchanged).collect();
                let text = |name: &String| Column {
                    name: name.clone(),
                    kind: ColumnType::Text,
                };
                checked_layout(Schema {
                    columns: names.into_iter().map(text).collect(),
                    keyed,
                    partial: operation == Kind::Delete,
                })?
            }
        };
        let row = |(operation, fields)| {
            Some(Row {
                operation,
                sort_key: sort_key.clone(),
                key: key.map(str::to_owned),
                changed_at: event.timestamp.map(|time| time.timestamp_micros()),
                transaction: metadata.transaction_id.clone(),
                snapshot: metadata.snapshot,
                partition: Some(record.partition.into()),
                offset: Some(record.offset.cast_signed()),
                published_at: record.timestamp,
                cells: cells(&layout.schema, fields)?,
            })
        };
        let rows = rows.into_iter().map(row).collect::<Option<_>>()?;
        let end = match &metadata.copy {
            Some(copy) if copy.end => Some(self.typed_layout(metadata.columns?.get(), copy.keyed)?),
            _ => None,
        };
        let begin = |CopyField {
                         position, sequence, ..
                     }| SortKey { position, sequence };
        let facts = TableFacts {
            sort_key,
            is_copied: metadata.snapshot,
            awaits_copy: metadata.awaits_copy,
            replaces: metadata.copy.as_ref().is_some_and(|it| it.replaces),
            database: metadata.database,
            copy: metadata.copy.map(begin).filter(SortKey::is_valid),
            end,
        };
        Some(Change {
            table: event.stream,
            layout,
            facts,
            rows,
        })
    }

    fn typed_layout(&mut self, columns: &'a str, keyed: bool) -> Option<Arc<Layout>> {
        if let Some(schema) = self.schemas.get(&(columns, keyed)) {
            return Some(schema.clone());
        }
        let schema = checked_layout(Schema {
            columns: serde_json::from_str(columns).ok()?,
            keyed,
            partial: false,
        })?;
        self.schemas.insert((columns, keyed), schema.clone());
        Some(schema)
    }
}

/// Builds a layout. Refuses column names that no database allows and that SQL cannot express.
fn checked_layout(mut schema: Schema) -> Option<Arc<Layout>> {
    let columns = &schema.columns;
    let mut seen = BTreeSet::new();
    let is_valid = columns.len() <= MAX_COLUMNS
        && columns.iter().all(|Column { name, .. }| {
            !name.is_empty() && !name.contains('\0') && seen.insert(name)
        });
    if !is_valid {
        return None;
    }
    let numeric = schema.take_numeric();
    let id = paths::schema(&schema).ok()?;
    Some(Arc::new(Layout {
        id,
        schema,
        numeric,
    }))
}

/// Returns `None` if a field has no column in the schema, because its value would be lost.
fn cells(schema: &Schema, mut fields: Fields) -> Option<Vec<Cell>> {
    let cell = |column: &Column| match fields.remove(&column.name) {
        None => Cell::Absent,
        Some(None) => Cell::Null,
        Some(Some(text)) => Cell::Text(text),
    };
    let cells = schema.columns.iter().map(cell).collect();
    fields.is_empty().then_some(cells)
}
