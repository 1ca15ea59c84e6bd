//! Records as JSON, in the shape that the sinks of `rivven-connect` send.

use std::borrow::Cow;

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use chrono::{DateTime, Utc};
use rivven_protocol::MessageData;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

#[derive(Serialize)]
struct Envelope<'a> {
    event_type: &'static str,
    stream: &'a str,
    namespace: (),
    timestamp: DateTime<Utc>,
    data: Cow<'a, RawValue>,
    metadata: Value,
}

/// A record's value, alone or in an envelope, on one line.
pub(crate) fn encode(topic: &str, record: &MessageData, include_metadata: bool) -> Result<String> {
    let data = match (as_json(&record.value), str::from_utf8(&record.value)) {
        (Some(json), _) => json,
        (None, Ok(text)) => Cow::Owned(to_raw_value(&json!({ "raw": text }))?),
        (None, Err(_)) => Cow::Owned(to_raw_value(
            &json!({ "raw_base64": BASE64_STANDARD.encode(&record.value) }),
        )?),
    };
    if !include_metadata {
        return Ok(data.get().to_owned());
    }
    Ok(serde_json::to_string(&Envelope {
        event_type: "record",
        stream: topic,
        namespace: (),
        timestamp: time(record),
        data,
        metadata: json!({ "partition": record.partition, "offset": record.offset }),
    })?)
}

/// Valid JSON on one line. It is not parsed into values, which would round long numbers.
pub(crate) fn as_json(bytes: &[u8]) -> Option<Cow<'_, RawValue>> {
    let json: &RawValue = serde_json::from_slice(bytes).ok()?;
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
