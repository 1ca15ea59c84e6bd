//! Serializes the worker's config file so that it survives environment substitution.
//!
//! Before parsing, the released worker replaces every `${NAME}` and `${NAME:-default}` anywhere in
//! the file with the raw value. So every string is double-quoted printable ASCII with `$` written
//! as `\x24`, and only intended placeholders match. Values of environment variables are escaped in
//! the same way, but their quotes are in the file.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::Value;

/// A value of the worker's file.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// A literal value.
    Plain(Value),
    /// Taken from the environment: a string, or a number if `bare`.
    Variable {
        /// Name of the variable.
        name: String,
        /// The placeholder is not quoted.
        bare: bool,
    },
    /// A mapping.
    Map(BTreeMap<String, Node>),
}

impl From<Value> for Node {
    fn from(value: Value) -> Self {
        match value {
            Value::Object(map) => Self::Map(
                map.into_iter()
                    .map(|(key, value)| (key, value.into()))
                    .collect(),
            ),
            other => Self::Plain(other),
        }
    }
}

impl Node {
    /// The value at a path, if there is one.
    pub fn at(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |node, key| match node {
            Self::Map(map) => map.get(*key),
            _ => None,
        })
    }

    pub(super) fn has_variable(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Variable { .. } => true,
            Self::Map(map) => map.values().any(Self::has_variable),
        }
    }

    /// Sets the value at a path, replacing any node on the path that is not a map.
    pub fn put(&mut self, path: &[&str], value: Self) {
        let Some((first, rest)) = path.split_first() else {
            *self = value;
            return;
        };
        if !matches!(self, Self::Map(_)) {
            *self = Self::Map(BTreeMap::new());
        }
        if let Self::Map(map) = self {
            map.entry((*first).to_owned())
                .or_insert_with(|| Self::Map(BTreeMap::new()))
                .put(rest, value);
        }
    }

    /// Merges `over` into this node recursively. Its values take precedence.
    pub fn overlay(&mut self, over: Self) {
        match (self, over) {
            (Self::Map(map), Self::Map(over)) => {
                for (key, value) in over {
                    match map.get_mut(&key) {
                        Some(node) => node.overlay(value),
                        None => drop(map.insert(key, value)),
                    }
                }
            }
            (node, over) => *node = over,
        }
    }
}

/// Serializes a config file.
pub fn file(node: &Node) -> String {
    let mut out = String::new();
    write(node, 0, &mut out);
    out.push('\n');
    out
}

/// Escapes a string for a double-quoted YAML scalar.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        let code = u32::from(c);
        let _ = match c {
            '"' | '\\' => write!(out, "\\{c}"),
            '\n' => write!(out, "\\n"),
            '$' => write!(out, "\\x24"),
            ' '..='~' => out.write_char(c),
            _ if code <= 0xff => write!(out, "\\x{code:02x}"),
            _ if code <= 0xffff => write!(out, "\\u{code:04x}"),
            _ => write!(out, "\\U{code:08x}"),
        };
    }
    out
}

/// Reverses [`escaped`].
pub(crate) fn unescaped(text: &[u8]) -> Option<String> {
    let (mut chars, mut out) = (str::from_utf8(text).ok()?.chars(), String::new());
    while let Some(c) = chars.next() {
        let escape = if c == '\\' { chars.next() } else { None };
        let mut hex = |digits| {
            let code: String = chars.by_ref().take(digits).collect();
            char::from_u32(u32::from_str_radix(&code, 16).ok()?)
        };
        out.push(match escape {
            Some('n') => '\n',
            Some('x') => hex(2)?,
            Some('u') => hex(4)?,
            Some('U') => hex(8)?,
            other => other.unwrap_or(c),
        });
    }
    Some(out)
}

/// Estimates the length of a value after [`escaped`].
pub(crate) fn escaped_len(value: &[u8]) -> usize {
    let is_plain = |byte: &&u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'$' | b'"' | b'\\');
    4 * value.len() - 3 * value.iter().filter(is_plain).count()
}

fn write(node: &Node, depth: usize, out: &mut String) {
    match node {
        Node::Variable { name, bare: true } => out.extend(["${", name, "}"]),
        Node::Variable { name, bare: false } => out.extend(["\"${", name, "}\""]),
        Node::Map(map) => {
            let entries = map
                .iter()
                .map(|(key, value)| (Some(key.as_str()), Item::Node(value)));
            block('{', '}', entries, depth, out);
        }
        Node::Plain(value) => plain(value, depth, out),
    }
}

enum Item<'a> {
    Node(&'a Node),
    Value(&'a Value),
}

fn plain(value: &Value, depth: usize, out: &mut String) {
    match value {
        Value::String(text) => out.extend(["\"", &escaped(text), "\""]),
        Value::Array(list) => block(
            '[',
            ']',
            list.iter().map(|value| (None, Item::Value(value))),
            depth,
            out,
        ),
        Value::Object(map) => {
            let entries = map
                .iter()
                .map(|(key, value)| (Some(key.as_str()), Item::Value(value)));
            block('{', '}', entries, depth, out);
        }
        other => out.push_str(&other.to_string()),
    }
}

fn block<'a>(
    open: char,
    close: char,
    entries: impl Iterator<Item = (Option<&'a str>, Item<'a>)>,
    depth: usize,
    out: &mut String,
) {
    out.push(open);
    let mut empty = true;
    for (key, item) in entries {
        out.push_str(if empty { "\n" } else { ",\n" });
        empty = false;
        out.push_str(&"  ".repeat(depth + 1));
        if let Some(key) = key {
            out.extend(["\"", &escaped(key), "\": "]);
        }
        match item {
            Item::Node(node) => write(node, depth + 1, out),
            Item::Value(value) => plain(value, depth + 1, out),
        }
    }
    if !empty {
        out.push('\n');
        out.push_str(&"  ".repeat(depth));
    }
    out.push(close);
}
