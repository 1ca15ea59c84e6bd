//! The content of a Secret that was read as JSON.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde_json::Value;

pub(crate) type Texts = BTreeMap<String, String>;

/// Returns the values that are UTF-8, by key.
pub(crate) fn texts(secret: &Value) -> Texts {
    let text = |value: &Value| String::from_utf8(BASE64.decode(value.as_str()?).ok()?).ok();
    let data = secret["data"].as_object().into_iter().flatten();
    data.filter_map(|(key, value)| Some((key.clone(), text(value)?)))
        .collect()
}

/// Keeps what a comparison and the next write need.
pub(crate) fn without_data(mut secret: Value) -> Value {
    secret["data"].take();
    secret["metadata"]["managedFields"].take();
    secret
}
