//! Replaces `${NAME}` and `${NAME:-default}` in the configuration file.

use std::collections::HashMap;
use std::fmt::Write;

use anyhow::{Context, Result};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// The operator escapes the values of these variables itself, because `rivven-connect` needs that.
const ESCAPED_PREFIXES: [&str; 2] = ["SOURCE_KEY_", "SINK_KEY_"];
/// Encloses the number of a placeholder. It is valid in any scalar, which braces are not.
const MARKER: &str = "__rivven_variable__";

#[derive(Clone, Copy, PartialEq)]
enum YamlContext {
    Comment,
    DoubleQuotes,
    SingleQuotes,
}

struct Variable<'a> {
    name: &'a str,
    default: Option<&'a str>,
}

/// How the values of the operator's variables are given.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Escaping {
    Escaped,
    /// As they are in the user's Secret.
    Plain,
}

/// In quotes, a value is taken as it is. Elsewhere it is YAML, such as a number or a list. Values are
/// not expanded again.
pub(crate) fn substitute(mut text: &str, escaping: Escaping) -> Result<String> {
    let mut parts = Vec::new();
    let mut marked = String::new();
    while let Some((before, rest)) = text.split_once("${")
        && let Some((placeholder, after)) = rest.split_once('}')
    {
        let variable = Variable::parse(placeholder);
        text = if variable.is_some() { after } else { rest };
        write!(marked, "{before}{MARKER}{}{MARKER}", parts.len())?;
        parts.push((before, variable));
    }
    let contexts = contexts(&(marked + text));
    let mut result = String::new();
    for (number, (before, variable)) in parts.into_iter().enumerate() {
        result += before;
        let context = contexts.get(&number).copied();
        if context != Some(YamlContext::Comment) {
            let variable = variable.context(
                "the file has a \"${\" that starts no variable: write its $ as \\x24 in double quotes",
            )?;
            result += &variable.text(context, escaping)?;
        }
    }
    Ok(result + text)
}

/// Finds the markers in comments and quotes, as far as the file is valid without its variables.
fn contexts(marked: &str) -> HashMap<usize, YamlContext> {
    let mut contexts = HashMap::new();
    for (event, _) in Parser::new_from_str(marked).map_while(Result::ok) {
        let (text, context) = match event {
            Event::Comment(text, ..) => (text, YamlContext::Comment),
            Event::Scalar(text, ScalarStyle::DoubleQuoted, ..) => (text, YamlContext::DoubleQuotes),
            Event::Scalar(text, ScalarStyle::SingleQuoted, ..) => (text, YamlContext::SingleQuotes),
            _ => continue,
        };
        let numbers = text.split(MARKER).skip(1).step_by(2);
        contexts.extend(numbers.filter_map(|it| Some((it.parse::<usize>().ok()?, context))));
    }
    contexts
}

impl<'a> Variable<'a> {
    fn parse(placeholder: &'a str) -> Option<Self> {
        let (name, default) = placeholder.split_once(":-").unzip();
        let name = name.unwrap_or(placeholder);
        let is_valid = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        is_valid.then_some(Self { name, default })
    }

    fn text(&self, context: Option<YamlContext>, escaping: Escaping) -> Result<String> {
        let name = self.name;
        let Ok(value) = std::env::var(name) else {
            return self.default.map(str::to_owned).with_context(|| {
                format!("the variable {name} is not set: set it, or give it a default")
            });
        };
        let is_escaped =
            escaping == Escaping::Escaped && ESCAPED_PREFIXES.iter().any(|it| name.starts_with(it));
        Ok(match context {
            Some(YamlContext::DoubleQuotes) if !is_escaped => {
                let quoted = serde_json::to_string(&value)?;
                quoted[1..quoted.len() - 1].to_owned()
            }
            Some(YamlContext::SingleQuotes) => value.replace('\'', "''"),
            _ => value,
        })
    }
}
