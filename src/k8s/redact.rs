//! What others say, fit for a status: short, without control characters, without secrets.

use crate::broker::without_secrets;

/// How many characters are kept of what somebody says.
const CHARACTERS: usize = 600;
/// How many characters are kept of a log.
const OF_A_LOG: usize = 200;
/// Words after which a value is taken out.
const SECRETS: [&str; 5] = ["token", "password", "secret", "authorization", "bearer"];
/// How programs begin to say what ended them.
const FAILURES: [&str; 6] = ["ERROR", "FATAL", "panicked at", "Error:", "error:", "fatal"];
/// The levels of lines that say nothing of an end.
const CHATTER: [&str; 4] = ["TRACE", "DEBUG", "INFO", "WARN"];

/// What a log says of the end of its program: the last failure, with the lines that belong to it. A
/// program that was killed says nothing of it, and what it was busy with explains nothing.
pub(crate) fn last_error(log: &str) -> String {
    let lines: Vec<String> = log
        .lines()
        .map(plain)
        .filter(|line| !line.is_empty())
        .collect();
    let is_chatter = |line: &&String| line.split(' ').take(3).any(|word| CHATTER.contains(&word));
    let is_failure =
        |line: &String| FAILURES.iter().any(|start| line.contains(start)) && !is_chatter(&line);
    let from = lines
        .iter()
        .rposition(is_failure)
        .or_else(|| lines.iter().rposition(|line| !is_chatter(&line)));
    let belongs = |line: &&String| !is_chatter(line) && !line.starts_with("note: run with");
    let words: Vec<&str> = lines[from.unwrap_or(lines.len())..]
        .iter()
        .filter(belongs)
        .map(String::as_str)
        .collect();
    let clean = redact(&words.join(" | "), &[]);
    if clean.chars().count() <= OF_A_LOG {
        return clean;
    }
    let cut: String = clean.chars().take(OF_A_LOG).collect();
    // No word in part: of half a secret nobody could tell that it is one.
    let whole = cut
        .rsplit_once([' ', ',', '"'])
        .map_or("", |(whole, _)| whole);
    format!("{whole} …")
}

/// A log line without its time and without the colours of a terminal.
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

/// The words without these values and without what looks like a secret, and no longer than a status
/// takes.
pub(crate) fn sanitize(words: &str, values: &[String]) -> String {
    redact(words, values).chars().take(CHARACTERS).collect()
}

/// The text without these values, and without what follows the name of a secret: in `key=value`,
/// `key: value` and `Bearer value`.
fn redact(text: &str, values: &[String]) -> String {
    let text = without_secrets(text, values);
    let mut hide_next = false;
    let words = text.split(' ').map(|word| {
        if std::mem::take(&mut hide_next) && !word.is_empty() {
            hide_next = word.eq_ignore_ascii_case("bearer");
            return if hide_next {
                word.to_owned()
            } else {
                "[redacted]".to_owned()
            };
        }
        let lower = word.to_lowercase();
        if !SECRETS.iter().any(|secret| lower.contains(secret)) {
            return word.to_owned();
        }
        match word.find(['=', ':']) {
            Some(at) if at + 1 < word.len() => format!("{}[redacted]", &word[..=at]),
            Some(_) => {
                hide_next = true;
                word.to_owned()
            }
            None => {
                hide_next = lower.ends_with("bearer");
                word.to_owned()
            }
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_taken_out() {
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
    fn what_is_cut_off_is_no_half_of_a_word() {
        assert_eq!(
            last_error(&"x".repeat(5000)),
            " …",
            "one word that is too long"
        );
        let cut = last_error(&format!(
            "{} url=https://hooks/s3cret",
            "x".repeat(OF_A_LOG - 12)
        ));
        assert_eq!(cut, format!("{} …", "x".repeat(OF_A_LOG - 12)));
        assert_eq!(
            last_error("login failed: password=hunter2"),
            "login failed: password=[redacted]"
        );
    }
}
