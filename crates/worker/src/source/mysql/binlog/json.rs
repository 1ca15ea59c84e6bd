//! Converts MySQL's binary JSON to the text that the server prints, so that it matches a table copy.

use std::fmt::Write;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::bytes::{Reader, signed};
use super::scalars;
use super::scalars::Fraction;

/// The server allows 100.
const MAX_DEPTH: usize = 128;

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
            0..=3 => return self.container(kind, reader.0, depth),
            4 => {
                let literal = ["null", "true", "false"].get(reader.length(1)?).copied();
                literal.context("a JSON literal is invalid")?.to_owned()
            }
            5 => signed(reader.take(2)?).to_string(),
            6 => reader.number(2)?.to_string(),
            7 => signed(reader.take(4)?).to_string(),
            8 => reader.number(4)?.to_string(),
            9 => signed(reader.take(8)?).to_string(),
            10 => reader.number(8)?.to_string(),
            11 => double(f64::from_le_bytes(reader.array()?))?,
            12 => string(counted(&mut reader)?)?,
            15 => opaque(reader.byte()?, counted(&mut reader)?)?,
            _ => bail!("a JSON value has the unknown type {kind}"),
        };
        self.text.push_str(&text);
        Ok(())
    }

    /// Decodes an object or array. Its layout is: count, size, key entries, value entries, and the data.
    fn container(&mut self, kind: u8, data: &[u8], depth: usize) -> Result<()> {
        let (is_object, width) = (kind < 2, if kind & 1 == 0 { 2 } else { 4 });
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
            let value = if matches!((kind, width), (4..=6, _) | (7 | 8, 4)) {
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
    let (exponent, plain): (i32, _) = (exponent.parse()?, number.to_string());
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
        246 => return scalars::decimal(reader.byte()?, reader.byte()?, reader.0),
        10 => scalars::packed_date(packed()?),
        11 => scalars::packed_time(packed()?, Fraction::Always),
        7 | 12 => scalars::packed_date_time(packed()?, Fraction::Always),
        253 => return string(bytes),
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
