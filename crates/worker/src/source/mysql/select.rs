//! Builds the queries of a copy, and formats their rows like those from the binary log.

use anyhow::{Context, Result};
use mysql_async::Value;

use super::binlog::charset::Charset;
use super::binlog::scalars::Fraction;
use super::binlog::scalars::{clock, date};
use super::captured::{CapturedTable, Column, Index, sql_name};
use super::captured::{Collation, KeyPart};
use super::connection::quote;
use crate::source::table::{Cell, Row, Table};

pub(crate) struct Select {
    list: String,
    from: String,
    readers: Vec<ColumnReader>,
}

/// How the values of one column become text.
struct ColumnReader {
    charset: Charset,
    /// The column is a `DATE`, which the protocol sends like a `DATETIME`.
    is_date: bool,
}

/// A direction in the order of an index.
#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Forward,
    Backward,
}

/// Reads a table in the order of its key. Only the server compares keys, because of collations.
pub(super) struct Order {
    index: String,
    parts: Vec<Part>,
}

struct Part {
    name: String,
    is_descending: bool,
    form: Form,
}

/// How a value of the key is kept in a checkpoint, and written in a query.
enum Form {
    Number,
    /// `ENUM`, `SET` and `BIT` sort by their numbers.
    Ordinal,
    Text,
    /// The stored bytes in hexadecimal. The two strings are the SQL before and after them.
    Bytes {
        before: String,
        after: String,
    },
}

impl Select {
    pub(crate) fn new(captured: &CapturedTable, table: &Table) -> Self {
        let expression = |(index, column): (usize, &Column)| match column.data_type.as_str() {
            _ if !table.needs(index) => "NULL".to_owned(),
            // The log has these types as bytes, and a copy must produce the same key.
            "uuid" | "inet4" | "inet6" => format!("UNHEX(HEX({}))", quote(&column.name)),
            // Drops the padding of ZEROFILL, which the log does not have.
            "decimal" => format!("{} + 0", quote(&column.name)),
            _ => quote(&column.name),
        };
        let list: Vec<_> = captured
            .columns
            .iter()
            .enumerate()
            .map(expression)
            .collect();
        let reader = |column: &Column| ColumnReader {
            charset: column.charset.clone().unwrap_or(Charset::Binary),
            is_date: column.data_type == "date",
        };
        Self {
            list: list.join(", "),
            from: sql_name(&captured.name()),
            readers: captured.columns.iter().map(reader).collect(),
        }
    }

    /// The query for all rows. Run it as a prepared statement, because the text protocol rounds a
    /// `FLOAT`.
    pub(crate) fn all(&self) -> String {
        format!("SELECT {} FROM {}", self.list, self.from)
    }

    pub(crate) fn cells(&self, row: mysql_async::Row) -> Result<Row<'static>> {
        self.cells_and_key(row).map(|(cells, _)| cells)
    }

    /// Also returns the key of a row from [`Self::chunk`].
    pub(super) fn cells_and_key(
        &self,
        row: mysql_async::Row,
    ) -> Result<(Row<'static>, Vec<String>)> {
        let mut values = row.unwrap().into_iter();
        let cells = self
            .readers
            .iter()
            .zip(&mut values)
            .map(|(reader, value)| cell(value, reader));
        Ok((cells.collect(), key(values)?))
    }

    /// The query for the highest key.
    pub(super) fn last_key(&self, order: &Order) -> String {
        let Self { from, .. } = self;
        format!(
            "SELECT {} FROM {from} FORCE INDEX ({}) ORDER BY {} LIMIT 1",
            order.key(),
            order.index,
            order.order_by(Direction::Backward)
        )
    }

    /// The query for the rows after `after`, if that is not empty, up to `last`. Returns `None` if
    /// the values do not fit the key.
    pub(super) fn chunk(
        &self,
        order: &Order,
        after: &[String],
        last: &[String],
        limit: usize,
    ) -> Option<String> {
        let Self { list, from, .. } = self;
        let mut condition = order.key_condition(last, Direction::Backward)?;
        if !after.is_empty() {
            condition = format!(
                "({}) AND ({condition})",
                order.key_condition(after, Direction::Forward)?
            );
        }
        Some(format!(
            "SELECT {list}, {} FROM {from} FORCE INDEX ({}) WHERE {condition} ORDER BY {} LIMIT {limit}",
            order.key(),
            order.index,
            order.order_by(Direction::Forward)
        ))
    }
}

pub(super) fn key(values: impl IntoIterator<Item = Value>) -> Result<Vec<String>> {
    // The library's error would quote the value, which may be masked.
    let text = |value| {
        mysql_async::from_value_opt(value)
            .ok()
            .context("a key is unreadable")
    };
    values.into_iter().map(text).collect()
}

