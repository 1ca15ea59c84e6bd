//! Redacts secrets, plain or encoded, from untrusted text.

use base64::prelude::{BASE64_STANDARD, Engine};
use rivven_contract::secret_words::{self, Certainty};

/// What replaces a secret.
pub const REDACTED: &str = "[redacted]";
/// The suffix of a truncated text.
pub const CUT: &str = " …";
/// The Base64 forms of shorter values would also occur in harmless words.
const MIN_BASE64_BYTES: usize = 6;
/// The shortest prefix of a secret that is redacted at the end of a truncated text, in characters.
const MIN_PREFIX: usize = 4;
/// The characters examined per text: a few milliseconds, and enough for a few thousand values.
const BUDGET: usize = 1_000_000;
/// The cost of comparing a character in all its encodings.
const COMPARISON_COST: usize = 20;

/// The text without these [values](without_values) and without the logins in its URLs. If the
/// search would take too long, the whole text is hidden.
pub fn without_secrets(text: &str, values: &[String]) -> String {
    find(text, values, BUDGET).map_or_else(
        || REDACTED.to_owned(),
        |found| without_logins(&hide(text, found)),
    )
}

/// The text without these values, however long the search takes.
///
/// A value is also found percent-encoded, as in a URL, escaped, as in JSON, in Base64, without its
/// line breaks, and where the text was cut in the middle of it.
pub fn without_values(text: &str, values: &[String]) -> String {
    find(text, values, usize::MAX).map_or_else(|| REDACTED.to_owned(), |found| hide(text, found))
}

fn hide(text: &str, mut found: Vec<(usize, usize)>) -> String {
    found.sort_unstable();
    let (mut clean, mut copied) = (String::new(), 0);
    for (start, end) in found {
        if start >= copied {
            clean.extend([&text[copied..start], REDACTED]);
        }
        copied = copied.max(end);
    }
    clean + &text[copied..]
}

/// The text without `user:password@` in its URLs. A password that is not encoded may itself contain
/// `/` and `@`.
pub fn without_logins(text: &str) -> String {
    let mut parts = text.split("://");
    let mut clean = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part
            .find(|c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '`' | '<' | '>'))
            .unwrap_or(part.len());
        let login = part[..end]
            .rfind('@')
            .filter(|at| part[..*at].contains(':') || !part[..*at].contains('/'));
        clean.push_str("://");
        if login.is_some() {
            clean.push_str(REDACTED);
        }
        clean.push_str(&part[login.unwrap_or(0)..]);
    }
    clean
}

/// The text without the secrets of the forms `name=value`, `name: value` and `Bearer value`.
///
/// Messages also put a colon before their cause, so only a [certain](Certainty::Certain) word hides what follows a
/// colon. A broker's error code, such as `TOPIC_AUTHORIZATION_FAILED`, names no secret.
pub fn without_named_secrets(text: &str) -> String {
    let mut hide_next = false;
    let words = text.split(' ').map(|word| {
        let is_value = hide_next && !word.is_empty() && !word.eq_ignore_ascii_case("bearer");
        let is_error_code = word.ends_with("_FAILED:");
        let is_name = !is_error_code && secret_words::anywhere(word) == Some(Certainty::Certain);
        let name_length = word.find(['=', ':']).map(|at| at + 1);
        hide_next = match name_length {
            Some(length) => is_name && length == word.len(),
            None => word.to_lowercase().ends_with("bearer"),
        };
        match name_length {
            _ if is_value => REDACTED.to_owned(),
            Some(length) if is_name && !hide_next => format!("{}{REDACTED}", &word[..length]),
            _ => word.to_owned(),
        }
    });
    without_assigned_secrets(&words.collect::<Vec<_>>().join(" "))
}

/// The text without the value of each `name=value` whose name ends with a word for a secret.
///
/// If the word only [possibly](Certainty::Possible) names a secret, the value must have both letters and digits.
/// So `sort_key=created_at` stays.
pub fn without_assigned_secrets(text: &str) -> String {
    let is_outside_name = |c: char| !c.is_ascii_alphanumeric() && !"_-.".contains(c);
    let (mut clean, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once('=') {
        clean.extend([before, "="]);
        rest = after;
        let name = before.rsplit(is_outside_name).next().unwrap_or_default();
        let Some(certainty) = secret_words::at_end(name) else {
            continue;
        };
        let (quote, value) = leading_value(after);
        let has = |is: fn(&u8) -> bool| value.as_bytes().iter().any(is);
        let is_secret = certainty > Certainty::Possible
            || has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic);
        if is_secret && !value.is_empty() && !after[quote.len()..].starts_with(REDACTED) {
            clean.extend([quote, REDACTED]);
            rest = &after[quote.len() + value.len()..];
        }
    }
    clean + rest
}

