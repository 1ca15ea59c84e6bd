//! Redacts secrets in free text. Known secrets are found by value, and others by the preceding key
//! or by their shape.

use rivven_broker_client::redact::{REDACTED, without_assigned_secrets, without_values};
use rivven_contract::secret_words::{self, Certainty};
use serde_json::Value;

/// The placeholder for a redacted value.
pub const OUT: &str = REDACTED;

/// Suffixes of keys that refer to a secret but do not hold it: `secretName`, `tokenFile`.
const ABOUT: [&str; 6] = ["file", "name", "path", "ref", "refs", "seconds"];

/// Whether a key with this name holds a secret.
pub fn names_a_secret(name: &str) -> bool {
    let name = secret_words::normalized(name);
    !ABOUT.iter().any(|end| name.ends_with(end))
        && secret_words::anywhere(&name) >= Some(Certainty::Likely)
}

/// Redacts secrets in text.
#[derive(Debug)]
pub struct Cleaner {
    known: Vec<String>,
}

impl Cleaner {
    /// Creates a cleaner that also redacts these values, also where they are encoded.
    pub fn new<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let known = values.map(str::to_owned).collect();
        Self { known }
    }

    /// The text without secrets.
    pub fn clean(&self, text: &str) -> String {
        let text = without_values(text, &self.known);
        opaque(&without_assigned_secrets(&named(&logins(&blocks(&text)))))
    }

    /// Redacts secrets in every string of an object.
    pub fn clean_all(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.clean(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.clean_all(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.clean_all(field)),
            _ => {}
        }
    }
}

/// Redacts PEM blocks, such as keys and certificates.
fn blocks(text: &str) -> String {
    let (mut clean, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, block)) = rest.split_once("-----BEGIN ") {
        clean.push_str(before);
        clean.push_str(OUT);
        let after = block
            .split_once("-----END ")
            .and_then(|(_, end)| end.split_once("-----"));
        rest = after.map_or("", |(_, after)| after);
    }
    clean + rest
}

/// Redacts the credentials in a URL: `postgres://user:password@host`.
fn logins(text: &str) -> String {
    let is_end = |c: char| c.is_whitespace() || "\"'<>".contains(c);
    let without = |word: &str| {
        let (colon, at) = (word.find(':')?, word.rfind('@')?);
        let start = word.find("://").map_or(0, |scheme| scheme + "://".len());
        // An image reference such as `name:tag@sha256:…` has the same shape.
        let is_login = colon < at && start < at && !word[at..].starts_with("@sha256:");
        is_login.then(|| format!("{}{OUT}{}", &word[..start], &word[at..]))
    };
    text.split_inclusive(is_end)
        .map(|word| without(word).unwrap_or_else(|| word.to_owned()))
        .collect()
}

