//! Writes one column of a row group, with Parquet's levels, which say where nulls and lists are.
//!
//! An element of a list can take two bytes as text, and twenty times as many on its way to Parquet's writer. So
//! the values are handed over in pieces. A piece has whole rows, because the writer accepts nothing else.

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::file::writer::{SerializedColumnWriter, SerializedRowGroupWriter};

use super::row::Cell;
use super::values::{self, Datum};
use crate::column_type::ColumnType;

/// About how many values and nulls a piece has.
pub(super) const PIECE_ENTRIES: usize = 8192;

// Parquet's definition levels, which say how much of a list or map is present at a value.
pub(super) const NULL_LEVEL: i16 = 0;
const EMPTY_LIST_LEVEL: i16 = 1;
pub(super) const NULL_ELEMENT_LEVEL: i16 = 2;
pub(super) const ELEMENT_LEVEL: i16 = 3;
/// The key of a map cannot be null, so it needs one level less than an element.
pub(super) const MAP_KEY_LEVEL: i16 = 2;
/// The level of a value that is in no list.
const SINGLE_LEVEL: i16 = 1;

// Parquet's repetition levels.
pub(super) const NEW_ROW: i16 = 0;
const SAME_LIST: i16 = 1;

const MISMATCH: &str = "a value does not match the Parquet schema: report this bug";

pub(super) struct Leaf<'a> {
    column: SerializedColumnWriter<'a>,
    piece: Piece,
}

impl<'a> Leaf<'a> {
    /// Begins the next column of a row group.
    pub(super) fn next(group: &'a mut SerializedRowGroupWriter<'_, Vec<u8>>) -> Result<Self> {
        Ok(Self {
            column: group.next_column()?.context(MISMATCH)?,
            piece: Piece::default(),
        })
    }

    /// Appends a cell. Returns its text if the column does not hold exactly that value.
    pub(super) fn push_cell<'c>(
        &mut self,
        kind: &ColumnType,
        cell: &'c Cell,
    ) -> Result<Option<&'c str>> {
        if let (Cell::Text(text), ColumnType::List(scalar)) = (cell, kind) {
            let fits = self.push_list(scalar, text)?;
            return Ok((!fits).then_some(text));
        }
        let value = match cell {
            Cell::Text(text) | Cell::Rounded(text) => values::single(kind, text),
            Cell::Absent | Cell::Null | Cell::Unfit(_) => None,
        };
        let is_exact = value.is_some() && !matches!(cell, Cell::Rounded(_));
        self.push(value)?;
        Ok(if is_exact { None } else { cell.text() })
    }

    /// Appends a value. `None` stands for a null value or a null list.
    pub(super) fn push(&mut self, value: Option<Datum>) -> Result<()> {
        let start = self.begin_row()?;
        let level = value.as_ref().map_or(NULL_LEVEL, |_| SINGLE_LEVEL);
        self.piece.push(start, level, value);
        Ok(())
    }

    /// Appends a list of texts. `level` is their definition level.
    pub(super) fn push_texts<'t>(
        &mut self,
        texts: impl Iterator<Item = &'t str>,
        level: i16,
    ) -> Result<()> {
        let start = self.begin_row()?;
        for text in texts {
            self.piece.push(start, level, Some(text.into()));
        }
        self.piece.end_list(start);
        Ok(())
    }

    /// Appends a list in PostgreSQL's notation. If it does not fit the type, appends a null and returns false.
    fn push_list(&mut self, scalar: &ColumnType, text: &str) -> Result<bool> {
        let start = self.begin_row()?;
        let piece = &mut self.piece;
        let parsed = values::list(scalar, text, |element| {
            let level = element
                .as_ref()
                .map_or(NULL_ELEMENT_LEVEL, |_| ELEMENT_LEVEL);
            piece.push(start, level, element);
            Some(())
        });
        if parsed.is_some() {
            piece.end_list(start);
        } else {
            piece.truncate(start);
            piece.push(start, NULL_LEVEL, None);
        }
        Ok(parsed.is_some())
    }

    pub(super) fn close(mut self) -> Result<()> {
        std::mem::take(&mut self.piece).write(self.column.untyped())?;
        Ok(self.column.close()?)
    }

    fn begin_row(&mut self) -> Result<RowStart> {
        if self.piece.definitions.len() >= PIECE_ENTRIES {
            std::mem::take(&mut self.piece).write(self.column.untyped())?;
        }
        Ok(RowStart {
            entries: self.piece.definitions.len(),
            values: self.piece.values,
        })
    }
}

