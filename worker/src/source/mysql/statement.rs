//! Recognizes the few statements in a row-based log that matter.

pub(crate) enum Statement {
    EndOfTransaction,
    Truncate {
        schema: String,
        table: String,
    },
    /// Changes rows that the log does not have.
    Write {
        words: Vec<String>,
    },
    Other,
}

pub(crate) fn parse(sql: &str, default_schema: &str) -> Statement {
    let words = words(sql);
    let Some((verb, rest)) = words.split_first() else {
        return Statement::Other;
    };
    match verb.to_ascii_uppercase().as_str() {
        "COMMIT" | "ROLLBACK" if rest.is_empty() => Statement::EndOfTransaction,
        "INSERT" | "UPDATE" | "DELETE" | "REPLACE" => Statement::Write { words },
        "TRUNCATE" => {
            let has_keyword = rest.len() > 1 && rest[0].eq_ignore_ascii_case("TABLE");
            let (schema, table) = match &rest[has_keyword.into()..] {
                [schema, dot, table, ..] if dot == "." => (schema.as_str(), table),
                [table, ..] => (default_schema, table),
                [] => return Statement::Other,
            };
            Statement::Truncate {
                schema: schema.to_owned(),
                table: table.clone(),
            }
        }
        _ => Statement::Other,
    }
}

/// The first keywords, identifiers and signs, without comments and quotes.
fn words(mut sql: &str) -> Vec<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii();
    let mut words = Vec::new();
    while let Some(first) = sql.chars().next()
        && words.len() < 8
    {
        if first.is_ascii_whitespace() {
            sql = &sql[1..];
        } else if sql.starts_with("/*") || sql.starts_with("--") || first == '#' {
            let end = if first == '/' { "*/" } else { "\n" };
            sql = sql.split_once(end).map_or("", |(_, rest)| rest);
        } else if matches!(first, '`' | '"') {
            // A doubled quote continues the identifier.
            let mut parts = Vec::new();
            while let Some(inner) = sql.strip_prefix(first) {
                let (part, rest) = inner.split_once(first).unwrap_or((inner, ""));
                parts.push(part);
                sql = rest;
            }
            words.push(parts.join(&first.to_string()));
        } else {
            let (word, rest) = sql.split_at(sql.find(|c| !is_plain(c)).unwrap_or(sql.len()).max(1));
            words.push(word.to_owned());
            sql = rest;
        }
    }
    words
}