/// Redacts the value after a key that names a secret: `password=…`, `"token": "…"`, `--api-key …`,
/// `Bearer …`.
fn named(text: &str) -> String {
    let is_of_a_name = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let (mut clean, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(start) = rest.find(is_of_a_name) {
        let length = rest[start..]
            .find(|c| !is_of_a_name(c))
            .unwrap_or(rest.len() - start);
        let (before, after) = rest.split_at(start + length);
        clean.push_str(before);
        rest = after;
        if let Some((gap, length)) = value_after(&before[start..], after) {
            clean.push_str(&after[..gap]);
            clean.push_str(OUT);
            rest = &after[gap + length..];
        }
    }
    clean + rest
}

/// If `name` names a secret, returns the byte offset and length of its value in `rest`.
fn value_after(name: &str, rest: &str) -> Option<(usize, usize)> {
    let is_scheme = name.eq_ignore_ascii_case("bearer");
    if !is_scheme && !names_a_secret(name) {
        return None;
    }
    let rest_of_name = rest.trim_start_matches(['"', '\'', '\\']);
    let value = match rest_of_name
        .trim_start_matches(' ')
        .strip_prefix([':', '='])
    {
        Some(value) => value.trim_start_matches(['=', '>', ' ']),
        None if is_scheme || name.starts_with('-') => {
            rest_of_name.strip_prefix(' ')?.trim_start_matches(' ')
        }
        None => return None,
    };
    let quote = ["\\\"", "\"", "'"]
        .into_iter()
        .find(|quote| value.starts_with(quote))
        .unwrap_or_default();
    let value = &value[quote.len()..];
    let is_end = |c: char| c.is_whitespace() || "\"',;&)}]".contains(c);
    let end = match quote {
        // `Authorization: Basic …`: the value has two words, the scheme and the secret.
        "" if name.to_ascii_lowercase().contains("authorization") => {
            value.find(['\n', '"', '\'', ','])
        }
        "" => value.find(is_end),
        "\\\"" => value.find(quote),
        quote => closing(value, quote),
    };
    let length = end.or_else(|| value.find('\n')).unwrap_or(value.len());
    (length > 0 && !value.starts_with(OUT)).then_some((rest.len() - value.len(), length))
}

/// Where a quoted text ends.
fn closing(text: &str, quote: &str) -> Option<usize> {
    let mut is_escaped = false;
    let ends = |(_, c): &(usize, char)| {
        let ends = !is_escaped && quote.contains(*c);
        is_escaped = !is_escaped && *c == '\\';
        ends
    };
    text.char_indices().find(ends).map(|(at, _)| at)
}

/// Redacts words that look random, such as keys and tokens.
fn opaque(text: &str) -> String {
    let is_of_one = |c: char| c.is_ascii_alphanumeric() || "+/_-".contains(c);
    let (mut clean, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(start) = rest.find(is_of_one) {
        let length = rest[start..]
            .find(|c| !is_of_one(c))
            .unwrap_or(rest.len() - start);
        let (before, after) = rest.split_at(start + length);
        let (before, word) = before.split_at(start);
        clean.push_str(before);
        // Image digests and container IDs are long, but not secret.
        let is_id = clean.ends_with("sha256:") || word.starts_with("//");
        clean.push_str(if is_mixed(word) || !is_id && is_long(word) {
            OUT
        } else {
            word
        });
        rest = after;
    }
    clean + rest
}

/// Whether a word alternates between uppercase, lowercase and digits more often than a name would.
fn is_mixed(word: &str) -> bool {
    let class = |c: &char| (c.is_ascii_lowercase(), c.is_ascii_uppercase());
    let letters: Vec<char> = word.chars().filter(char::is_ascii_alphanumeric).collect();
    let changes = letters
        .windows(2)
        .filter(|pair| class(&pair[0]) != class(&pair[1]))
        .count();
    let has = |is: fn(&char) -> bool| letters.iter().any(is);
    word.len() >= 16
        && has(char::is_ascii_uppercase)
        && has(char::is_ascii_digit)
        && changes * 10 >= word.len() * 3
}

/// Whether a word has as many consecutive letters and digits as a key. Kubernetes IDs have separators.
fn is_long(word: &str) -> bool {
    let is_key = |part: &str| {
        part.len() >= 32
            && part.contains(|c: char| c.is_ascii_digit())
            && part.contains(|c: char| c.is_ascii_alphabetic())
    };
    word.split(|c: char| !c.is_ascii_alphanumeric()).any(is_key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::ByteString;
    use serde_json::json;

    fn clean(text: &str) -> String {
        Cleaner::new(["s3cr3t-value"].into_iter()).clean(text)
    }

    #[test]
    fn values_of_credential_keys_are_redacted() {
        for (text, left) in [
            (
                "login with password=hunter2 failed",
                "login with password=[redacted] failed",
            ),
            (
                "password: hunter2, user: ann",
                "password: [redacted], user: ann",
            ),
            (
                r#"{"apiKey":"a b\"c","user":"ann"}"#,
                r#"{"apiKey":"[redacted]","user":"ann"}"#,
            ),
            (
                r#"body={\"token\": \"hunter2\", \"n\": 1}"#,
                r#"body={\"token\": \"[redacted]\", \"n\": 1}"#,
            ),
            (
                "DB_PASS='hunter 2' run --api-key hunter2 now",
                "DB_PASS='[redacted]' run --api-key [redacted] now",
            ),
            ("client_key=hunter2", "client_key=[redacted]"),
            ("Authorization: Basic aHU=", "Authorization: [redacted]"),
            ("sent bearer hunter2 to it", "sent bearer [redacted] to it"),
            (
                "GET /x?access_token=hunter2&n=1",
                "GET /x?access_token=[redacted]&n=1",
            ),
        ] {
            assert_eq!(clean(text), left);
        }
    }

    #[test]
    fn a_long_word_counts_anywhere_in_a_name_and_a_short_one_at_its_end() {
        let long = "access_key account_key api_key auth_key authorization connection_string cookie credential \
                    license_key passphrase passwd password private_key secret signature token webhook";
        let long = long.split(' ').map(|word| format!("my_{word}_2"));
        let short = ["dsn", "pass", "pwd"].map(|word| format!("my_{word}"));
        for name in long.chain(short) {
            assert!(names_a_secret(&name.to_uppercase()), "{name}");
            assert_eq!(clean(&format!("{name}: abc")), format!("{name}: {OUT}"));
        }
    }

    #[test]
    fn url_credentials_keys_and_known_values_are_redacted_anywhere() {
        for (text, left) in [
            (
                "to postgres://ann:hun/ter2@db:5432/x now",
                "to postgres://[redacted]@db:5432/x now",
            ),
            ("ann:hunter2@tcp(db:3306)/x", "[redacted]@tcp(db:3306)/x"),
            (
                "a\n-----BEGIN PRIVATE KEY-----\nMIIB\n-----END PRIVATE KEY-----\nb",
                "a\n[redacted]\nb",
            ),
            (
                "uses wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY there",
                "uses [redacted] there",
            ),
            ("key 0123456789abcdef0123456789abcdef", "key [redacted]"),
            ("it was xs3cr3t-valuex", "it was x[redacted]x"),
        ] {
            assert_eq!(clean(text), left);
        }
        for before in ["", "a", "ab", "abc"] {
            let text = json!(ByteString(
                format!("{before}s3cr3t-value and more").into_bytes()
            ));
            assert!(
                clean(text.as_str().unwrap_or_default()).contains(OUT),
                "{text}"
            );
        }
    }

    #[test]
    fn cluster_diagnostics_are_not_redacted() {
        for text in [
            "2026-12-18T19:00:00.123456789Z INFO rivven_operator: reconciled object.ref=RivvenCluster.v1alpha1.rivven.io/orders.default",
            "Secret rivven-orders-auth has no usable key token; delete it to have it made anew",
            "tls.secretName=rivven-orders-tls",
            "ghcr.io/hupe1980/rivven:0.0.22@sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
            "containerd://9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
            "0f1ed5a0-1f67-4a2c-9f0e-3d1b2a4c5e6f",
            "rivven-connect-orders-w1-5d4f8c7b9d-x2x4z",
            "NotSupportedByOperator",
            r#"{"key":"zone-1","topologyKey":"kubernetes.io/hostname"} sort_key=created_at"#,
            "cannot pull image: dial tcp 10.0.0.3:10250: i/o timeout",
        ] {
            assert_eq!(clean(text), text);
        }
    }
}
