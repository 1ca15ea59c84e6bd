//! Turns what Parquet stores back into text, from which [`values`] gets the same value again.

use chrono::{Datelike, NaiveDate};

use crate::column_type::ColumnType;
use crate::sink::tables::row::Cell;
use crate::sink::tables::values::{self, Datum, MICROS_PER_DAY};

/// Returns `None` for a value that the sink cannot have written.
pub(super) fn single(scalar: &ColumnType, value: Datum) -> Option<String> {
    use ColumnType::{Bytes, Date, Decimal, Time, Timestamp, Timestamptz, Uint64, Uuid};
    Some(match (scalar, value) {
        (Uint64, Datum::Int64(bits)) => bits.cast_unsigned().to_string(),
        (Decimal { scale, .. }, Datum::Int64(units)) => decimal(units.into(), *scale),
        (Decimal { scale, .. }, Datum::Bytes(units)) => {
            decimal(i128::from_be_bytes(units.try_into().ok()?), *scale)
        }
        (Date, Datum::Int32(days)) => date(days, "")?,
        (Time, Datum::Int64(micros)) => clock(micros),
        (Timestamp | Timestamptz, Datum::Int64(micros)) => {
            let zone = if *scalar == Timestamp { "" } else { "+00" };
            let time = format!(" {}{zone}", clock(micros.rem_euclid(MICROS_PER_DAY)));
            date(micros.div_euclid(MICROS_PER_DAY).try_into().ok()?, &time)?
        }
        (Bytes, Datum::Bytes(bytes)) => format!("\\x{}", hex::encode(bytes)),
        (Uuid, Datum::Bytes(bytes)) => {
            let bytes: [u8; 16] = bytes.try_into().ok()?;
            let groups = [0..4, 4..6, 6..8, 8..10, 10..16];
            groups.map(|range| hex::encode(&bytes[range])).join("-")
        }
        (_, Datum::Boolean(value)) => value.to_string(),
        (_, Datum::Int32(value)) => value.to_string(),
        (_, Datum::Int64(value)) => value.to_string(),
        (_, Datum::Float(value)) => format!("{value:?}"),
        (_, Datum::Double(value)) => format!("{value:?}"),
        (_, Datum::Bytes(bytes)) => String::from_utf8(bytes).ok()?,
    })
}

pub(super) fn list(
    scalar: &ColumnType,
    elements: impl Iterator<Item = Option<Datum>>,
) -> Option<String> {
    let mut list = ListText::new(scalar);
    for element in elements {
        list.push(element)?;
    }
    Some(list.finish())
}

/// Builds PostgreSQL's notation of a list, one element at a time.
struct ListText<'a> {
    scalar: &'a ColumnType,
    /// The elements so far, with commas between them.
    elements: String,
}

impl<'a> ListText<'a> {
    fn new(scalar: &'a ColumnType) -> Self {
        let elements = String::new();
        Self { scalar, elements }
    }

    fn push(&mut self, element: Option<Datum>) -> Option<()> {
        if !self.elements.is_empty() {
            self.elements.push(',');
        }
        self.elements += &match element {
            Some(value) => quote_if_needed(single(self.scalar, value)?),
            None => "NULL".to_owned(),
        };
        Some(())
    }

    /// The result has no spare capacity, which the budgets of a merge would not count.
    fn finish(self) -> String {
        ["{", &self.elements, "}"].concat()
    }
}

fn quote_if_needed(text: String) -> String {
    let is_plain = !text.is_empty()
        && !text.eq_ignore_ascii_case("NULL")
        && !text.contains(['{', '}', '"', '\\', ',', ' ']);
    if is_plain {
        text
    } else {
        format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""))
    }
}

/// Gives a value the type that its column has now, by the same rules as the view.
pub(super) fn convert(cell: Cell, from: &ColumnType, to: &ColumnType) -> Cell {
    if from == to {
        return cell;
    }
    let Some(text) = cell.text() else {
        return cell;
    };
    let converted = match (from, to) {
        (ColumnType::List(from), ColumnType::List(to)) => convert_list(text, from, to),
        (_, ColumnType::List(_)) => None,
        _ => cast(text, from, to).and_then(|value| single(to, value)),
    };
    converted.map_or_else(|| Cell::Unfit(text.to_owned()), Cell::Text)
}

fn convert_list(text: &str, from: &ColumnType, to: &ColumnType) -> Option<String> {
    let mut list = ListText::new(to);
    values::list(from, text, |element| match element {
        Some(value) => list.push(Some(cast(&single(from, value)?, from, to)?)),
        None => list.push(None),
    })?;
    Some(list.finish())
}

fn cast(text: &str, from: &ColumnType, to: &ColumnType) -> Option<Datum> {
    use ColumnType::{Float32, Float64, Int16, Int32, Int64, Timestamp, Timestamptz, Uint64};
    match (from, to) {
        // The databases keep the binary value, not its shortest text.
        (Float32, Float64) => Some(Datum::Double(text.parse::<f32>().ok()?.into())),
        (_, Int16 | Int32 | Int64 | Uint64) if text.contains('.') => {
            values::single(to, text.trim_end_matches('0').strip_suffix('.')?)
        }
        (_, Timestamp) if !text.contains(' ') => values::single(to, &format!("{text} 00:00:00")),
        // The database has applied a time zone that no record names.
        (_, Timestamptz) if !text.ends_with("+00") => None,
        _ => values::single(to, text),
    }
}

fn decimal(units: i128, scale: u8) -> String {
    let sign = if units < 0 { "-" } else { "" };
    let scale = usize::from(scale);
    let mut text = format!("{sign}{:01$}", units.unsigned_abs(), scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    text
}

fn date(days: i32, time: &str) -> Option<String> {
    let date = NaiveDate::from_epoch_days(days)?;
    let ((is_ad, year), month, day) = (date.year_ce(), date.month(), date.day());
    let era = if is_ad { "" } else { " BC" };
    Some(format!("{year:04}-{month:02}-{day:02}{time}{era}"))
}

fn clock(micros: i64) -> String {
    let seconds = micros / 1_000_000;
    let fraction = micros % 1_000_000;
    let hour = seconds / 3600;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    let text = format!("{hour:02}:{minute:02}:{second:02}.{fraction:06}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
