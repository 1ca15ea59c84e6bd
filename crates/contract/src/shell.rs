//! Quotes the values in commands that people paste into a shell.
//!
//! The name of a Kubernetes object needs no quotes. Any other text can be chosen by whoever may edit an annotation,
//! write to a bucket or create a table, and an administrator would run what it contains.

/// Returns `text` as one word. Control characters are replaced, because quotes do not keep a terminal from acting on
/// them.
pub fn word(text: &str) -> String {
    let printable = text.replace(char::is_control, "?");
    // Only a NUL cannot be quoted, and that is a control character.
    shlex::try_quote(&printable)
        .unwrap_or_default()
        .into_owned()
}

/// Like [`word`], for the last argument of a command, which must not be taken for a flag.
pub fn last_argument(text: &str) -> String {
    let end_of_flags = if text.starts_with('-') { "-- " } else { "" };
    format!("{end_of_flags}{}", word(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_back_exactly_the_text() {
        for text in ["pv-1$(date)", "a b", "it's `x`", "$a'b\"", "", "ä;!"] {
            assert_eq!(shlex::split(&word(text)), Some(vec![text.to_owned()]));
        }
        assert_eq!(word("pv-1$(date)"), "'pv-1$(date)'");
    }

    #[test]
    fn names_and_times_stay_unquoted() {
        for text in ["pvc-1.a_b", "2026-01-31T12:00:00.5Z", "arn:aws:eks:x/y"] {
            assert_eq!(word(text), text);
        }
    }

    #[test]
    fn text_becomes_neither_a_flag_nor_a_control_character() {
        assert_eq!(last_argument("--force"), "-- --force");
        assert_eq!(word("a\nb\0"), "'a?b?'");
    }
}
