//! Converts MySQL's binary JSON to the text that the server prints, so that it matches a table copy.

use std::fmt::Write;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::bytes::{Reader, signed};
use super::field_type;
use super::scalars;
use super::scalars::Fraction;

/// The deepest nesting that is decoded. The server allows 100 levels.
const MAX_DEPTH: usize = 128;

// The types of values. A small container has offsets of two bytes, and a large one of four.
const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const SMALL_ARRAY: u8 = 2;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 15;

struct Printer {
    text: String,
    /// Limits the output, because corrupt offsets can point many entries at the same value.
    max_length: usize,
}

pub(super) fn text(bytes: &[u8]) -> Result<String> {
    // A `NOT NULL` column that was given no value is empty.
    let Some((kind, data)) = bytes.split_first() else {
        return Ok("null".to_owned());
    };
    let mut printer = Printer {
        text: String::new(),
        max_length: 16 * bytes.len(),
    };
    printer.value(*kind, Reader(data), 0)?;
    Ok(printer.text)
}

impl Printer {
    fn value(&mut self, kind: u8, mut reader: Reader<'_>, depth: usize) -> Result<()> {
        ensure!(
            depth < MAX_DEPTH && self.text.len() <= self.max_length,
            "a JSON value is invalid"
        );
        let text = match kind {
            SMALL_OBJECT | LARGE_OBJECT | SMALL_ARRAY | LARGE_ARRAY => {
                return self.container(kind, reader.0, depth);
            }
            LITERAL => {
                let literal = ["null", "true", "false"].get(reader.length(1)?).copied();
                literal.context("a JSON literal is invalid")?.to_owned()
            }
            INT16 => signed(reader.take(2)?).to_string(),
            UINT16 => reader.number(2)?.to_string(),
            INT32 => signed(reader.take(4)?).to_string(),
            UINT32 => reader.number(4)?.to_string(),
            INT64 => signed(reader.take(8)?).to_string(),
            UINT64 => reader.number(8)?.to_string(),
            DOUBLE => double(f64::from_le_bytes(reader.array()?))?,
            STRING => string(counted(&mut reader)?)?,
            OPAQUE => opaque(reader.byte()?, counted(&mut reader)?)?,
            _ => bail!("a JSON value has the unknown type {kind}"),
        };
        self.text.push_str(&text);
        Ok(())
    }

    /// Decodes an object or array. Its layout is: count, size, key entries, value entries, and the data.
    fn container(&mut self, kind: u8, data: &[u8], depth: usize) -> Result<()> {
        let is_object = matches!(kind, SMALL_OBJECT | LARGE_OBJECT);
        let width = if matches!(kind, SMALL_OBJECT | SMALL_ARRAY) {
            2
        } else {
            4
        };
        let mut entries = Reader(data);
        let count = entries.length(width)?;
        entries.take(width)?;
        let mut keys = Reader(entries.take(if is_object { count * (width + 2) } else { 0 })?);
        let at = |offset: usize| {
            data.get(offset..)
                .map(Reader)
                .context("a JSON offset is invalid")
        };
        self.text.push(if is_object { '{' } else { '[' });
        for index in 0..count {
            if index > 0 {
                self.text.push_str(", ");
            }
            if is_object {
                let key = at(keys.length(width)?)?.take(keys.length(2)?)?;
                write!(self.text, "{}: ", string(key)?)?;
            }
            let kind = entries.byte()?;
            // A small value is stored inline in its entry.
            let is_inline = match kind {
                LITERAL | INT16 | UINT16 => true,
                INT32 | UINT32 => width == 4,
                _ => false,
            };
            let value = if is_inline {
                Reader(entries.take(width)?)
            } else {
                at(entries.length(width)?)?
            };
            self.value(kind, value, depth + 1)?;
        }
        self.text.push(if is_object { '}' } else { ']' });
        Ok(())
    }
}

/// Reads a variable-length integer (seven bits per byte), and then that many bytes.
fn counted<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8]> {
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = reader.byte()?;
        length |= usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            break;
        }
    }
    reader.take(length)
}

fn string(bytes: &[u8]) -> Result<String> {
    Ok(serde_json::to_string(&String::from_utf8_lossy(bytes))?)
}

/// The shortest digits that identify the number, with an exponent where the server uses one.
fn double(number: f64) -> Result<String> {
    let scientific = format!("{number:e}");
    let (_, exponent) = scientific
        .split_once('e')
        .context("a JSON number is not finite")?;
    let exponent: i32 = exponent.parse()?;
    let plain = number.to_string();
    Ok(match (exponent, plain.contains('.')) {
        (..-15, _) | (15.., false) => scientific,
        (_, true) => plain,
        (_, false) => plain + ".0",
    })
}

/// Formats a value of an SQL type, such as a date or a decimal, that is embedded in JSON.
fn opaque(code: u8, bytes: &[u8]) -> Result<String> {
    let mut reader = Reader(bytes);
    let mut packed = || reader.array().map(i64::from_le_bytes);
    let text = match code {
        field_type::NEWDECIMAL => {
            return scalars::decimal(reader.byte()?, reader.byte()?, reader.0);
        }
        field_type::DATE => scalars::packed_date(packed()?),
        field_type::TIME => scalars::packed_time(packed()?, Fraction::Always),
        field_type::TIMESTAMP | field_type::DATETIME => {
            scalars::packed_date_time(packed()?, Fraction::Always)
        }
        field_type::VAR_STRING => return string(bytes),
        _ => {
            let lines: Vec<_> = bytes
                .chunks(57)
                .map(|line| BASE64_STANDARD.encode(line))
                .collect();
            format!("base64:type{code}:{}", lines.join("\n"))
        }
    };
    string(text.as_bytes())
}
