//! Removes secrets from error messages, because servers and libraries quote what they were given.

use percent_encoding::percent_decode_str;
use reqwest::Url;
use rivven_broker_client::redact::without_values;
use rivven_contract::secret_words::{self, Certainty};
use rivven_contract::trim::trim;
use serde_json::Value;

/// Shorter secrets are not replaced. They also occur within ordinary words, where the gaps would let a reader
/// guess them.
const MIN_SECRET_BYTES: usize = 4;
const MAX_MESSAGE_CHARS: usize = 1000;
const TRUNCATION_NOTE: &str = "… (the worker's log has the rest)";

pub(crate) struct Redactor {
    secrets: Vec<String>,
}

impl Redactor {
    /// Finds the secrets in the entry of a connector.
    pub(crate) fn new(entry: &Value) -> Self {
        let mut secrets = Vec::new();
        collect(entry, false, &mut secrets);
        Self { secrets }
    }

    /// Like [`Self::full_message`], but short enough for a status.
    pub(crate) fn message(&self, error: &anyhow::Error) -> String {
        let full_message = self.full_message(error);
        if full_message.chars().count() <= MAX_MESSAGE_CHARS {
            return full_message;
        }
        let kept = full_message
            .chars()
            .take(MAX_MESSAGE_CHARS - TRUNCATION_NOTE.len());
        kept.chain(TRUNCATION_NOTE.chars()).collect()
    }

    /// The error and its causes on one line.
    pub(crate) fn full_message(&self, error: &anyhow::Error) -> String {
        let mut message = error.to_string();
        for cause in error.chain().skip(1).map(ToString::to_string) {
            if !message.contains(&cause) {
                message.extend([": ", &cause]);
            }
        }
        let words: Vec<_> = without_values(&message, &self.secrets)
            .split_whitespace()
            .map(without_login_and_query)
            .collect();
        words.join(" ")
    }
}

fn collect(value: &Value, is_secret: bool, secrets: &mut Vec<String>) {
    match value {
        Value::String(text) if is_secret && trim(text).len() >= MIN_SECRET_BYTES => {
            // A value from a Secret often ends with a line break. Connectors trim it before they send it, so
            // a server would quote it without.
            secrets.push(trim(text).to_owned());
        }
        Value::String(text) => {
            let url = Url::parse(trim(text).trim_start_matches("jdbc:")).ok();
            if let Some(password) = url.as_ref().and_then(Url::password) {
                let password = percent_decode_str(password).decode_utf8_lossy();
                collect(&password.into(), true, secrets);
            }
        }
        Value::Object(settings) => {
            for (name, value) in settings {
                collect(value, is_secret || is_secret_setting(name, value), secrets);
            }
        }
        _ => {}
    }
}

/// Whether a setting is secret, including all values nested in it.
fn is_secret_setting(name: &str, value: &Value) -> bool {
    match secret_words::at_end(name) {
        // Such a word also names sections of ordinary settings, like a webhook's `signature`.
        Some(Certainty::Likely) => value.is_string(),
        Some(Certainty::Certain | Certainty::Possible) => true,
        None => false,
    }
}

fn without_login_and_query(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else {
        return word.to_owned();
    };
    let rest = rest.split_once('?').map_or(rest, |(before, _)| before);
    let rest = rest.rsplit_once('@').map_or(rest, |(_, after)| after);
    format!("{scheme}://{rest}")
}
