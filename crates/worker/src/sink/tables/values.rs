//! Turns the text of a value into what Parquet stores. Each function returns `None` if that would
//! not be exactly the same value.

use std::borrow::Cow;
use std::str::FromStr;

use chrono::NaiveDate;
use serde_json::value::RawValue;

use crate::column_type::ColumnType;
use crate::sink::portable_json::has_lone_surrogate;

/// A decimal with more digits is stored in 16 bytes.
pub(super) const MAX_INT64_PRECISION: u8 = 18;
pub(super) const MICROS_PER_DAY: i64 = 86_400_000_000;

pub(super) enum Datum {
    Boolean(bool),
    Int32(i32),
    Int64(i64),
    Float(f32),
    Double(f64),
    Bytes(Vec<u8>),
}

impl From<&str> for Datum {
    fn from(text: &str) -> Self {
        Self::Bytes(text.into())
    }
}

pub(super) fn single(scalar: &ColumnType, text: &str) -> Option<Datum> {
    Some(match *scalar {
        ColumnType::Boolean => Datum::Boolean(match text {
            "t" | "true" | "1" => true,
            "f" | "false" | "0" => false,
            _ => return None,
        }),
        ColumnType::Int16 => Datum::Int32(text.parse::<i16>().ok()?.into()),
        ColumnType::Int32 => Datum::Int32(text.parse().ok()?),
        ColumnType::Int64 => Datum::Int64(text.parse().ok()?),
        ColumnType::Uint64 => Datum::Int64(text.parse::<u64>().ok()?.cast_signed()),
        ColumnType::Float32 => Datum::Float(float(text)?),
        ColumnType::Float64 => Datum::Double(float(text)?),
        ColumnType::Decimal { precision, scale } => {
            let units = decimal(text, precision, scale)?;
            if precision <= MAX_INT64_PRECISION {
                Datum::Int64(units.try_into().ok()?)
            } else {
                Datum::Bytes(units.to_be_bytes().into())
            }
        }
        ColumnType::Date => {
            let (date, is_bc) = era(text);
            Datum::Int32(days(date, is_bc)?)
        }
        ColumnType::Time => Datum::Int64(micros_of_day(text)?),
        ColumnType::Timestamp => Datum::Int64(timestamp(text, "")?),
        ColumnType::Timestamptz => Datum::Int64(timestamp(text, "+00")?),
        ColumnType::Bytes => Datum::Bytes(hex::decode(text.strip_prefix("\\x")?).ok()?),
        ColumnType::Uuid => {
            let digits = text.strip_prefix("\\x").unwrap_or(text).replace('-', "");
            Datum::Bytes(hex::decode(digits).ok().filter(|bytes| bytes.len() == 16)?)
        }
        ColumnType::Json => {
            serde_json::from_str::<&RawValue>(text).ok()?;
            (!has_lone_surrogate(text)).then(|| text.into())?
        }
        ColumnType::Text | ColumnType::Numeric | ColumnType::List(_) => text.into(),
    })
}

/// Reads PostgreSQL's notation. A list has one dimension, and its first index is 1.
///
/// `visit` gets one element at a time, because all together would take many times the memory of their text. It
/// gets `None` for a null.
pub(super) fn list(
    scalar: &ColumnType,
    text: &str,
    mut visit: impl FnMut(Option<Datum>) -> Option<()>,
) -> Option<()> {
    let mut rest = text.strip_prefix('{')?.strip_suffix('}')?;
    let mut separator = "";
    while !rest.is_empty() {
        rest = rest.strip_prefix(separator)?;
        separator = ",";
        let is_quoted = rest.starts_with('"');
        let text;
        (text, rest) = element(rest)?;
        visit(if !is_quoted && text == "NULL" {
            None
        } else {
            Some(single(scalar, &text)?)
        })?;
    }
    Some(())
}

/// Returns the first element, and what follows it.
fn element(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (element, rest) = text.split_at(text.find(',').unwrap_or(text.len()));
        let is_plain = !element.is_empty() && !element.contains(['{', '}', '"', '\\']);
        return is_plain.then_some((element.into(), rest));
    };
    let mut element = String::new();
    let mut characters = quoted.chars();
    loop {
        match characters.next()? {
            '"' => return Some((element.into(), characters.as_str())),
            '\\' => element.push(characters.next()?),
            other => element.push(other),
        }
    }
}

/// Refuses a number that would become infinite or zero.
fn float<T: FromStr + Copy + Into<f64>>(text: &str) -> Option<T> {
    let number: T = text.parse().ok()?;
    let mantissa = text.split(['e', 'E']).next()?;
    let is_ordinary = mantissa.contains(|c| matches!(c, '1'..='9'));
    let wide = number.into();
    (!is_ordinary || (wide.is_finite() && wide != 0.0)).then_some(number)
}

/// The number times ten to the power of `scale`.
fn decimal(text: &str, precision: u8, scale: u8) -> Option<i128> {
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let units = digits::<i128>(whole)?
        .checked_mul(10_i128.pow(scale.into()))?
        .checked_add(scaled(fraction, scale)?)?;
    (units < 10_i128.pow(precision.into())).then_some(if text.starts_with('-') {
        -units
    } else {
        units
    })
}

/// The digits after a point, as a number with `scale` digits.
fn scaled(fraction: &str, scale: u8) -> Option<i128> {
    let fraction = fraction.trim_end_matches('0');
    if fraction.is_empty() {
        return Some(0);
    }
    let missing = scale.checked_sub(fraction.len().try_into().ok()?)?;
    Some(digits::<i128>(fraction)? * 10_i128.pow(missing.into()))
}

fn digits<T: FromStr>(text: &str) -> Option<T> {
    text.bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| text.parse().ok())?
}

fn era(text: &str) -> (&str, bool) {
    text.strip_suffix(" BC")
        .map_or((text, false), |text| (text, true))
}

fn days(date: &str, is_bc: bool) -> Option<i32> {
    let (year, rest) = date.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    // MySQL has a year 0, and does not say that it means 1 BC.
    let year = digits::<i32>(year).filter(|year| *year > 0)?;
    let year = if is_bc { 1 - year } else { year };
    Some(NaiveDate::from_ymd_opt(year, digits(month)?, digits(day)?)?.to_epoch_days())
}

fn micros_of_day(text: &str) -> Option<i64> {
    let (clock, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = clock.splitn(3, ':');
    let mut seconds = 0;
    for limit in [24, 60, 60] {
        seconds = seconds * 60 + digits::<i64>(parts.next()?).filter(|part| *part < limit)?;
    }
    Some(seconds * 1_000_000 + i64::try_from(scaled(fraction, 6)?).ok()?)
}

/// Parses a timestamp that ends with `zone`. MySQL's timestamps have no zone.
fn timestamp(text: &str, zone: &str) -> Option<i64> {
    let (text, is_bc) = era(text);
    let (date, time) = text.strip_suffix(zone).unwrap_or(text).split_once(' ')?;
    i64::from(days(date, is_bc)?)
        .checked_mul(MICROS_PER_DAY)?
        .checked_add(micros_of_day(time)?)
}
