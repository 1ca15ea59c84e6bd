//! Packs as the reference describes them, written and read without the worker's code.

use std::collections::HashMap;

use bytes::Bytes;
use rivven_protocol::MessageData;
use serde_json::value::RawValue;
use serde_json::{Value, json};

const START: &str = r#"{"rivven_pack":1,"changes":"#;

/// A pack of these values. The key of each is its index.
pub(crate) fn pack(values: impl IntoIterator<Item = Value>) -> String {
    let change = |(index, value)| json!({ "key": [index], "value": value });
    let changes: Value = values.into_iter().enumerate().map(change).collect();
    format!("{START}{changes}}}")
}

pub(crate) fn unpack(record: MessageData) -> Vec<MessageData> {
    let Some(rest) = record.value.strip_prefix(START.as_bytes()) else {
        return vec![record];
    };
    let changes: Vec<HashMap<&str, &RawValue>> =
        serde_json::from_slice(rest.strip_suffix(b"}").unwrap()).unwrap();
    let text = |json: &RawValue| Bytes::from(json.get().to_owned());
    let change = |change: &HashMap<&str, &RawValue>| MessageData {
        key: Some(text(change["key"])).filter(|key| key != "null"),
        value: text(change["value"]),
        ..record.clone()
    };
    changes.iter().map(change).collect()
}
