//! Reads the Parquet files of changes that the sink has written.

use bytes::Bytes;
use parquet::column::reader::ColumnReader;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::file::reader::{FileReader, RowGroupReader, SerializedFileReader};

use super::texts;
use crate::column_type::ColumnType;
use crate::sink::tables::leaf::{
    ELEMENT_LEVEL, MAP_KEY_LEVEL, NEW_ROW, NULL_ELEMENT_LEVEL, NULL_LEVEL, PIECE_ENTRIES,
};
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
    let mut next = || Leaf::open(group, indexes.next()?);
    let empty = |_| Row {
        cells: Vec::with_capacity(schema.columns.len()),
        ..Row::default()
    };
    let mut rows: Vec<_> = (0..count).map(empty).collect();
    for Column { kind, .. } in &schema.columns {
        let texts = match kind {
            ColumnType::List(scalar) => {
                next()?.lists(ELEMENT_LEVEL, |elements| texts::list(scalar, elements))?
            }
            scalar => {
                let text = |value| match value {
                    Some(value) => texts::single(scalar, value).map(Some),
                    None => Some(None),
                };
                next()?.singles()?.map(text).collect::<Option<_>>()?
            }
        };
        for (row, text) in rows.iter_mut().zip(texts) {
            row.cells.push(text.map_or(Cell::Null, Cell::Text));
        }
    }

    // The sink's own columns follow, in the order of `META_COLUMNS`.
    let mut own = || next()?.singles();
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
    let mut absent = next()?.texts(ELEMENT_LEVEL)?;
    let mut unfit_names = next()?.texts(MAP_KEY_LEVEL)?;
    let mut unfit_texts = next()?.texts(ELEMENT_LEVEL)?;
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
            row.cells[schema.find(&name)?] = Cell::Absent;
        }
        for (name, text) in unfit_names.next()??.into_iter().zip(unfit_texts.next()??) {
            row.cells[schema.find(&name)?] = Cell::Unfit(text);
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

/// One column of a row group.
struct Leaf {
    reader: ColumnReader,
    rows: usize,
    /// Its values and nulls. A list has one for each element.
    entries: usize,
}

/// Some consecutive rows of a [`Leaf`].
struct Piece {
    values: Box<dyn Iterator<Item = Datum>>,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
}

impl Leaf {
    fn open(group: &dyn RowGroupReader, index: usize) -> Option<Self> {
        let metadata = group.metadata();
        Some(Self {
            reader: group.get_column_reader(index).ok()?,
            rows: metadata.num_rows().try_into().ok()?,
            entries: metadata.column(index).num_values().try_into().ok()?,
        })
    }

    fn singles(mut self) -> Option<impl Iterator<Item = Option<Datum>>> {
        let Piece {
            mut values,
            definitions,
            ..
        } = self.read(self.rows)?;
        let value = move |level| if level > 0 { values.next() } else { None };
        Some(definitions.into_iter().map(value))
    }

    /// Returns what `convert` makes of each row's elements, or `None` for a null list. It reads a few rows at a
    /// time, because elements take many times the memory of their text.
    ///
    /// `level` is the definition level of an element that is not null.
    fn lists<T>(
        mut self,
        level: i16,
        convert: impl Fn(&mut dyn Iterator<Item = Option<Datum>>) -> Option<T>,
    ) -> Option<Vec<Option<T>>> {
        let rows_per_piece = self.rows.div_ceil(self.entries / PIECE_ENTRIES + 1);
        let mut lists = Vec::new();
        while lists.len() < self.rows {
            let mut piece = self.read(rows_per_piece.min(self.rows - lists.len()))?;
            let mut definitions = piece.definitions.as_slice();
            for row in piece.repetitions.chunk_by(|_, next| *next != NEW_ROW) {
                let own = definitions.split_off(..row.len())?;
                let elements = own.iter().filter(|it| **it >= NULL_ELEMENT_LEVEL);
                let mut elements =
                    elements.map(|it| (*it == level).then(|| piece.values.next()).flatten());
                lists.push(match own {
                    [NULL_LEVEL] => None,
                    _ => Some(convert(&mut elements)?),
                });
            }
        }
        Some(lists)
    }

    /// Reads a list of texts for each row. Neither a list nor a text may be null.
    fn texts(self, level: i16) -> Option<impl Iterator<Item = Option<Vec<String>>>> {
        let lists = self.lists(level, |elements| elements.map(text).collect())?;
        Some(lists.into_iter())
    }

    fn read(&mut self, rows: usize) -> Option<Piece> {
        let (mut definitions, mut repetitions) = (Vec::new(), Vec::new());
        macro_rules! read_as {
            ($reader:ident, $convert:expr) => {{
                let (definitions, repetitions) = (Some(&mut definitions), Some(&mut repetitions));
                let mut values = Vec::new();
                let read = $reader.read_records(rows, definitions, repetitions, &mut values);
                let (records, _values, _levels) = read.ok()?;
                (records, Box::new(values.into_iter().map($convert)))
            }};
        }
        let (read, values): (_, Box<dyn Iterator<Item = Datum>>) = match &mut self.reader {
            ColumnReader::BoolColumnReader(reader) => read_as!(reader, Datum::Boolean),
            ColumnReader::Int32ColumnReader(reader) => read_as!(reader, Datum::Int32),
            ColumnReader::Int64ColumnReader(reader) => read_as!(reader, Datum::Int64),
            ColumnReader::FloatColumnReader(reader) => read_as!(reader, Datum::Float),
            ColumnReader::DoubleColumnReader(reader) => read_as!(reader, Datum::Double),
            ColumnReader::ByteArrayColumnReader(reader) => {
                read_as!(reader, |it: ByteArray| Datum::Bytes(it.data().into()))
            }
            ColumnReader::FixedLenByteArrayColumnReader(reader) => {
                let bytes = |it: FixedLenByteArray| Datum::Bytes(it.data().into());
                read_as!(reader, bytes)
            }
            ColumnReader::Int96ColumnReader(_) => return None,
        };
        (read == rows && definitions.len() >= rows).then_some(Piece {
            values,
            definitions,
            repetitions,
        })
    }
}
