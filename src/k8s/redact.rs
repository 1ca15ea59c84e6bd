//! Prepares external text for a status: truncated, without control characters and without secrets.

use rivven_broker_client::redact::without_named_secrets;

use crate::broker::without_secrets;

/// The maximum length of a message, in characters.
const MAX_MESSAGE: usize = 600;
/// The maximum length of a log excerpt, in characters.
const MAX_LOG: usize = 200;
/// The markers of an error in a log line.
const FAILURES: [&str; 6] = ["ERROR", "FATAL", "panicked at", "Error:", "error:", "fatal"];
/// The log levels that do not explain an exit.
const ROUTINE: [&str; 4] = ["TRACE", "DEBUG", "INFO", "WARN"];

/// Returns the last error in a log, with its continuation lines. A killed program logs no error,
/// and its routine lines would explain nothing.
pub(crate) fn last_error(log: &str) -> String {
    last_error_within(log, MAX_LOG)
}

/// Like [`last_error`], with room for the cause and the remedy that `rivven-backup` reports.
pub(crate) fn last_error_of_job(log: &str) -> String {
    last_error_within(log, MAX_MESSAGE)
}

fn last_error_within(log: &str, limit: usize) -> String {
    let lines: Vec<String> = log
        .lines()
        .map(plain)
        .filter(|line| !line.is_empty())
        .collect();
    let is_routine = |line: &&String| line.split(' ').take(3).any(|word| ROUTINE.contains(&word));
    let is_failure =
        |line: &String| FAILURES.iter().any(|start| line.contains(start)) && !is_routine(&line);
    let from = lines
        .iter()
        .rposition(is_failure)
        .or_else(|| lines.iter().rposition(|line| !is_routine(&line)));
    let belongs = |line: &&String| !is_routine(line) && !line.starts_with("note: run with");
    let words: Vec<&str> = lines[from.unwrap_or(lines.len())..]
        .iter()
        .filter(belongs)
        .map(String::as_str)
        .collect();
    let clean = redact(&words.join(" | "), &[]);
    if clean.chars().count() <= limit {
        return clean;
    }
    let cut: String = clean.chars().take(limit).collect();
    // Cut between words, because half a secret could not be recognised as one.
    let whole = cut
        .rsplit_once([' ', ',', '"'])
        .map_or("", |(whole, _)| whole);
    format!("{whole} …")
}

/// Strips the timestamp and ANSI colours from a log line.
fn plain(line: &str) -> String {
    let mut parts = line.split('\u{1b}');
    let first = parts.next().unwrap_or_default().to_owned();
    // After an escape comes `[`, numbers, and a letter.
    let text = parts.fold(first, |text, part| {
        text + part
            .split_once(|c: char| c.is_ascii_alphabetic())
            .map_or("", |(_, rest)| rest)
    });
    let text: String = text.chars().filter(|c| !c.is_control()).collect();
    let text = text.trim();
    match text.split_once(' ') {
        Some((time, rest))
            if time.starts_with(|c: char| c.is_ascii_digit()) && time.contains(':') =>
        {
            rest.trim_start().to_owned()
        }
        _ => text.to_owned(),
    }
}

/// Redacts `values` and anything that looks like a secret, and truncates the text for a status.
pub(crate) fn sanitize(words: &str, values: &[String]) -> String {
    redact(words, values).chars().take(MAX_MESSAGE).collect()
}

/// Redacts `values`, and secrets of the forms `key=value`, `key: value` and `Bearer value`.
fn redact(text: &str, values: &[String]) -> String {
    without_named_secrets(&without_secrets(text, values))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted() {
        assert_eq!(
            redact("RIVVEN_CLUSTER_AUTH_TOKEN=abc failed", &[]),
            "RIVVEN_CLUSTER_AUTH_TOKEN=[redacted] failed"
        );
        assert_eq!(
            redact("password: hunter2 wrong", &[]),
            "password: [redacted] wrong"
        );
        assert_eq!(
            redact("Authorization: Bearer abc", &[]),
            "Authorization: Bearer [redacted]"
        );
        assert_eq!(
            redact("sent Bearer abc to peer", &[]),
            "sent Bearer [redacted] to peer"
        );
        assert_eq!(redact("nothing here", &[]), "nothing here");
        let values = ["https://hooks/T0/s3cret".to_owned(), "s3cret".to_owned()];
        assert_eq!(
            sanitize("url (https://hooks/T0/s3cret): s3cret", &values),
            "url ([redacted]): [redacted]"
        );
        assert_eq!(
            sanitize("GET /?key=s3cret%21 refused", &["s3cret!".to_owned()]),
            "GET /?key=[redacted] refused",
            "as a URL has it"
        );
    }

    #[test]
    fn a_secret_word_counts_anywhere_in_a_name() {
        for word in ["token", "password", "secret", "authorization", "bearer"] {
            let text = |value| format!("my{word}s={value} {}_2: {value}", word.to_uppercase());
            assert_eq!(sanitize(&text("abc"), &[]), text("[redacted]"));
        }
    }

    #[test]
    fn a_log_is_quoted_by_the_last_line_that_matters() {
        let killed = "2026-12-18T19:00:01.5Z DEBUG rivvend: heartbeat\n2026-12-18T19:00:02.5Z  INFO rivvend: flushed 3 segments";
        assert_eq!(last_error(killed), "", "who is killed says nothing of it");
        let coloured =
            "\u{1b}[2m2026-12-18T19:00:01.5Z\u{1b}[0m \u{1b}[31mERROR\u{1b}[0m rivvend: disk full";
        assert_eq!(
            last_error(&format!("{coloured}\n{killed}")),
            "ERROR rivvend: disk full"
        );
        let chain = "Error: cannot start\n\nCaused by:\n    address in use";
        assert_eq!(
            last_error(&format!("{killed}\n{chain}")),
            "Error: cannot start | Caused by: | address in use"
        );
        let panic = "thread 'main' panicked at src/main.rs:5:9:\nno such option\nnote: run with `RUST_BACKTRACE=1`";
        assert_eq!(
            last_error(panic),
            "thread 'main' panicked at src/main.rs:5:9: | no such option"
        );
        assert_eq!(
            last_error("starting\nunknown argument --frobnicate"),
            "unknown argument --frobnicate"
        );
        assert_eq!(last_error(""), "");
    }

    #[test]
    fn log_is_truncated_at_a_word_boundary() {
        assert_eq!(
            last_error(&"x".repeat(5000)),
            " …",
            "one word that is too long"
        );
        let cut = last_error(&format!(
            "{} url=https://hooks/s3cret",
            "x".repeat(MAX_LOG - 12)
        ));
        assert_eq!(cut, format!("{} …", "x".repeat(MAX_LOG - 12)));
        assert_eq!(
            last_error("login failed: password=hunter2"),
            "login failed: password=[redacted]"
        );
    }
}
