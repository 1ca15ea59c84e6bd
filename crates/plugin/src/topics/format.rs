//! Records as lines of text or JSON.

use std::io::{self, Write};

use anyhow::{Context, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::body::Bytes;
use rivven_broker_client::Partition;
use rivven_broker_client::pack::Id;
use rivven_protocol::{BatchRecord, MessageData};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::text::{Warnings, controls_terminal};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Parses the text between a key and its value. `\t` is a tab, which is hard to type in a shell.
pub fn delimiter(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('\n') {
        return Err(r"use a text without a line break, such as : or \t");
    }
    Ok(text.replace(r"\t", "\t"))
}

/// Writes bytes for a terminal. Tabs stay; other control characters and invalid UTF-8 are escaped.
pub fn escaped(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if controls_terminal(c) && c != '\t' {
                write!(out, "{}", c.escape_default())?;
            } else {
                write!(out, "{c}")?;
            }
        }
        write!(out, "{}", chunk.invalid().escape_ascii())?;
    }
    Ok(())
}

/// Writes a record with the field names of the object sinks. Values stay strings, so that no byte changes.
pub fn json(out: &mut impl Write, partition: &Partition, record: &MessageData) -> io::Result<()> {
    let mut line = json!({ "topic": partition.topic, "partition": partition.index, "offset": record.offset, "timestamp": record.timestamp });
    for (name, bytes) in [("key", record.key.as_ref()), ("value", Some(&record.value))] {
        match bytes.map(|bytes| str::from_utf8(bytes)).transpose() {
            Ok(text) => line[name] = json!(text),
            Err(_) => {
                line[format!("{name}_base64")] =
                    json!(bytes.map(|bytes| BASE64_STANDARD.encode(bytes)));
            }
        }
    }
    if let Some(index) = Id::of(record).index {
        line["index"] = json!(index);
    } else if !record.headers.is_empty() {
        line["headers"] = record
            .headers
            .iter()
            .map(|(name, value)| json!([name, BASE64_STANDARD.encode(value)]))
            .collect();
    }
    // JSON itself escapes only the control characters below the space.
    for part in line.to_string().split_inclusive(controls_terminal) {
        let safe = part.trim_end_matches(controls_terminal);
        out.write_all(safe.as_bytes())?;
        for unit in part[safe.len()..].encode_utf16() {
            write!(out, "\\u{unit:04x}")?;
        }
    }
    Ok(())
}

/// Reads a line that [`json`] has written. The broker chooses a new offset and time.
pub fn from_json(line: &[u8], warnings: &mut Warnings) -> Result<BatchRecord> {
    #[derive(Deserialize)]
    struct Line {
        key: Option<String>,
        key_base64: Option<String>,
        value: Option<String>,
        value_base64: Option<String>,
        headers: Option<Vec<IgnoredAny>>,
        #[serde(flatten)]
        others: serde_json::Map<String, serde_json::Value>,
    }
    const OF_POSITION: [&str; 5] = ["topic", "partition", "offset", "timestamp", "index"];
    const REMEDY: &str =
        "--json reads what `consume --json` writes, so omit it to publish each line as it is";
    let bytes = |name, text: Option<String>, base64: Option<String>| match (text, base64) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(base64)) => {
            let decoded = BASE64_STANDARD.decode(base64);
            Ok(Some(
                decoded
                    .with_context(|| format!("{name}_base64 is not Base64"))?
                    .into(),
            ))
        }
        _ => bail!("it has both {name} and {name}_base64"),
    };
    if is_utf16(line) {
        bail!("it is UTF-16; convert the input with iconv -f UTF-16 -t UTF-8");
    }
    let line: Line = serde_json::from_slice(line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line))?;
    if let Some(field) = line
        .others
        .keys()
        .find(|it| !OF_POSITION.contains(&it.as_str()))
    {
        bail!("its field {field:.100} would be dropped: {REMEDY}");
    }
    if line.headers.is_some_and(|headers| !headers.is_empty()) {
        warnings.warn("headers are dropped, because the broker's protocol cannot publish them");
    }
    Ok(BatchRecord {
        key: bytes("key", line.key, line.key_base64)?,
        // An empty value would delete its key from a compacted topic, so it is no default.
        value: bytes("value", line.value, line.value_base64)?
            .with_context(|| format!("it has no value: {REMEDY}"))?,
    })
}

/// Warns of the bytes that an editor adds without showing them.
pub fn check_text(line: &[u8], is_first: bool, warnings: &mut Warnings) {
    if is_first && is_utf16(line) {
        warnings.warn("the input looks like UTF-16, and is published byte for byte; convert it with iconv -f UTF-16 -t UTF-8");
    }
    if line.starts_with(BYTE_ORDER_MARK) {
        warnings.warn("the input has a byte-order mark, which becomes a part of its record; save it as UTF-8 without one");
    }
    if line.ends_with(b"\r") {
        warnings.warn(
            "lines end in CRLF, so their values end in a carriage return; remove it with dos2unix",
        );
    }
}

/// Whether a text begins with the mark of UTF-16, or with two of its ASCII characters.
const fn is_utf16(text: &[u8]) -> bool {
    matches!(
        text,
        [0xff, 0xfe, ..]
            | [0xfe, 0xff, ..]
            | [32..127, 0, 32..127, 0, ..]
            | [0, 32..127, 0, 32..127, ..]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_no_control_character_but_tabs() {
        let mut out = Vec::new();
        escaped(
            &mut out,
            &["ä\t\x1b[2J\r\n\u{9b}\u{202e}".as_bytes(), b"\x9b"].concat(),
        )
        .unwrap();
        assert_eq!(
            str::from_utf8(&out).unwrap(),
            concat!("ä\t", r"\u{1b}[2J\r\n\u{9b}\u{202e}\x9b")
        );
    }
}
