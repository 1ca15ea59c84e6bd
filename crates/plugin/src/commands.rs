//! Adds the user's flags to the kubectl commands in messages, so that they can be pasted.

use std::fmt::Write;
use std::sync::OnceLock;

use crate::server::Target;

/// The flags with which the user selected the API server and the namespace.
#[derive(Debug)]
struct Flags {
    /// `--kubeconfig` and `--context`.
    server: String,
    /// `-n`.
    namespace: String,
}

/// Set once, and used for all output.
static FLAGS: OnceLock<Flags> = OnceLock::new();

/// Records the user's flags, so that suggested commands target the same server and namespace.
pub fn aim(target: &Target) {
    let flag =
        |name: &str, value: Option<&str>| value.map(|value| format!("{name} {} ", quoted(value)));
    let file = target
        .kubeconfig
        .as_ref()
        .map(|file| file.to_string_lossy());
    let server = [
        flag("--kubeconfig", file.as_deref()),
        flag("--context", target.context.as_deref()),
    ];
    let server = server.into_iter().flatten().collect();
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
        namespace: format!("-n {} ", quoted(namespace)),
    };
    with_flags(text, &flags)
}

/// The length of the command at the start of a text.
fn length(text: &str) -> usize {
    let ends = ["`", "; ", ", ", ". ", " ("]
        .iter()
        .filter_map(|end| text.find(end));
    ends.min().unwrap_or(text.len())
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

fn with_flags(text: &str, flags: &Flags) -> String {
    let mut parts = text.split("kubectl ");
    let mut aimed = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // kubectl accepts flags only after the plugin's name.
        let (plugin, rest) = part.split_at(if part.starts_with("rivven ") {
            "rivven ".len()
        } else {
            0
        });
        let command = &rest[..length(rest)];
        let has_namespace = command
            .split(' ')
            .any(|word| matches!(word, "-n" | "--namespace" | "-A"));
        let namespace = if has_namespace { "" } else { &flags.namespace };
        let _ = write!(aimed, "kubectl {plugin}{}{namespace}{rest}", flags.server);
    }
    aimed
}

/// Quotes a word for a shell.
fn quoted(word: &str) -> String {
    let word = word.replace(char::is_control, "?");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+=,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_include_the_flags_that_the_user_passed() {
        let flags = Flags {
            server: format!("--context {} ", quoted("my $own")),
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
        assert_eq!(
            (quoted("arn:aws:eks:x/y"), quoted("a'b")),
            ("arn:aws:eks:x/y".to_owned(), r"'a'\''b'".to_owned())
        );
    }
}
