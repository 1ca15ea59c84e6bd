//! Writes a table's changes as Parquet: the table's columns, followed by the sink's own columns.

use std::sync::Arc;

use anyhow::Result;
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::{SchemaDescriptor, Type as Field, TypePtr};

use super::leaf::{ELEMENT_LEVEL, Leaf, MAP_KEY_LEVEL};
use super::row::{Cell, Row};
use super::schema::Column;
use super::schema::Schema;
use super::values::{Datum, MAX_INT64_PRECISION};
use crate::column_type::ColumnType;
use crate::sink::formats::Compression;

/// The sink's own columns. `_rivven_absent` lists the columns that a change has left out, such as unchanged
/// large values. `_rivven_unfit` has the text of each value that its Parquet type cannot hold exactly.
const META_COLUMNS: &str = "message change {
    optional binary _rivven_operation (STRING);
    optional binary _rivven_position (STRING);
    optional int64 _rivven_sequence;
    optional binary _rivven_key (STRING);
    optional int64 _rivven_changed_at (TIMESTAMP(MICROS, true));
    optional binary _rivven_transaction (STRING);
    optional boolean _rivven_snapshot;
    optional int64 _rivven_partition;
    optional int64 _rivven_offset;
    optional int64 _rivven_published_at (TIMESTAMP(MILLIS, true));
    optional group _rivven_absent (LIST) {
        repeated group list { optional binary element (STRING); }
    }
    optional group _rivven_unfit (MAP) {
        repeated group key_value { required binary key (STRING); optional binary value (STRING); }
    }
}";

/// Until a page is full, Parquet's writer keeps eight bytes for each value, although it may encode one in two
/// bits. It limits a page's rows too, but a row can have any number of elements.
const LIST_PAGE_BYTES: usize = 128 << 10;

/// Which of the sink's own columns a file has.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum MetaColumns {
    /// For changes and merged rows, which views and later merges read.
    All,
    /// For `current/rows.parquet`, which users read as a plain table.
    OnlyUnfit,
}

pub(super) struct Writer<'a> {
    schema: &'a Schema,
    meta: MetaColumns,
    file: SerializedFileWriter<Vec<u8>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        schema: &'a Schema,
        meta: MetaColumns,
        compression: Compression,
    ) -> Result<Self> {
        let mut properties = WriterProperties::builder()
            .set_compression(compression.codec())
            .set_statistics_enabled(EnabledStatistics::Chunk);
        let message = message(schema, meta)?;
        for column in SchemaDescriptor::new(message.clone()).columns() {
            if column.max_rep_level() > 0 {
                let path = column.path().clone();
                properties = properties.set_column_data_page_size_limit(path, LIST_PAGE_BYTES);
            }
        }
        let file = SerializedFileWriter::new(Vec::new(), message, Arc::new(properties.build()))?;
        Ok(Self { schema, meta, file })
    }

    /// Writes a row group. Returns the columns in which a value does not fit the column's type.
    pub(super) fn write(&mut self, rows: &[Row]) -> Result<Vec<&'a str>> {
        let mut group = self.file.next_row_group()?;
        let mut unfit_by_row = vec![Vec::new(); rows.len()];
        let mut unfit_columns = Vec::new();
        for (index, Column { name, kind }) in self.schema.columns.iter().enumerate() {
            let mut leaf = Leaf::next(&mut group)?;
            for (row, unfit) in rows.iter().zip(&mut unfit_by_row) {
                if let Some(text) = leaf.push_cell(kind, &row.cells[index])? {
                    unfit.push((name.as_str(), text));
                    unfit_columns.push(name.as_str());
                    unfit_columns.dedup();
                }
            }
            leaf.close()?;
        }
        if self.meta == MetaColumns::All {
            write_meta_columns(self.schema, rows, &mut group)?;
        }
        let mut names = Leaf::next(&mut group)?;
        for unfit in &unfit_by_row {
            names.push_texts(unfit.iter().map(|(name, _)| *name), MAP_KEY_LEVEL)?;
        }
        names.close()?;
        let mut texts = Leaf::next(&mut group)?;
        for unfit in &unfit_by_row {
            texts.push_texts(unfit.iter().map(|(_, text)| *text), ELEMENT_LEVEL)?;
        }
        texts.close()?;
        group.close()?;
        Ok(unfit_columns)
    }

    /// The bytes written so far. The caller may drain them for a multipart upload, because the writer only
    /// appends, and counts its offsets itself.
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        self.file.inner_mut()
    }

    pub(super) fn finish(self) -> Result<Vec<u8>> {
        Ok(self.file.into_inner()?)
    }
}

