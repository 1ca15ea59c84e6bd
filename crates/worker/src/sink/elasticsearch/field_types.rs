//! Maps the fields of an index by the types of their columns, so that a search compares numbers and times as such.
//!
//! Only an index that the sink has created gets these fields, because the readers of any other rely on the types
//! that it has. A value that does not fit its field stays in the document, so no type ever stops the sink.

use std::collections::{BTreeMap, HashMap};

use anyhow::Result;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};

use super::change::{Change, Effect, Table};
use super::cluster::{Cluster, Request};
use super::conversions::ConversionsByIndex;
use super::mapping::Mapping;
use super::stamps;
use crate::column_type::ColumnType;

/// The notations of both databases. A fraction has up to six digits, and only PostgreSQL writes the zone.
const DATE_FORMAT: &str =
    "strict_date_optional_time||yyyy-MM-dd HH:mm:ss[.SSSSSS][.SSSSS][.SSSS][.SSS][.SS][.S][X]";
/// The key in a field's `meta` that tells the sink's fields from those of the user.
const OWN_FIELD: &str = "rivven";
/// A `long` holds every number with this many digits.
const LONG_DIGITS: u8 = 18;

/// Whether a table's newest columns fit their fields.
pub(super) struct Fit {
    pub(super) table: Table,
    pub(super) conflict: Option<String>,
    checked: Checked,
}

/// A `metadata.columns`, with the order of a change that had it.
struct Checked {
    columns: String,
    order: String,
}

/// The newest columns of each table that have been mapped.
#[derive(Default)]
pub(super) struct FieldTypes(HashMap<Table, Checked>);

impl FieldTypes {
    /// Adds the missing fields for these changes. Returns the tables with new columns. They count as done only
    /// after [`Self::remember`], so that an error in between loses no conflict.
    pub(super) async fn map(
        &self,
        cluster: &Cluster,
        conversions: &ConversionsByIndex,
        changes: &[Change<'_>],
    ) -> Result<Vec<Fit>> {
        let mut lists = BTreeMap::<_, &str>::new();
        for change in changes {
            if let (Effect::Upsert(_), Some(columns)) = (&change.effect, &change.columns) {
                let key = (&change.index, &change.stamp.table, columns.get());
                let order = lists.entry(key).or_default();
                *order = (*order).max(change.stamp.order.as_str());
            }
        }
        let mut lists = Vec::from_iter(lists);
        lists.sort_by_key(|(_, order)| *order);
        let mut fits = Vec::new();
        for ((index, name, columns), order) in lists {
            let table = Table {
                index: index.clone(),
                name: name.clone(),
            };
            let known = self.0.get(&table);
            if known.is_some_and(|it| it.columns == columns) {
                continue;
            }
            let mut fields: Vec<(String, ColumnType)> =
                serde_json::from_str(columns).unwrap_or_default();
            for (name, _) in &mut fields {
                *name = conversions[index].field_of(name).to_owned();
            }
            let conflict = add_fields(cluster, index, &fields).await?;
            // A slow partition can still bring the columns from before a migration.
            if known.is_none_or(|it| it.order.as_str() < order) {
                let checked = Checked {
                    columns: columns.to_owned(),
                    order: order.to_owned(),
                };
                fits.push(Fit {
                    table,
                    conflict,
                    checked,
                });
            }
        }
        Ok(fits)
    }

    pub(super) fn remember(&mut self, fit: Fit) {
        self.0.insert(fit.table, fit.checked);
    }

    pub(super) fn forget(&mut self, index: &str) {
        self.0.retain(|table, _| table.index != index);
    }
}

/// Maps the columns that nothing covers yet. Returns why one of the others does not fit its field.
async fn add_fields(
    cluster: &Cluster,
    index: &str,
    columns: &[(String, ColumnType)],
) -> Result<Option<String>> {
    let mapping = Mapping::read(cluster, index).await?;
    if !stamps::is_created_by_sink(&mapping) {
        return Ok(None);
    }
    let mut new = Map::new();
    let mut conflict = None;
    for (name, column) in columns {
        let wanted = field_type(column);
        match mapping.properties.get(name) {
            Some(field) if field.has_meta(OWN_FIELD) && !fits(wanted, field.kind()) => {
                conflict.get_or_insert_with(|| format!(
                    "its column {name} is {column}, but the index {index} maps that field as {}, so searches by it miss rows: fill a new index, with {{table}} in its name if tables share this one",
                    field.kind()
                ));
            }
            // A dot makes an object, and the server reserves names that begin with `_`.
            None if !(name.contains('.')
                || name.starts_with('_')
                || mapping.has_rule_for(name)) =>
            {
                new.insert(name.clone(), definition(wanted));
            }
            Some(_) | None => {}
        }
    }
    // An old server lacks `unsigned_long`. A field that it refuses gets the default mapping, as in any other index.
    if !new.is_empty() && !put(cluster, index, new.clone()).await? {
        for field in new {
            put(cluster, index, Map::from_iter([field])).await?;
        }
    }
    Ok(conflict)
}

/// Returns false if the server refuses the fields.
async fn put(cluster: &Cluster, index: &str, fields: Map<String, Value>) -> Result<bool> {
    let path = [index, "_mapping"];
    let request = Request::put(&path, &json!({ "properties": fields }));
    let answer: Result<IgnoredAny, _> = cluster.send_expecting(&request, &[400]).await?;
    Ok(answer.is_ok())
}

/// The widest type of each family, so that tables can share a field, and a migration can widen a column.
fn field_type(column: &ColumnType) -> &'static str {
    match column {
        ColumnType::Int16
        | ColumnType::Int32
        | ColumnType::Int64
        | ColumnType::Decimal {
            precision: ..=LONG_DIGITS,
            scale: 0,
        } => "long",
        ColumnType::Uint64 => "unsigned_long",
        ColumnType::Float32
        | ColumnType::Float64
        | ColumnType::Decimal { .. }
        | ColumnType::Numeric => "double",
        ColumnType::Date | ColumnType::Timestamp | ColumnType::Timestamptz => "date",
        _ => "text",
    }
}

fn fits(wanted: &str, mapped: &str) -> bool {
    let is_integer = |kind| matches!(kind, "long" | "unsigned_long");
    wanted == mapped || (is_integer(wanted) && (is_integer(mapped) || mapped == "double"))
}

/// Text gets the server's default mapping. Every type has its `keyword`, which also finds the values that do not fit.
fn definition(kind: &str) -> Value {
    let mut field = json!({
        "type": kind,
        "fields": { "keyword": { "type": "keyword", "ignore_above": 256 } },
        "meta": { OWN_FIELD: "column" },
    });
    if kind != "text" {
        field["ignore_malformed"] = true.into();
    }
    if kind == "date" {
        field["format"] = DATE_FORMAT.into();
    }
    field
}