/// Returns the opening quote, if any, and the value with which a text begins.
fn leading_value(text: &str) -> (&str, &str) {
    let mut quotes = ["\\\"", "\"", "'"].into_iter();
    let quote = quotes
        .find(|quote| text.starts_with(quote))
        .unwrap_or_default();
    let value = &text[quote.len()..];
    let end = match quote {
        "" => value.find(|c: char| c.is_whitespace() || "\"',;&)}]".contains(c)),
        quote => value.find(quote).or_else(|| value.find('\n')),
    };
    (quote, &value[..end.unwrap_or(value.len())])
}

/// Returns the byte ranges of the values, or `None` if the budget runs out.
///
/// All are searched in the original text: a value that is part of [`REDACTED`] would otherwise make
/// the text grow with each replacement.
fn find(text: &str, values: &[String], mut budget: usize) -> Option<Vec<(usize, usize)>> {
    let mut found = Vec::new();
    for value in values {
        let Some(first) = value.chars().next() else {
            continue;
        };
        budget = budget.checked_sub(text.len())?;
        if (MIN_BASE64_BYTES..=text.len()).contains(&value.len()) {
            for form in base64_forms(value) {
                found.extend(
                    text.match_indices(&form)
                        .map(|(start, _)| (start, start + form.len())),
                );
            }
        }
        let may_start = |c| c == first || matches!(c, '%' | '\\' | '+') || first.is_control();
        for (start, _) in text.match_indices(may_start) {
            let end = after(&text[start..], value, &mut budget).map(|rest| text.len() - rest.len());
            if budget == 0 {
                return None;
            }
            // A value of control characters alone also matches the empty text.
            found.extend(end.filter(|end| *end > start).map(|end| (start, end)));
        }
    }
    Some(found)
}

/// The Base64 forms of a value, one for each of the three byte alignments.
fn base64_forms(value: &str) -> [String; 3] {
    [0, 1, 2].map(|before: usize| {
        let bytes = [&[0; 2][..before], value.as_bytes()].concat();
        // Keep only the characters that do not depend on the neighbouring bytes.
        let (first, last) = ((before * 8).div_ceil(6), bytes.len() * 8 / 6);
        BASE64_STANDARD.encode(bytes)[first..last].to_owned()
    })
}

/// Returns the rest of `text` if it starts with `value`.
fn after<'a>(text: &'a str, value: &str, budget: &mut usize) -> Option<&'a str> {
    // A `%` may be a literal or start an escape, so a match can continue at several positions.
    let mut places = vec![text];
    for (found, character) in value.chars().enumerate() {
        if found >= MIN_PREFIX && places.contains(&CUT) {
            return Some(CUT);
        }
        *budget = budget.saturating_sub(COMPARISON_COST * places.len());
        places = places
            .into_iter()
            .flat_map(|text| after_character(text, character))
            .collect();
        places.sort_unstable_by_key(|text| text.len());
        places.dedup_by_key(|text| text.len());
        if places.is_empty() || *budget == 0 {
            return None;
        }
    }
    places.first().copied()
}

/// Returns the rest of `text` for each encoding of `character` that it starts with.
fn after_character(text: &str, character: char) -> impl Iterator<Item = &str> {
    let is_break = character.is_control();
    let ways = [
        text.strip_prefix(character),
        after_percent_encoded(text, character),
        after_escaped(text, character),
        text.strip_prefix('+').filter(|_| character == ' '),
        // Line breaks may have been removed or replaced with spaces.
        Some(text).filter(|_| is_break),
        text.strip_prefix(' ').filter(|_| is_break),
    ];
    ways.into_iter().flatten()
}

fn after_percent_encoded(text: &str, character: char) -> Option<&str> {
    character
        .encode_utf8(&mut [0; 4])
        .bytes()
        .try_fold(text, |text, byte| {
            let (digits, rest) = text.strip_prefix('%')?.split_at_checked(2)?;
            (u8::from_str_radix(digits, 16) == Ok(byte)).then_some(rest)
        })
}

fn after_escaped(text: &str, character: char) -> Option<&str> {
    let short = match character {
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\u{8}' => 'b',
        '\u{c}' => 'f',
        '"' | '\'' | '\\' | '/' => character,
        _ => return after_code_units(text, character),
    };
    let escaped = text
        .strip_prefix('\\')
        .and_then(|text| text.strip_prefix(short));
    escaped.or_else(|| after_code_units(text, character))
}