/// Writes the columns of [`META_COLUMNS`] before `_rivven_unfit`. Parquet takes columns by position, so the
/// order here and in `merge/decode.rs` must be the same as there.
fn write_meta_columns(
    schema: &Schema,
    rows: &[Row],
    group: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
) -> Result<()> {
    let mut column = |value: fn(&Row) -> Option<Datum>| {
        let mut leaf = Leaf::next(group)?;
        for row in rows {
            leaf.push(value(row))?;
        }
        leaf.close()
    };
    column(|row| Some(row.operation.name().into()))?;
    column(|row| Some(row.sort_key.position.as_str().into()))?;
    column(|row| Some(Datum::Int64(row.sort_key.sequence)))?;
    column(|row| row.key.as_deref().map(Datum::from))?;
    column(|row| row.changed_at.map(Datum::Int64))?;
    column(|row| row.transaction.as_deref().map(Datum::from))?;
    column(|row| Some(Datum::Boolean(row.snapshot)))?;
    column(|row| row.partition.map(Datum::Int64))?;
    column(|row| row.offset.map(Datum::Int64))?;
    column(|row| Some(Datum::Int64(row.published_at)))?;
    let mut absent = Leaf::next(group)?;
    for row in rows {
        let columns = schema.columns.iter().zip(&row.cells);
        let columns = columns.filter(|(_, cell)| matches!(cell, Cell::Absent));
        let names = columns.map(|(column, _)| column.name.as_str());
        absent.push_texts(names, ELEMENT_LEVEL)?;
    }
    absent.close()
}

fn message(schema: &Schema, meta: MetaColumns) -> Result<TypePtr> {
    let mut fields = Vec::new();
    for (name, Column { kind, .. }) in schema.stored_names().iter().zip(&schema.columns) {
        fields.push(match kind {
            ColumnType::List(scalar) => {
                let list = Field::group_type_builder("list")
                    .with_repetition(Repetition::REPEATED)
                    .with_fields(vec![primitive("element", scalar)?]);
                let field = Field::group_type_builder(name)
                    .with_repetition(Repetition::OPTIONAL)
                    .with_logical_type(Some(LogicalType::List))
                    .with_fields(vec![list.build()?.into()]);
                field.build()?.into()
            }
            scalar => primitive(name, scalar)?,
        });
    }
    let all = parse_message_type(META_COLUMNS)?;
    match meta {
        MetaColumns::All => fields.extend_from_slice(all.get_fields()),
        MetaColumns::OnlyUnfit => fields.extend(
            all.get_fields()
                .iter()
                .find(|it| it.name() == "_rivven_unfit")
                .cloned(),
        ),
    }
    Ok(Field::group_type_builder("change")
        .with_fields(fields)
        .build()?
        .into())
}

fn primitive(name: &str, scalar: &ColumnType) -> Result<TypePtr> {
    let plain = |physical| Field::primitive_type_builder(name, physical);
    let logical = |physical, logical| plain(physical).with_logical_type(Some(logical));
    let sixteen_bytes = |kind| logical(Physical::FIXED_LEN_BYTE_ARRAY, kind).with_length(16);
    let field = match *scalar {
        ColumnType::Boolean => plain(Physical::BOOLEAN),
        ColumnType::Int16 => logical(Physical::INT32, LogicalType::integer(16, true)),
        ColumnType::Int32 => plain(Physical::INT32),
        ColumnType::Int64 => plain(Physical::INT64),
        ColumnType::Uint64 => logical(Physical::INT64, LogicalType::integer(64, false)),
        ColumnType::Float32 => plain(Physical::FLOAT),
        ColumnType::Float64 => plain(Physical::DOUBLE),
        ColumnType::Decimal { precision, scale } => {
            let kind = LogicalType::decimal(scale.into(), precision.into());
            let field = if precision <= MAX_INT64_PRECISION {
                logical(Physical::INT64, kind)
            } else {
                sixteen_bytes(kind)
            };
            field
                .with_precision(precision.into())
                .with_scale(scale.into())
        }
        ColumnType::Date => logical(Physical::INT32, LogicalType::Date),
        ColumnType::Time => logical(Physical::INT64, LogicalType::time(false, TimeUnit::MICROS)),
        ColumnType::Timestamp | ColumnType::Timestamptz => logical(
            Physical::INT64,
            LogicalType::timestamp(*scalar == ColumnType::Timestamptz, TimeUnit::MICROS),
        ),
        ColumnType::Bytes => plain(Physical::BYTE_ARRAY),
        ColumnType::Uuid => sixteen_bytes(LogicalType::Uuid),
        ColumnType::Json => logical(Physical::BYTE_ARRAY, LogicalType::Json),
        ColumnType::Text | ColumnType::Numeric | ColumnType::List(_) => {
            logical(Physical::BYTE_ARRAY, LogicalType::String)
        }
    };
    Ok(field.with_repetition(Repetition::OPTIONAL).build()?.into())
}
