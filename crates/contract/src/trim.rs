//! Reads names, URLs and tokens as people store them. A Secret that was made from a file usually ends with a
//! line break, and can begin with a byte-order mark.
//!
//! Passwords, signing secrets and masks are never trimmed, because their white space can be meant.

use serde::{Deserialize, Deserializer};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Returns the text without surrounding white space and byte-order marks.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == BYTE_ORDER_MARK)
}

/// Trims a setting: `#[serde(deserialize_with = "trim::text")]`.
pub fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(trim(&String::deserialize(deserializer)?).to_owned())
}

/// Trims an optional setting: `#[serde(default, deserialize_with = "trim::optional")]`.
pub fn optional<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.map(|text| trim(&text).to_owned()))
}
