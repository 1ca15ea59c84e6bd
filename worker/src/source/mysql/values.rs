//! Values as text, the same from a snapshot and from the binary log.

use std::fmt::Write;

use anyhow::{Context, Result, bail};
use chrono::DateTime;
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use mysql_async::Value;

use crate::source::table::Cell;

/// What a value means, beyond what its variant says.
pub(crate) enum Kind {
    Plain,
    Text(&'static Encoding),
    /// The log drops trailing zero bytes of `BINARY(length)`.
    Binary {
        length: usize,
    },
    Date,
    /// The library does not extend the sign of three bytes.
    SignedMediumInt,
    /// The library reads the year 0 as 1900.
    Year,
    UnixTime,
    Enum(Vec<String>),
    Set(Vec<String>),
    /// The column is excluded.
    Unused,
}

pub(crate) fn encoding(charset: &str) -> Result<&'static Encoding> {
    match charset {
        "ascii" | "utf8" | "utf8mb3" | "utf8mb4" => Ok(UTF_8),
        "latin1" => Ok(WINDOWS_1252),
        _ => bail!(
            "the character set {charset} is unsupported: convert the column to utf8mb4, or exclude it"
        ),
    }
}

pub(crate) fn decode(encoding: &'static Encoding, bytes: &[u8]) -> Result<String> {
    Ok(encoding
        .decode_without_bom_handling_and_without_replacement(bytes)
        .context("a text is invalid in its character set")?
        .into_owned())
}

impl Kind {
    pub(crate) fn cell(&self, value: Value) -> Result<Cell<'static>> {
        let text = match (self, value) {
            (Self::Unused, _) | (_, Value::NULL) => return Ok(Cell::Null),
            (_, Value::Bytes(bytes)) => self.bytes(bytes)?,
            (Self::SignedMediumInt, Value::Int(number)) => (number << 40 >> 40).to_string(),
            // Index 0 is the empty text that stands for an invalid value.
            (Self::Enum(labels), Value::Int(index)) => usize::try_from(index - 1)
                .ok()
                .and_then(|index| labels.get(index))
                .cloned()
                .unwrap_or_default(),
            (_, Value::Int(number)) => number.to_string(),
            (_, Value::UInt(number)) => number.to_string(),
            (_, Value::Float(number)) => number.to_string(),
            (_, Value::Double(number)) => number.to_string(),
            (Self::Date, Value::Date(year, month, day, ..)) => {
                format!("{year:04}-{month:02}-{day:02}")
            }
            (_, Value::Date(year, month, day, hour, minute, second, micros)) => format!(
                "{year:04}-{month:02}-{day:02} {}",
                clock(hour.into(), minute, second, micros)
            ),
            (_, Value::Time(negative, days, hours, minutes, seconds, micros)) => {
                let sign = if negative { "-" } else { "" };
                format!(
                    "{sign}{}",
                    clock(days * 24 + u32::from(hours), minutes, seconds, micros)
                )
            }
        };
        Ok(Cell::Text(text.into()))
    }

    fn bytes(&self, mut bytes: Vec<u8>) -> Result<String> {
        Ok(match self {
            Self::Text(encoding) => decode(encoding, &bytes)?,
            Self::Binary { length } => {
                bytes.resize(bytes.len().max(*length), 0);
                let mut text = "\\x".to_owned();
                bytes
                    .iter()
                    .try_for_each(|byte| write!(text, "{byte:02x}"))?;
                text
            }
            Self::Year if bytes == b"1900" => "0".to_owned(),
            Self::UnixTime if bytes == b"0" => "0000-00-00 00:00:00".to_owned(),
            Self::UnixTime => {
                let text = String::from_utf8(bytes)?;
                let (seconds, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
                // Unsigned in the log, where MariaDB goes beyond 2038.
                let seconds = seconds.parse::<i64>()? & 0xFFFF_FFFF;
                let time = DateTime::from_timestamp(seconds, 0).context("invalid timestamp")?;
                format!("{}{fraction}", time.format("%F %T"))
            }
            Self::Set(labels) => {
                let is_set = |bit: usize| {
                    bytes
                        .get(bit / 8)
                        .is_some_and(|byte| byte >> (bit % 8) & 1 == 1)
                };
                let members: Vec<_> = (0..labels.len())
                    .filter(|bit| is_set(*bit))
                    .map(|bit| labels[bit].as_str())
                    .collect();
                members.join(",")
            }
            _ => String::from_utf8(bytes)?,
        })
    }
}

fn clock(hours: u32, minutes: u8, seconds: u8, micros: u32) -> String {
    let time = format!("{hours:02}:{minutes:02}:{seconds:02}");
    if micros == 0 {
        time
    } else {
        format!("{time}.{micros:06}")
    }
}
