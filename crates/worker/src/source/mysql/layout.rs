//! The columns of a captured table as the binary log describes them at the time of a change.

use anyhow::{Context, Result};

use super::binlog::charset::Charset;
use super::binlog::map::{Column, TableMap, Type};
use super::binlog::rows::Image;
use super::binlog::values;
use super::captured::{CapturedTable, integer_type};
use super::server::Server;
use crate::column_type::ColumnType;
use crate::source::rule::Rule;
use crate::source::schema_history::{EffectiveRule, SchemaHistory, without_ids};
use crate::source::table::{Cell, Row, Table};

/// The `row_end` values that mark a current row in a system-versioned table, by MariaDB version and
/// type.
const FOREVER: [&str; 3] = [
    "2038-01-19 03:14:07.999999",
    "2106-02-07 06:28:15.999999",
    "18446744073709551615",
];

struct LoggedColumn {
    /// The column's index in the table map.
    index: usize,
    /// `None` if the worker cannot decode it.
    charset: Option<Charset>,
}

pub(super) struct Layout {
    pub(super) name: String,
    pub(super) table: Table,
    /// The columns that a query would return.
    columns: Vec<LoggedColumn>,
    /// The positions of the key in `columns`.
    pub(super) key: Vec<usize>,
    row_end: Option<usize>,
}

impl Layout {
    /// Combines a table map with the table's rule. `captured` is `None` if the table no longer exists.
    pub(super) fn new(
        map: &TableMap,
        server: &Server,
        rule: &Rule,
        topic: String,
        captured: Option<&CapturedTable>,
        schema_history: &mut SchemaHistory,
        include_types: bool,
    ) -> Self {
        let declared = captured.map(CapturedTable::names).unwrap_or_default();
        let row_end = captured.and_then(|table| table.row_end.as_ref());
        // Skip MariaDB's internal columns. The hash of a long unique value would bypass its mask.
        let is_internal = |name: &String| {
            let is_period = row_end.is_some() && matches!(name.as_str(), "row_start" | "row_end");
            server.is_mariadb
                && (is_period || name.starts_with("DB_ROW_HASH_"))
                && !declared.contains(name)
        };
        let row_end = map
            .columns
            .iter()
            .position(|column| Some(&column.name) == row_end);
        let mut columns = Vec::new();
        let mut names = Vec::new();
        let mut types = Vec::new();
        let mut key = Vec::new();
        for (index, column) in map.columns.iter().enumerate() {
            if is_internal(&column.name) {
                continue;
            }
            if map.key.contains(&index) && row_end != Some(index) {
                key.push(columns.len());
            }
            let charset = column
                .collation
                .map_or(Some(Charset::Binary), |id| server.charsets.of_collation(id));
            types.push(column_type(column, charset.as_ref()));
            columns.push(LoggedColumn { index, charset });
            names.push(column.name.clone());
        }
        let key_names: Vec<_> = key.iter().map(|index| names[*index].clone()).collect();
        let effective = effective_rule(rule.clone(), &names, captured, schema_history);
        let table = Table::from_log(effective, topic, &names, &key_names);
        Self {
            name: rule.name(),
            table: if include_types {
                table.with_types(types)
            } else {
                table
            },
            columns,
            key,
            row_end,
        }
    }

    /// Decodes a row image. Returns `None` for a row in the history of a system-versioned table.
    pub(super) fn row(&self, map: &TableMap, image: &Image<'_>) -> Result<Option<Row<'static>>> {
        if let Some(index) = self.row_end {
            let end = values::text(
                &map.columns[index],
                &Charset::Binary,
                image[index].unwrap_or_default(),
            )?;
            if !FOREVER.contains(&end.as_str()) {
                return Ok(None);
            }
        }
        let cell = |(position, LoggedColumn { index, charset }): (usize, &LoggedColumn)| {
            let column = &map.columns[*index];
            let value = image[*index];
            let Some(bytes) = value.filter(|_| self.table.needs(position)) else {
                return Ok(Cell::Null);
            };
            let charset = charset
                .as_ref()
                .context("its character set is unsupported: exclude the column");
            let text = charset.and_then(|charset| values::text(column, charset, bytes));
            Ok(Cell::Text(
                text.with_context(|| format!("column {}", column.name))?
                    .into(),
            ))
        };
        self.columns
            .iter()
            .enumerate()
            .map(cell)
            .collect::<Result<_>>()
            .map(Some)
    }
}

/// The rule for changes with the columns `logged`. Only the catalog says which of them are generated.
fn effective_rule(
    mut rule: Rule,
    logged: &[String],
    captured: Option<&CapturedTable>,
    schema_history: &mut SchemaHistory,
) -> EffectiveRule {
    let current = captured.map(CapturedTable::names).unwrap_or_default();
    let columns = without_ids(logged);
    let inputs = captured.map(CapturedTable::inputs).unwrap_or_default();
    schema_history.exclude_computed(&mut rule, &columns, &inputs);
    let mut effective = schema_history.effective_rule(&rule, &columns);
    let gone = logged.iter().filter(|it| !current.contains(it));
    schema_history.withhold_unless_ordinary(&mut effective, None, gone);
    effective
}

/// The column's type. It must equal the type that the catalog gives to copied rows.
fn column_type(column: &Column, charset: Option<&Charset>) -> ColumnType {
    match column.kind {
        Type::Integer { bytes } => integer_type(bytes, column.is_unsigned),
        Type::Year => ColumnType::Int16,
        Type::Float => ColumnType::Float32,
        Type::Double => ColumnType::Float64,
        Type::Decimal { precision, scale } => ColumnType::decimal(precision.into(), scale.into()),
        Type::Date => ColumnType::Date,
        Type::DateTime { .. } => ColumnType::Timestamp,
        Type::Timestamp { .. } => ColumnType::Timestamptz,
        Type::Json { .. } => ColumnType::Json,
        Type::Time { .. } => ColumnType::Text,
        _ if matches!(charset, Some(Charset::Binary)) => ColumnType::Bytes,
        _ => ColumnType::Text,
    }
}