/// What a piece had before its last row.
#[derive(Clone, Copy)]
struct RowStart {
    entries: usize,
    values: usize,
}

/// Rows that Parquet's writer has not got yet. Only the list of the column's type has values, because one row
/// can have millions, and a [`Datum`] is several times as large as most.
#[derive(Default)]
struct Piece {
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    /// How many of its entries are not null.
    values: usize,
    booleans: Vec<bool>,
    int32s: Vec<i32>,
    int64s: Vec<i64>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    /// Where each string ends in `strings`.
    string_ends: Vec<usize>,
    strings: Vec<u8>,
}

impl Piece {
    fn push(&mut self, row: RowStart, level: i16, value: Option<Datum>) {
        let is_first = self.definitions.len() == row.entries;
        self.repetitions
            .push(if is_first { NEW_ROW } else { SAME_LIST });
        self.definitions.push(level);
        let Some(value) = value else {
            return;
        };
        self.values += 1;
        match value {
            Datum::Boolean(value) => self.booleans.push(value),
            Datum::Int32(value) => self.int32s.push(value),
            Datum::Int64(value) => self.int64s.push(value),
            Datum::Float(value) => self.floats.push(value),
            Datum::Double(value) => self.doubles.push(value),
            Datum::Bytes(bytes) => {
                self.strings.extend_from_slice(&bytes);
                self.string_ends.push(self.strings.len());
            }
        }
    }

    fn end_list(&mut self, row: RowStart) {
        if self.definitions.len() == row.entries {
            self.push(row, EMPTY_LIST_LEVEL, None);
        }
    }

    /// Removes what it has of the last row.
    fn truncate(&mut self, RowStart { entries, values }: RowStart) {
        self.definitions.truncate(entries);
        self.repetitions.truncate(entries);
        self.values = values;
        self.booleans.truncate(values);
        self.int32s.truncate(values);
        self.int64s.truncate(values);
        self.floats.truncate(values);
        self.doubles.truncate(values);
        self.string_ends.truncate(values);
        self.strings
            .truncate(self.string_ends.last().copied().unwrap_or(0));
    }

    fn write(self, column: &mut ColumnWriter<'_>) -> Result<()> {
        macro_rules! write_batch {
            ($writer:ident, $values:expr) => {{
                let values: Vec<_> = $values;
                anyhow::ensure!(values.len() == self.values, MISMATCH);
                $writer.write_batch(&values, Some(&self.definitions), Some(&self.repetitions))?
            }};
        }
        match column {
            ColumnWriter::BoolColumnWriter(writer) => write_batch!(writer, self.booleans),
            ColumnWriter::Int32ColumnWriter(writer) => write_batch!(writer, self.int32s),
            ColumnWriter::Int64ColumnWriter(writer) => write_batch!(writer, self.int64s),
            ColumnWriter::FloatColumnWriter(writer) => write_batch!(writer, self.floats),
            ColumnWriter::DoubleColumnWriter(writer) => write_batch!(writer, self.doubles),
            ColumnWriter::ByteArrayColumnWriter(writer) => {
                write_batch!(writer, split(self.strings, self.string_ends))
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
                write_batch!(writer, split(self.strings, self.string_ends))
            }
            ColumnWriter::Int96ColumnWriter(_) => bail!(MISMATCH),
        };
        Ok(())
    }
}

/// Returns strings that share one allocation.
fn split<T: From<ByteArray>>(strings: Vec<u8>, ends: Vec<usize>) -> Vec<T> {
    let strings = Bytes::from(strings);
    let mut start = 0;
    let string = |end| ByteArray::from(strings.slice(std::mem::replace(&mut start, end)..end));
    ends.into_iter().map(string).map(T::from).collect()
}
