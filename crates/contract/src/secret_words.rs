//! The words that name a secret. The operator, the worker and the plugin all redact by this one list.
//!
//! Names are compared in lowercase and without punctuation, so `apikey` also stands for `API_KEY` and `api-key`.

use Certainty::{Certain, Likely, Possible};

/// How sure it is that a secret follows a word. Hiding too much makes a message useless, so a less certain word
/// needs more evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// The word often names something else, such as the column in `sort_key` or the `key` of a toleration.
    Possible,
    /// The word names a secret as a field, but also occurs in prose: `failed to call webhook: timeout`.
    Likely,
    /// The word has no other meaning.
    Certain,
}

const WORDS: [(&str, Certainty); 28] = [
    ("accesskey", Certain),
    ("accountkey", Certain),
    ("apikey", Certain),
    ("authkey", Certain),
    ("authorization", Certain),
    ("bearer", Certain),
    ("clientkey", Likely),
    ("connectionstring", Certain),
    ("cookie", Likely),
    ("credential", Likely),
    ("credentials", Likely),
    ("credentialsjson", Likely),
    ("dsn", Likely),
    ("headers", Possible),
    ("key", Possible),
    ("keyid", Possible),
    ("licensekey", Certain),
    ("pass", Likely),
    ("passphrase", Certain),
    ("passwd", Certain),
    ("password", Certain),
    ("privatekey", Certain),
    ("pwd", Likely),
    ("secret", Certain),
    ("secretkey", Certain),
    ("signature", Likely),
    ("token", Certain),
    ("webhook", Likely),
];

/// Shorter words also occur within unrelated ones, as `pass` does in `passive`.
const MIN_INNER_LETTERS: usize = 5;

/// Returns a name in lowercase and without punctuation.
pub fn normalized(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Returns the certainty of the word with which a name ends.
pub fn at_end(name: &str) -> Option<Certainty> {
    let name = normalized(name);
    highest(|word| name.ends_with(word))
}

/// Returns true if a setting with this name holds a credential. Some likely words also name other settings, as
/// `signature` names the scheme of a webhook.
pub fn is_credential(name: &str) -> bool {
    const AMBIGUOUS: [&str; 5] = ["credential", "dsn", "pass", "signature", "webhook"];
    let name = normalized(name);
    highest(|word| name.ends_with(word) && !AMBIGUOUS.contains(&word)) >= Some(Likely)
}

/// Returns the highest certainty of the words in a name. A short word counts only at the end.
pub fn anywhere(name: &str) -> Option<Certainty> {
    let name = normalized(name);
    highest(|word| name.ends_with(word) || word.len() >= MIN_INNER_LETTERS && name.contains(word))
}

fn highest(matches: impl Fn(&str) -> bool) -> Option<Certainty> {
    let found = WORDS.iter().filter(|(word, _)| matches(word));
    found.map(|(_, certainty)| *certainty).max()
}
