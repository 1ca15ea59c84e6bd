//! Which settings of a connector are hidden in its errors.

#[path = "../../src/redact.rs"]
mod redact;

use anyhow::anyhow;
use serde_json::{Value, json};

/// Returns what a connector with this `config` reports of an error that quotes `quoted`.
fn reported(config: &Value) -> String {
    redact::Redactor::new(&json!({ "config": config })).message(&anyhow!("not quoted"))
}

#[test]
fn a_setting_that_ends_with_a_secret_word_is_hidden_with_all_that_it_contains() {
    for word in ["password", "token", "key", "key_id", "secret", "headers"] {
        for name in [word.to_owned(), format!("my_{word}"), format!("my{word}")] {
            for value in [json!("quoted"), json!({ "inner": "quoted" })] {
                assert_eq!(
                    reported(&json!({ &name: value })),
                    "not [redacted]",
                    "{name}"
                );
            }
        }
    }
}

#[test]
fn the_words_of_the_other_programs_hide_a_setting_too() {
    for name in [
        "passphrase",
        "API_KEY",
        "connection_string",
        "dsn",
        "cookie",
    ] {
        assert_eq!(
            reported(&json!({ name: "quoted" })),
            "not [redacted]",
            "{name}"
        );
    }
}

#[test]
fn other_settings_stay_in_the_message() {
    for config in [
        json!({ "key_header": "quoted" }),
        json!({ "token_header": "quoted" }),
        json!({ "password_path": "quoted" }),
        json!({ "signature": { "header": "quoted" } }),
    ] {
        assert_eq!(reported(&config), "not quoted", "{config}");
    }
}
