//! Reads the Parquet files of changes that the sink has written.

use bytes::Bytes;
use parquet::column::reader::ColumnReader;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::file::reader::{FileReader, RowGroupReader, SerializedFileReader};

use super::texts;
use crate::column_type::ColumnType;
use crate::sink::tables::file::{ELEMENT_LEVEL, Leaf};
use crate::sink::tables::file::{MAP_KEY_LEVEL, NEW_ROW};
use crate::sink::tables::row::{Cell, Operation, Row};
use crate::sink::tables::schema::Column;
use crate::sink::tables::schema::Schema;
use crate::sink::tables::values::Datum;

/// Returns the rows of each row group in turn. `None` means that the file is damaged.
pub(super) fn groups(
    content: Bytes,
    schema: &Schema,
) -> Option<impl Iterator<Item = Option<Vec<Row>>>> {
    let file = SerializedFileReader::new(content).ok()?;
    let indexes = 0..file.num_row_groups();
    Some(indexes.map(move |index| rows(&*file.get_row_group(index).ok()?, schema)))
}

fn rows(group: &dyn RowGroupReader, schema: &Schema) -> Option<Vec<Row>> {
    let count = group.metadata().num_rows().try_into().ok()?;
    let mut indexes = 0..group.num_columns();
    let mut next = || leaf(group.get_column_reader(indexes.next()?).ok()?, count);
    let empty = |_| Row {
        cells: Vec::with_capacity(schema.columns.len()),
        ..Row::default()
    };
    let mut rows: Vec<_> = (0..count).map(empty).collect();
    for Column { kind, .. } in &schema.columns {
        let texts: Vec<_> = match kind {
            ColumnType::List(scalar) => lists(next()?, ELEMENT_LEVEL)
                .map(|list| Some(texts::list(scalar, list?)))
                .collect(),
            scalar => singles(next()?)
                .map(|value| Some(texts::single(scalar, value?)))
                .collect(),
        };
        for (row, text) in rows.iter_mut().zip(texts) {
            row.cells.push(match text {
                Some(text) => Cell::Text(text?),
                None => Cell::Null,
            });
        }
    }

    // The sink's own columns follow, in the order of `META_COLUMNS`.
    let mut own = || next().map(singles);
    let mut operations = own()?;
    let mut positions = own()?;
    let mut sequences = own()?;
    let mut keys = own()?;
    let mut changed = own()?;
    let mut transactions = own()?;
    let mut snapshots = own()?;
    let mut partitions = own()?;
    let mut offsets = own()?;
    let mut published = own()?;
    let mut absent = lists(next()?, ELEMENT_LEVEL);
    let mut unfit = lists(next()?, MAP_KEY_LEVEL).zip(lists(next()?, ELEMENT_LEVEL));
    for row in &mut rows {
        let name = text(operations.next()?)?;
        row.operation = Operation::ALL.into_iter().find(|it| it.name() == name)?;
        row.sort_key.position = text(positions.next()?)?;
        row.sort_key.sequence = number(&sequences.next()??)?;
        row.key = text(keys.next()?);
        row.changed_at = changed.next()?.as_ref().and_then(number);
        row.transaction = text(transactions.next()?);
        row.snapshot = matches!(snapshots.next()?, Some(Datum::Boolean(true)));
        row.partition = partitions.next()?.as_ref().and_then(number);
        row.offset = offsets.next()?.as_ref().and_then(number);
        row.published_at = number(&published.next()??)?;
        for name in absent.next()?? {
            row.cells[schema.find(&text(name)?)?] = Cell::Absent;
        }
        let (names, values) = unfit.next()?;
        for (name, value) in names?.into_iter().zip(values?) {
            row.cells[schema.find(&text(name)?)?] = Cell::Unfit(text(value)?);
        }
    }
    Some(rows)
}

fn text(value: Option<Datum>) -> Option<String> {
    texts::single(&ColumnType::Text, value?)
}

fn number(value: &Datum) -> Option<i64> {
    match value {
        Datum::Int64(number) => Some(*number),
        _ => None,
    }
}

fn leaf(column: ColumnReader, rows: usize) -> Option<Leaf> {
    let mut leaf = Leaf::default();
    macro_rules! read_as {
        ($reader:ident, $convert:expr) => {{
            let definitions = &mut leaf.definitions;
            let repetitions = &mut leaf.repetitions;
            let mut values = Vec::new();
            let read =
                $reader.read_records(rows, Some(definitions), Some(repetitions), &mut values);
            leaf.values = values.into_iter().map($convert).collect();
            let (records, _values, _levels) = read.ok()?;
            records
        }};
    }
    let read = match column {
        ColumnReader::BoolColumnReader(mut reader) => read_as!(reader, Datum::Boolean),
        ColumnReader::Int32ColumnReader(mut reader) => read_as!(reader, Datum::Int32),
        ColumnReader::Int64ColumnReader(mut reader) => read_as!(reader, Datum::Int64),
        ColumnReader::FloatColumnReader(mut reader) => read_as!(reader, Datum::Float),
        ColumnReader::DoubleColumnReader(mut reader) => read_as!(reader, Datum::Double),
        ColumnReader::ByteArrayColumnReader(mut reader) => {
            read_as!(reader, |it: ByteArray| Datum::Bytes(it.data().into()))
        }
        ColumnReader::FixedLenByteArrayColumnReader(mut reader) => {
            let bytes = |it: FixedLenByteArray| Datum::Bytes(it.data().into());
            read_as!(reader, bytes)
        }
        ColumnReader::Int96ColumnReader(_) => return None,
    };
    (read == rows && leaf.definitions.len() >= rows).then_some(leaf)
}

fn singles(leaf: Leaf) -> impl Iterator<Item = Option<Datum>> {
    let mut values = leaf.values.into_iter();
    let value = move |level| if level > 0 { values.next() } else { None };
    leaf.definitions.into_iter().map(value)
}

/// `level` is the definition level of an element that is not null.
fn lists(leaf: Leaf, level: i16) -> impl Iterator<Item = Option<Vec<Option<Datum>>>> {
    let mut values = leaf.values.into_iter();
    let mut lists = Vec::new();
    for (definition, repetition) in leaf.definitions.into_iter().zip(leaf.repetitions) {
        if repetition == NEW_ROW {
            lists.push((definition > 0).then(Vec::new));
        }
        if let (2.., Some(Some(list))) = (definition, lists.last_mut()) {
            list.push((definition == level).then(|| values.next()).flatten());
        }
    }
    lists.into_iter()
}