/// Strips a character that is escaped like `\u0040`.
fn after_code_units(text: &str, character: char) -> Option<&str> {
    character
        .encode_utf16(&mut [0; 2])
        .iter()
        .try_fold(text, |text, unit| {
            let (digits, rest) = text.strip_prefix("\\u")?.split_at_checked(4)?;
            (u16::from_str_radix(digits, 16) == Ok(*unit)).then_some(rest)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_redacted_in_every_encoding() {
        let value = "p@ss \"é\"/100%25\nsecond\\line";
        for written in [
            value,
            "p%40ss%20%22%C3%A9%22%2f100%2525%0Asecond%5Cline",
            "p%40ss+%22%c3%a9%22/100%2525%0asecond%5cline",
            r#"p@ss \"é\"/100%25\nsecond\\line"#,
            r#"p@ss \"\u00e9\"\/100%25\nsecond\\line"#,
            "p@ss \"é\"/100%25second\\line",
            "p@ss \"é\"/100%25 second\\line",
        ] {
            let text = without_secrets(&format!("no ({written}): {written}!"), &[value.to_owned()]);
            assert_eq!(text, "no ([redacted]): [redacted]!", "{written}");
        }
        assert_eq!(
            without_secrets("p@ss by", &[value.to_owned(), String::new()]),
            "p@ss by"
        );
    }

    #[test]
    fn named_secrets_are_redacted() {
        for text in [
            "apikey=* refused",
            "X-Api-Key: * refused",
            "passphrase: * refused",
            "DB_PASS='*' PWD=\"*\" dsn=*",
            r#"{"log":"cookie=\"*\" sent"}"#,
            "GET https://host/path?X-Amz-Signature=*&n=1",
            "credentials=*, client_key=*, key_id=*, headers=*",
        ] {
            let clean = without_named_secrets(&text.replace('*', "hunter2"));
            assert_eq!(clean, text.replace('*', REDACTED));
            assert_eq!(without_named_secrets(&clean), clean);
        }
    }

    #[test]
    fn a_name_after_a_name_still_hides_its_value() {
        let clean = without_named_secrets("api_key: password: hunter2 is wrong");
        assert_eq!(clean, "api_key: [redacted] [redacted] is wrong");
    }

    #[test]
    fn ordinary_uses_of_secret_words_are_not_redacted() {
        for text in [
            r#"failed to call webhook: Post "https://policy-webhook.svc:443/validate": timeout"#,
            "invalid credentials: the role does not exist",
            "invalid signature: the clock is wrong",
            "sort_key: column created_at does not exist",
            "sort_key=created_at primary_key=\"id\" key=42 key=",
            "topologyKey=kubernetes.io/hostname passive=true",
            "headers: expected a map",
            "TOPIC_AUTHORIZATION_FAILED: user app may not Read topic orders",
        ] {
            assert_eq!(without_named_secrets(text), text);
        }
    }

    #[test]
    fn truncated_secret_is_redacted() {
        let value =
            ["-----BEGIN PRIVATE KEY-----\nMIIE\nabcd\n-----END PRIVATE KEY-----\n".to_owned()];
        let cut = "cannot read -----BEGIN PRIVATE KEY----- MIIE …";
        assert_eq!(without_secrets(cut, &value), "cannot read [redacted] …");
        assert_eq!(
            without_secrets("one two …", &["two three".to_owned()]),
            "one two …",
            "three letters reveal nothing"
        );
    }

    #[test]
    fn url_credentials_are_redacted() {
        for (text, clean) in [
            (
                "postgres://app:p%40ss@db:5432/x failed",
                "postgres://[redacted]@db:5432/x failed",
            ),
            (
                "\"redis://:p@ss/w@cache\" and amqp://a:b@c",
                "\"redis://[redacted]@cache\" and amqp://[redacted]@c",
            ),
            (
                "https://token@example.org/x",
                "https://[redacted]@example.org/x",
            ),
            (
                "https://example.org/@somebody",
                "https://example.org/@somebody",
            ),
            (
                "http://db:5432/x by a@example.org",
                "http://db:5432/x by a@example.org",
            ),
        ] {
            assert_eq!(without_secrets(text, &[]), clean);
        }
    }

    #[test]
    fn redaction_work_is_bounded() {
        assert_eq!(
            without_secrets("no login", &["\u{1}".repeat(4)]),
            "no[redacted]login"
        );
        let parts: Vec<String> = ["reda", "cted"]
            .repeat(100)
            .into_iter()
            .map(str::to_owned)
            .collect();
        assert_eq!(without_secrets("a reda b", &parts), "a [redacted] b");
        let text = "password-1 was refused ".repeat(12);
        let many: Vec<String> = (0..60_000).map(|nth| format!("password-{nth}")).collect();
        assert_eq!(without_secrets(&text, &many), REDACTED);
        assert_eq!(
            without_secrets(&text, &["\u{1}".repeat(1 << 20) + "x"]),
            REDACTED
        );
    }

    #[test]
    fn values_that_overlap_are_hidden_together() {
        let values = ["abcd", "cdefgh"].map(str::to_owned);
        assert_eq!(without_secrets("1 abcdefgh 2", &values), "1 [redacted] 2");
    }
}
