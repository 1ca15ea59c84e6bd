//! Splits SQL into words, names, strings and punctuation.

use std::fmt::{self, Display, Formatter};

/// Far more than any DDL statement has. For other statements, only the beginning matters.
const MAX_TOKENS: usize = 100_000;
const ANSI_QUOTES: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;

#[derive(PartialEq)]
pub(super) enum Token {
    /// A keyword, a number, or a name without quotes.
    Word(String),
    Quoted(String),
    Text(String),
    Sign(char),
}

/// The tokens that have not been read.
#[derive(Clone, Copy)]
pub(super) struct Tokens<'a>(pub(super) &'a [Token]);

pub(super) fn split(mut sql: &str, sql_mode: u64) -> Vec<Token> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii();
    let mut tokens = Vec::new();
    let mut in_comment = false;
    while let Some(first) = sql.chars().next()
        && tokens.len() < MAX_TOKENS
    {
        let is_line_comment = sql
            .strip_prefix("--")
            .is_some_and(|rest| !rest.starts_with(|c: char| c > ' '));
        if first <= ' ' {
            sql = &sql[1..];
        // The server executes `/*!` comments. If it skips one, it logs the comment without the `!`.
        } else if let Some(rest) = sql.strip_prefix("/*!").or(sql.strip_prefix("/*M!")) {
            sql = rest.trim_start_matches(|c: char| c.is_ascii_digit());
            in_comment = true;
        } else if in_comment && let Some(rest) = sql.strip_prefix("*/") {
            sql = rest;
            in_comment = false;
        } else if let Some(rest) = sql.strip_prefix("/*") {
            sql = rest.split_once("*/").map_or("", |(_, rest)| rest);
        } else if is_line_comment || first == '#' {
            sql = sql.split_once('\n').map_or("", |(_, rest)| rest);
        } else if matches!(first, '`' | '"' | '\'') {
            let is_name = first == '`' || (first == '"' && sql_mode & ANSI_QUOTES != 0);
            let has_escapes = !is_name && sql_mode & NO_BACKSLASH_ESCAPES == 0;
            let text;
            (text, sql) = quoted(&sql[1..], first, has_escapes);
            tokens.push(if is_name {
                Token::Quoted(text)
            } else {
                Token::Text(text)
            });
        } else if is_plain(first) {
            let word;
            (word, sql) = sql.split_at(sql.find(|c| !is_plain(c)).unwrap_or(sql.len()));
            tokens.push(Token::Word(word.to_owned()));
        } else {
            tokens.push(Token::Sign(first));
            sql = &sql[1..];
        }
    }
    tokens
}

/// The text up to the closing quote, and the rest.
fn quoted(sql: &str, quote: char, has_escapes: bool) -> (String, &str) {
    let mut text = String::new();
    let mut rest = sql.chars();
    while let Some(next) = rest.next() {
        if next == quote && !rest.as_str().starts_with(quote) {
            break;
        } else if next == quote || (next == '\\' && has_escapes) {
            text.extend(rest.next());
        } else {
            text.push(next);
        }
    }
    (text, rest.as_str())
}

impl Token {
    /// Whether the token is one of `choices`, a list of keywords or punctuation separated by `|`.
    pub(super) fn is(&self, choices: &str) -> bool {
        choices.split('|').any(|choice| match self {
            Self::Word(word) => word.eq_ignore_ascii_case(choice),
            Self::Sign(sign) => choice.strip_prefix(*sign) == Some(""),
            Self::Quoted(_) | Self::Text(_) => false,
        })
    }
}

/// Without quotes.
impl Display for Token {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(text) | Self::Quoted(text) | Self::Text(text) => text.fmt(formatter),
            Self::Sign(sign) => sign.fmt(formatter),
        }
    }
}

impl<'a> Tokens<'a> {
    /// Consumes a sequence of tokens such as `ADD INDEX|KEY`. Consumes nothing if it does not match.
    pub(super) fn eat(&mut self, pattern: &str) -> bool {
        let mut rest = self.0.iter();
        let fits = pattern
            .split(' ')
            .all(|choices| rest.next().is_some_and(|token| token.is(choices)));
        if fits {
            self.0 = rest.as_slice();
        }
        fits
    }

    pub(super) fn starts_with(mut self, pattern: &str) -> bool {
        self.eat(pattern)
    }

    pub(super) fn contains(self, pattern: &str) -> bool {
        (0..self.0.len()).any(|index| Self(&self.0[index..]).starts_with(pattern))
    }

    pub(super) fn has(self, choices: &str) -> bool {
        self.0.iter().any(|token| token.is(choices))
    }

    pub(super) fn identifier(&mut self) -> Option<&'a str> {
        let (Token::Word(name) | Token::Quoted(name), rest) = self.0.split_first()? else {
            return None;
        };
        self.0 = rest;
        Some(name)
    }

    /// Reads through the first of `choices` outside parentheses, and returns what is before it.
    pub(super) fn until(&mut self, choices: &str) -> Self {
        let mut depth = 0_usize;
        let end = self.0.iter().position(|token| {
            let is_end = depth == 0 && token.is(choices);
            depth = match token {
                Token::Sign('(') => depth + 1,
                Token::Sign(')') => depth.saturating_sub(1),
                _ => depth,
            };
            is_end
        });
        let (before, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest.get(1..).unwrap_or_default();
        Self(before)
    }

    /// The parts between the commas outside parentheses.
    pub(super) fn list(mut self) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || (!self.0.is_empty()).then(|| self.until(",")))
    }

    /// Reads a pair of parentheses, and returns what is in it.
    pub(super) fn parentheses(&mut self) -> Option<Self> {
        self.eat("(").then(|| self.until(")"))
    }
}
