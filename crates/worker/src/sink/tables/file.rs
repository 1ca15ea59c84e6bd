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

use super::change::{Cell, Change, Row};
use super::schema::Schema;
use super::values::{self, Datum, MAX_INT64_PRECISION};
use crate::column_type::ColumnType;
use crate::sink::formats::Compression;

const OWN_COLUMNS: &str = "message change {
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
const ELEMENT: i16 = 3;

/// Returns the file, and the columns in which a value does not fit the column's type.
pub(super) fn encode<'a>(
    schema: &'a Schema,
    changes: &[Change<'_>],
    compression: Compression,
) -> Result<(Vec<u8>, Vec<&'a str>)> {
    let properties = WriterProperties::builder()
        .set_compression(compression.codec())
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .build();
    let mut file = SerializedFileWriter::new(Vec::new(), message(schema)?, Arc::new(properties))?;
    let mut group = file.next_row_group()?;
    let rows: Vec<(&Change<'_>, &Row)> = changes
        .iter()
        .flat_map(|change| change.rows.iter().map(move |row| (change, row)))
        .collect();

    let (mut unfit, mut unfit_columns) = (vec![Vec::new(); rows.len()], Vec::new());
    for (index, (name, kind)) in schema.columns.iter().enumerate() {
        let mut leaf = Leaf::default();
        for ((_, row), unfit) in rows.iter().zip(&mut unfit) {
            let Cell::Text(text) = &row.cells[index] else {
                leaf.push(None);
                continue;
            };
            let pushed = match kind {
                ColumnType::List(scalar) => {
                    values::list(scalar, text).map(|list| leaf.push_list(list, ELEMENT))
                }
                scalar => values::single(scalar, text).map(|value| leaf.push(Some(value))),
            };
            if pushed.is_none() {
                leaf.push(None);
                unfit.push((name.as_str(), text.as_str()));
                unfit_columns.push(name.as_str());
                unfit_columns.dedup();
            }
        }
        leaf.write(&mut group)?;
    }

    let own: [fn(&Change<'_>, &Row) -> Option<Datum>; 10] = [
        |_, row| Some(row.operation.into()),
        |change, _| Some(change.place.position.as_str().into()),
        |change, _| Some(Datum::Int64(change.place.sequence)),
        |change, _| change.key.map(Datum::from),
        |change, _| Some(Datum::Int64(change.time?.timestamp_micros())),
        |change, _| change.transaction.as_deref().map(Datum::from),
        |change, _| Some(Datum::Boolean(change.snapshot)),
        |change, _| Some(Datum::Int64(change.record.partition.into())),
        |change, _| Some(Datum::Int64(change.record.offset.cast_signed())),
        |change, _| Some(Datum::Int64(change.record.timestamp)),
    ];
    for value in own {
        let mut leaf = Leaf::default();
        for (change, row) in &rows {
            leaf.push(value(change, row));
        }
        leaf.write(&mut group)?;
    }

    let [mut absent, mut names, mut texts]: [Leaf; 3] = Default::default();
    for ((_, row), unfit) in rows.iter().zip(&unfit) {
        let columns = schema.columns.iter().zip(&row.cells);
        let columns = columns.filter(|(_, cell)| matches!(cell, Cell::Absent));
        absent.push_list(
            columns.map(|((name, _), _)| Some(name.as_str().into())),
            ELEMENT,
        );
        names.push_list(
            unfit.iter().map(|(name, _)| Some((*name).into())),
            ELEMENT - 1,
        );
        texts.push_list(unfit.iter().map(|(_, text)| Some((*text).into())), ELEMENT);
    }
    for leaf in [absent, names, texts] {
        leaf.write(&mut group)?;
    }
    group.close()?;
    Ok((file.into_inner()?, unfit_columns))
}

fn message(schema: &Schema) -> Result<TypePtr> {
    let mut fields = Vec::new();
    for (name, (_, kind)) in schema.stored_names().iter().zip(&schema.columns) {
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
    fields.extend_from_slice(parse_message_type(OWN_COLUMNS)?.get_fields());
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
struct Leaf {
    values: Vec<Datum>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl Leaf {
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
