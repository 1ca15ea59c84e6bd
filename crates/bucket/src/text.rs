//! Checks of settings. `object_store` panics on a value that does not fit into a header or URL.

use url::Url;

/// Removes what `echo`, editors and copying from a web page add.
pub fn trim(value: &str) -> &str {
    value.trim_matches(|c: char| c.is_whitespace() || is_invisible(c))
}

/// Whether it is a control character, or one without width.
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// Whether it is a URL of HTTP. A request goes through both parsers, and they differ.
pub fn is_url(text: &str) -> bool {
    text.parse::<http::Uri>()
        .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
        && Url::parse(text).is_ok()
}

/// Whether it can be part of a host name.
pub fn is_name(text: &str) -> bool {
    is_word(text) && is_url(&format!("https://{text}.invalid"))
}

/// Whether it has the form of an error code, a region or an account.
pub(crate) fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Whether it is true by the rules of `object_store`.
pub fn is_true(value: &str) -> bool {
    ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str())
}
