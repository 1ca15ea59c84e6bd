//! Works on the text of valid JSON. Parsing it into values would round numbers, and take many times
//! its size in memory.

/// Larger records are not indented.
const MAX_INDENTED_BYTES: usize = 1 << 20;

/// How deeply arrays and objects are nested.
pub(crate) fn depth(json: &str) -> usize {
    let mut deepest = 0;
    let mut depth = 0_usize;
    for token in tokens(json) {
        match token {
            "[" | "{" => depth += 1,
            "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Indents the JSON. Returns `None` if it is large, or if indenting would multiply its size.
pub(crate) fn indented(json: &str) -> Option<String> {
    let limit = (8 * json.len() + 1024).min(MAX_INDENTED_BYTES);
    let mut output = String::new();
    let mut depth = 0_usize;
    let mut previous = "";
    for token in tokens(json) {
        let follows_start = matches!(previous, "[" | "{");
        let is_end = matches!(token, "]" | "}");
        if follows_start {
            depth += 1;
        }
        if is_end {
            depth = depth.saturating_sub(1);
        }
        // An empty array or object stays on one line.
        if previous == "," || follows_start != is_end {
            output.push('\n');
            output.extend(std::iter::repeat_n("  ", depth));
        } else if previous == ":" {
            output.push(' ');
        }
        if output.len() + token.len() > limit {
            return None;
        }
        output.push_str(token);
        previous = token;
    }
    Some(output)
}

/// Strings, numbers, words and punctuation, without the space between them.
pub(super) fn tokens(mut json: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        json = json.trim_ascii_start();
        let bytes = json.as_bytes();
        let length = match bytes.first()? {
            b'[' | b']' | b'{' | b'}' | b',' | b':' => 1,
            b'"' => {
                let mut end = 1;
                while *bytes.get(end)? != b'"' {
                    end += if bytes[end] == b'\\' { 2 } else { 1 };
                }
                end + 1
            }
            // The first byte always belongs to the token, or a control character would be an empty one for ever.
            _ => bytes[1..]
                .iter()
                .position(|byte| matches!(byte, b',' | b']' | b'}' | ..=b' '))
                .map_or(bytes.len(), |rest| 1 + rest),
        };
        let (token, rest) = json.split_at_checked(length)?;
        json = rest;
        Some(token)
    })
}