fn cell(value: Value, reader: &ColumnReader) -> Cell<'static> {
    let text = match value {
        Value::NULL => return Cell::Null,
        Value::Bytes(bytes) => reader.charset.decode(&bytes),
        Value::Int(number) => number.to_string(),
        Value::UInt(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Double(number) => number.to_string(),
        Value::Date(year, month, day, hour, minute, second, microseconds) => {
            let day = date(year.into(), month.into(), day.into());
            let time = [hour, minute, second].map(u64::from);
            if reader.is_date {
                day
            } else {
                format!(
                    "{day} {}",
                    clock(time, microseconds.into(), Fraction::UnlessZero)
                )
            }
        }
        Value::Time(is_negative, days, hours, minutes, seconds, microseconds) => {
            let time = [
                u64::from(days) * 24 + u64::from(hours),
                minutes.into(),
                seconds.into(),
            ];
            let sign = if is_negative { "-" } else { "" };
            format!(
                "{sign}{}",
                clock(time, microseconds.into(), Fraction::UnlessZero)
            )
        }
    };
    Cell::Text(text.into())
}

impl Order {
    pub(super) fn new(captured: &CapturedTable, index: &Index) -> Self {
        let part = |part: &KeyPart| {
            let column = &captured.columns[part.position];
            let form = match (column.data_type.as_str(), &column.collation) {
                (
                    "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year",
                    _,
                ) => Form::Number,
                ("enum" | "set" | "bit", _) => Form::Ordinal,
                ("date" | "time" | "datetime" | "timestamp" | "uuid" | "inet4" | "inet6", _) => {
                    Form::Text
                }
                (_, Some(Collation { charset, name })) => Form::Bytes {
                    before: format!("_{charset} x'"),
                    after: format!("' COLLATE {}", quote(name)),
                },
                (_, None) => Form::Bytes {
                    before: "x'".to_owned(),
                    after: "'".to_owned(),
                },
            };
            Part {
                name: quote(&column.name),
                is_descending: part.is_descending,
                form,
            }
        };
        Self {
            index: quote(&index.name),
            parts: index.parts.iter().map(part).collect(),
        }
    }

    fn key(&self) -> String {
        let text = |Part { name, form, .. }: &Part| match form {
            Form::Number => format!("CAST({name} + 0 AS CHAR)"),
            Form::Ordinal => format!("CAST(CAST({name} AS UNSIGNED) AS CHAR)"),
            Form::Text => format!("CAST({name} AS CHAR)"),
            Form::Bytes { .. } => format!("HEX({name})"),
        };
        self.parts.iter().map(text).collect::<Vec<_>>().join(", ")
    }

    fn order_by(&self, direction: Direction) -> String {
        let is_reversed = direction == Direction::Backward;
        let direction = |part: &Part| {
            if part.is_descending == is_reversed {
                "ASC"
            } else {
                "DESC"
            }
        };
        let parts = self
            .parts
            .iter()
            .map(|part| format!("{} {}", part.name, direction(part)));
        parts.collect::<Vec<_>>().join(", ")
    }

    /// The condition for rows after this key, or `Backward` for rows up to it. It compares column by
    /// column, because the server uses no index for a row comparison.
    fn key_condition(&self, key: &[String], direction: Direction) -> Option<String> {
        if key.len() != self.parts.len() {
            return None;
        }
        let is_end = direction == Direction::Backward;
        let mut equal = String::new();
        let mut choices = Vec::new();
        for (part, value) in self.parts.iter().zip(key) {
            let name = &part.name;
            let literal = part.form.literal(value)?;
            let sign = if part.is_descending == is_end {
                ">"
            } else {
                "<"
            };
            choices.push(format!("{equal}{name} {sign} {literal}"));
            equal = format!("{equal}{name} = {literal} AND ");
        }
        if is_end {
            choices.push(equal + "TRUE");
        }
        Some(choices.join(" OR "))
    }
}

impl Form {
    /// The value comes from a checkpoint, so it is checked before it becomes SQL.
    fn literal(&self, value: &str) -> Option<String> {
        let has_only = |signs: &str, radix| {
            value
                .chars()
                .all(|c| c.is_digit(radix) || signs.contains(c))
        };
        match self {
            Self::Number | Self::Ordinal => {
                (value.parse::<f64>().is_ok() && has_only("-.", 10)).then(|| value.to_owned())
            }
            Self::Text => has_only("-.: ", 16).then(|| format!("'{value}'")),
            Self::Bytes { before, after } => {
                has_only("", 16).then(|| format!("{before}{value}{after}"))
            }
        }
    }
}
