//! Adds the user's flags to the kubectl commands in messages, so that they can be pasted.

use std::fmt::Write;
use std::sync::OnceLock;

use rivven_contract::shell;

use crate::server::Target;

/// The flags with which the user selected the API server and the namespace.
#[derive(Debug)]
struct Flags {
    /// `--kubeconfig`, `--context`, `--as` and `--as-group`.
    server: String,
    /// `-n`.
    namespace: String,
}

/// Set once, and used for all output.
static FLAGS: OnceLock<Flags> = OnceLock::new();

/// Records the user's flags, so that suggested commands target the same server and namespace.
pub fn aim(target: &Target) {
    let flag = |name: &str, value: Option<&str>| {
        value.map(|value| format!("{name} {} ", shell::word(value)))
    };
    let file = target
        .kubeconfig
        .as_ref()
        .map(|file| file.to_string_lossy());
    let server = [
        flag("--kubeconfig", file.as_deref()),
        flag("--context", target.context.as_deref()),
        flag("--as", target.impersonate.as_deref()),
    ];
    let groups = target
        .as_group
        .iter()
        .map(|it| flag("--as-group", Some(it)));
    let server = server.into_iter().chain(groups).flatten().collect();
    let namespace = flag("-n", target.namespace.as_deref()).unwrap_or_default();
    FLAGS.get_or_init(|| Flags { server, namespace });
}

/// Adds the user's flags to the kubectl commands in `text`.
pub fn aimed(text: &str) -> String {
    FLAGS
        .get()
        .map_or_else(|| text.to_owned(), |flags| with_flags(text, flags))
}

/// Adds this namespace to the kubectl commands in `text` that have no namespace flag.
pub fn in_namespace(text: &str, namespace: &str) -> String {
    let flags = Flags {
        server: String::new(),
        namespace: format!("-n {} ", shell::word(namespace)),
    };
    with_flags(text, &flags)
}

/// Returns the positions of the characters of a command that are outside of its quotes.
fn unquoted(text: &str) -> impl Iterator<Item = usize> {
    let mut at = 0;
    std::iter::from_fn(move || {
        while let Some(length) = quotation(text, at) {
            at += length;
        }
        let position = at;
        at += text[at..].chars().next()?.len_utf8();
        Some(position)
    })
}

/// Returns the length of the quotation that begins at this position. A command can run into prose, in which an
/// apostrophe follows a letter, or is never closed.
fn quotation(text: &str, at: usize) -> Option<usize> {
    let mut rest = text[at..].char_indices();
    let (_, quote) = rest.next().filter(|(_, it)| matches!(it, '\'' | '"'))?;
    if text[..at].ends_with(char::is_alphanumeric) && !text[at + 1..].starts_with('^') {
        return None;
    }
    loop {
        match rest.next()? {
            (end, it) if it == quote => return Some(end + 1),
            (_, '\\') if quote == '"' => _ = rest.next(),
            _ => {}
        }
    }
}

/// The length of the command at the start of a text.
fn length(text: &str) -> usize {
    let is_end = |at: &usize| {
        ["`", "; ", ", ", ". ", " ("]
            .iter()
            .any(|end| text[*at..].starts_with(end))
    };
    unquoted(text).find(is_end).unwrap_or(text.len())
}

/// Splits a command at the spaces outside of its quotes.
pub fn words(command: &str) -> impl Iterator<Item = &str> {
    let spaces = unquoted(command).filter(|at| command[*at..].starts_with(char::is_whitespace));
    let mut start = 0;
    let words = spaces.chain([command.len()]).map(move |end| {
        let word = command[start..end].trim_start();
        start = end;
        word
    });
    words.filter(|it| !it.is_empty())
}

/// Splits a text into words and whole commands, each with its punctuation.
pub fn units(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        text = text.trim();
        let bare = text.trim_start_matches(['`', '(']);
        let least = if bare.starts_with("kubectl ") {
            text.len() - bare.len() + length(bare)
        } else {
            0
        };
        let end = text[least..]
            .find(char::is_whitespace)
            .map_or(text.len(), |more| least + more);
        let unit;
        (unit, text) = text.split_at(end);
        (!unit.is_empty()).then_some(unit)
    })
}

fn with_flags(mut text: &str, flags: &Flags) -> String {
    let mut aimed = String::new();
    while let Some((before, part)) = text.split_once("kubectl ") {
        // kubectl accepts flags only after the plugin's name.
        let rest = part.strip_prefix("rivven ").unwrap_or(part);
        let plugin = &part[..part.len() - rest.len()];
        let next = unquoted(rest).find(|at| rest[*at..].starts_with("kubectl "));
        let command;
        (command, text) = rest.split_at(length(rest).min(next.unwrap_or(usize::MAX)));
        let has_namespace = words(command).any(|word| matches!(word, "-n" | "--namespace" | "-A"));
        let namespace = if has_namespace { "" } else { &flags.namespace };
        let _ = write!(
            aimed,
            "{before}kubectl {plugin}{}{namespace}{command}",
            flags.server
        );
    }
    aimed + text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_include_the_flags_that_the_user_passed() {
        let flags = Flags {
            server: format!("--context {} ", shell::word("my $own")),
            namespace: "-n team ".to_owned(),
        };
        for (command, shown) in [
            (
                "See `kubectl get pods`.",
                "See `kubectl --context 'my $own' -n team get pods`.",
            ),
            (
                "kubectl get pods -A -l a=b",
                "kubectl --context 'my $own' get pods -A -l a=b",
            ),
            (
                "kubectl rivven status x",
                "kubectl rivven --context 'my $own' -n team status x",
            ),
            (
                "the kubectl-rivven of the release",
                "the kubectl-rivven of the release",
            ),
        ] {
            assert_eq!(with_flags(command, &flags), shown);
        }
    }

    #[test]
    fn a_quoted_word_is_never_split_or_changed() {
        let command = r#"kubectl rivven copy c s 'a, kubectl b (c' "it's  so"'; $x'"#;
        let text = format!("it's stale; run: {command}; the brokers' pods don't restart");
        assert_eq!(units(&text).nth(3), Some(&*format!("{command};")));
        assert_eq!(words(command).count(), 7);
        let aimed = text.replacen("rivven ", "rivven -n team ", 1);
        assert_eq!(in_namespace(&text, "team"), aimed);
        let prose = "kubectl get pods shows the broker's state, and the workers' too";
        assert_eq!(
            units(prose).next(),
            Some("kubectl get pods shows the broker's state,")
        );
    }
}
