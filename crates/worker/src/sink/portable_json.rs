//! Detects valid JSON that common parsers refuse. One such line makes a whole object unreadable.

use std::borrow::Cow;

use super::json::tokens;

/// DuckDB and `serde_json` stop at 128 levels, and a line adds one to those of its value.
const MAX_DEPTH: usize = 120;

/// Whether valid JSON has no lone surrogate, no name twice in an object, and no deep nesting.
pub(crate) fn is_portable(json: &str) -> bool {
    // `names` has the keys of all open objects, and `starts` the index of each object's first key.
    let mut names = Vec::new();
    let mut starts = Vec::new();
    let mut string = Cow::from("");
    tokens(json).all(|token| {
        match token {
            "{" | "[" => starts.push(names.len()),
            "}" | "]" => {
                let start = starts.pop().unwrap_or(0);
                names[start..].sort_unstable();
                if names[start..].windows(2).any(|pair| pair[0] == pair[1]) {
                    return false;
                }
                names.truncate(start);
            }
            ":" => names.push(std::mem::take(&mut string)),
            _ if !token.starts_with('"') => {}
            _ => match decode(token) {
                Some(text) => string = text,
                None => return false,
            },
        }
        starts.len() <= MAX_DEPTH
    })
}

/// Whether valid JSON has half of a UTF-16 pair, as in `"\ud83d"`.
pub(crate) fn has_lone_surrogate(json: &str) -> bool {
    tokens(json).any(|token| token.starts_with('"') && decode(token).is_none())
}

fn decode(string: &str) -> Option<Cow<'_, str>> {
    if string.contains('\\') {
        serde_json::from_str(string).ok().map(Cow::Owned)
    } else {
        string.get(1..string.len() - 1).map(Cow::Borrowed)
    }
}
