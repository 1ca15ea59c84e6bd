//! Records as lines of text or JSON.

use std::io::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use rivven_broker_client::Partition;
use rivven_broker_client::pack::Id;
use rivven_protocol::MessageData;
use serde_json::json;

use crate::text::controls_terminal;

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
