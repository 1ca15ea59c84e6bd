//! Writes a table's changes as Parquet: the table's columns, followed by the sink's own columns.

use std::sync::Arc;

use anyhow::{Context, Result, bail};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::{Type as Field, TypePtr};

use super::row::{Cell, Row};
use super::schema::Column;
use super::schema::Schema;
use super::values::{self, Datum, MAX_INT64_PRECISION};
use crate::column_type::ColumnType;
use crate::sink::formats::Compression;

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

/// The definition level of a value in a list or map. A key has one less, because it is required.
pub(super) const ELEMENT: i16 = 3;

/// Which of the sink's own columns a file has.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum MetaColumns {
    All,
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
        let properties = WriterProperties::builder()
            .set_compression(compression.codec())
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .build();
        let file =
            SerializedFileWriter::new(Vec::new(), message(schema, meta)?, Arc::new(properties))?;
        Ok(Self { schema, meta, file })
    }

    /// Writes a row group. Returns the columns in which a value does not fit the column's type.
    pub(super) fn write(&mut self, rows: &[Row]) -> Result<Vec<&'a str>> {
        let mut group = self.file.next_row_group()?;
        let mut unfit = vec![Vec::new(); rows.len()];
        let mut unfit_columns = Vec::new();
        for (index, Column { name, kind }) in self.schema.columns.iter().enumerate() {
            let mut leaf = Leaf::default();
            for (row, unfit) in rows.iter().zip(&mut unfit) {
                if let Some(text) = leaf.push_cell(kind, &row.cells[index]) {
                    unfit.push((name.as_str(), text));
                    unfit_columns.push(name.as_str());
                    unfit_columns.dedup();
                }
            }
            leaf.write(&mut group)?;
        }
        if self.meta == MetaColumns::All {
            write_meta_columns(self.schema, rows, &mut group)?;
        }
        let [mut names, mut texts]: [Leaf; 2] = Default::default();
        for unfit in &unfit {
            names.push_list(
                unfit.iter().map(|(name, _)| Some((*name).into())),
                ELEMENT - 1,
            );
            texts.push_list(unfit.iter().map(|(_, text)| Some((*text).into())), ELEMENT);
        }
        names.write(&mut group)?;
        texts.write(&mut group)?;
        group.close()?;
        Ok(unfit_columns)
    }

    /// The bytes so far. The caller may take some from their beginning.
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        self.file.inner_mut()
    }

    pub(super) fn finish(self) -> Result<Vec<u8>> {
        Ok(self.file.into_inner()?)
    }
}

/// Writes the sink's own columns before `_rivven_unfit`.
fn write_meta_columns(
    schema: &Schema,
    rows: &[Row],
    group: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
) -> Result<()> {
    let meta: [fn(&Row) -> Option<Datum>; 10] = [
        |row| Some(row.operation.name().into()),
        |row| Some(row.sort_key.position.as_str().into()),
        |row| Some(Datum::Int64(row.sort_key.sequence)),
        |row| row.key.as_deref().map(Datum::from),
        |row| row.changed_at.map(Datum::Int64),
        |row| row.transaction.as_deref().map(Datum::from),
        |row| Some(Datum::Boolean(row.snapshot)),
        |row| row.partition.map(Datum::Int64),
        |row| row.offset.map(Datum::Int64),
        |row| Some(Datum::Int64(row.published_at)),
    ];
    for value in meta {
        let mut leaf = Leaf::default();
        for row in rows {
            leaf.push(value(row));
        }
        leaf.write(group)?;
    }
    let mut absent = Leaf::default();
    for row in rows {
        let columns = schema.columns.iter().zip(&row.cells);
        let columns = columns.filter(|(_, cell)| matches!(cell, Cell::Absent));
        absent.push_list(
            columns.map(|(column, _)| Some(column.name.as_str().into())),
            ELEMENT,
        );
    }
    absent.write(group)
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
        MetaColumns::OnlyUnfit => fields.extend(all.get_fields().last().cloned()),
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

/// The values of one column, with Parquet's levels, which say where nulls and lists are.
#[derive(Default)]
pub(super) struct Leaf {
    pub(super) values: Vec<Datum>,
    pub(super) definitions: Vec<i16>,
    pub(super) repetitions: Vec<i16>,
}

impl Leaf {
    /// Appends a cell. Returns its text if the column does not hold exactly that value.
    fn push_cell<'a>(&mut self, kind: &ColumnType, cell: &'a Cell) -> Option<&'a str> {
        let pushed = match (cell, kind) {
            (Cell::Absent | Cell::Null | Cell::Unfit(_), _) => None,
            (Cell::Text(text), ColumnType::List(scalar)) => {
                values::list(scalar, text).map(|list| self.push_list(list, ELEMENT))
            }
            (Cell::Text(text) | Cell::Rounded(text), scalar) => {
                values::single(scalar, text).map(|value| self.push(Some(value)))
            }
        };
        if pushed.is_none() {
            self.push(None);
        }
        cell.text()
            .filter(|_| pushed.is_none() || matches!(cell, Cell::Rounded(_)))
    }

    /// Appends a value. `None` stands for a null value or a null list.
    fn push(&mut self, value: Option<Datum>) {
        self.definitions.push(value.is_some().into());
        self.repetitions.push(0);
        self.values.extend(value);
    }

    fn push_list(&mut self, list: impl IntoIterator<Item = Option<Datum>>, level: i16) {
        let start = self.definitions.len();
        for value in list {
            self.repetitions
                .push((self.definitions.len() > start).into());
            self.definitions.push(level - i16::from(value.is_none()));
            self.values.extend(value);
        }
        if self.definitions.len() == start {
            self.definitions.push(1);
            self.repetitions.push(0);
        }
    }

    fn write(self, group: &mut SerializedRowGroupWriter<'_, Vec<u8>>) -> Result<()> {
        const MISMATCH: &str = "a value does not match the Parquet schema: report this bug";
        let mut column = group.next_column()?.context(MISMATCH)?;
        macro_rules! write_as {
            ($writer:ident, $variant:ident, $convert:expr) => {{
                let values = self.values.into_iter().map(|value| match value {
                    Datum::$variant(value) => Some($convert(value)),
                    _ => None,
                });
                let values: Vec<_> = values.collect::<Option<_>>().context(MISMATCH)?;
                $writer.write_batch(&values, Some(&self.definitions), Some(&self.repetitions))?
            }};
        }
        match column.untyped() {
            ColumnWriter::BoolColumnWriter(writer) => write_as!(writer, Boolean, bool::from),
            ColumnWriter::Int32ColumnWriter(writer) => write_as!(writer, Int32, i32::from),
            ColumnWriter::Int64ColumnWriter(writer) => write_as!(writer, Int64, i64::from),
            ColumnWriter::FloatColumnWriter(writer) => write_as!(writer, Float, f32::from),
            ColumnWriter::DoubleColumnWriter(writer) => write_as!(writer, Double, f64::from),
            ColumnWriter::ByteArrayColumnWriter(writer) => {
                write_as!(writer, Bytes, ByteArray::from)
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
                write_as!(writer, Bytes, Into::into)
            }
            ColumnWriter::Int96ColumnWriter(_) => bail!(MISMATCH),
        };
        Ok(column.close()?)
    }
}
