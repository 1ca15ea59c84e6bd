//! Records as JSON, in the shape that the sinks of `rivven-connect` send.

use std::borrow::Cow;

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::{DateTime, Utc};
use rivven_broker_client::pack::Id;
use rivven_protocol::MessageData;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::json::depth;

/// Parsers fail or crash at about 1000 levels, which would also fail the other records of a request.
pub(crate) const MAX_DEPTH: usize = 500;
/// Text up to this size is always sent as text, however much JSON escaping enlarges it.
const SMALL_BYTES: usize = 64 << 10;

#[derive(Serialize)]
struct Envelope<'a> {
    event_type: &'static str,
    stream: &'a str,
    namespace: (),
    timestamp: DateTime<Utc>,
    data: Data<'a>,
    metadata: Value,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Json(Cow<'a, RawValue>),
    Text { raw: &'a str },
    Bytes { raw_base64: String },
}

/// Appends a record's value, alone or in an envelope, on one line.
pub(crate) fn write(
    output: &mut Vec<u8>,
    topic: &str,
    record: &MessageData,
    include_metadata: bool,
) -> Result<()> {
    let value = &record.value;
    let json = as_json(value).filter(|json| depth(json.get()) <= MAX_DEPTH);
    let data = json
        .map(Data::Json)
        .or_else(|| as_text(value).map(|raw| Data::Text { raw }))
        .unwrap_or_else(|| Data::Bytes {
            raw_base64: BASE64_STANDARD.encode(value),
        });
    if !include_metadata {
        return Ok(serde_json::to_writer(output, &data)?);
    }
    let mut metadata = json!({ "partition": record.partition, "offset": record.offset });
    if let Some(index) = Id::of(record).index {
        metadata["index"] = index.into();
    }
    let envelope = Envelope {
        event_type: "record",
        stream: topic,
        namespace: (),
        timestamp: time(record),
        data,
        metadata,
    };
    Ok(serde_json::to_writer(output, &envelope)?)
}

/// Returns the bytes that [`write`] would append.
pub(crate) fn encode(topic: &str, record: &MessageData, include_metadata: bool) -> Result<String> {
    let mut output = Vec::new();
    write(&mut output, topic, record, include_metadata)?;
    Ok(String::from_utf8(output)?)
}

/// A record's value as JSON, without the envelope.
pub(crate) fn encode_value(topic: &str, record: &MessageData) -> Result<String> {
    let include_metadata = false;
    encode(topic, record, include_metadata)
}

/// The bytes as text, unless they are not UTF-8, or are large and would grow much by JSON escaping.
pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    let growth = || -> usize {
        let added = |byte: &u8| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
            ..b' ' => 5,
            _ => 0,
        };
        bytes.iter().map(added).sum()
    };
    (bytes.len() <= SMALL_BYTES || growth() <= bytes.len() / 2).then_some(text)
}

/// Valid JSON on one line, without a byte-order mark. It is not parsed into values, which would round long
/// numbers.
pub(crate) fn as_json(bytes: &[u8]) -> Option<Cow<'_, RawValue>> {
    let text = str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}');
    let json: &RawValue = serde_json::from_str(text).ok()?;
    if !bytes.contains(&b'\n') && !bytes.contains(&b'\r') {
        return Some(Cow::Borrowed(json));
    }
    // JSON has line breaks only between tokens.
    RawValue::from_string(json.get().replace(['\n', '\r'], " "))
        .ok()
        .map(Cow::Owned)
}

pub(crate) fn time(record: &MessageData) -> DateTime<Utc> {
    DateTime::from_timestamp_millis(record.timestamp).unwrap_or_default()
}
