//! Determines whether an `ALTER TABLE` changes rows, which the binary log does not record. A clause
//! counts as changing rows unless it is known to be harmless.

use super::effect::{Effect, Session};
use super::tokens::{Token, Tokens};

/// The beginnings of the clauses that change no row, as patterns for [`Tokens::eat`].
const HARMLESS: [&str; 10] = [
    "ALGORITHM|LOCK|FORCE",
    "WITH|WITHOUT VALIDATION",
    "ENABLE|DISABLE KEYS",
    "ALTER INDEX|KEY|CHECK|CONSTRAINT",
    "ADD INDEX|KEY|UNIQUE|FULLTEXT|SPATIAL|FOREIGN|CHECK|PARTITION",
    "DROP INDEX|KEY|FOREIGN|CHECK|CONSTRAINT",
    "RENAME INDEX|KEY",
    "COALESCE|ANALYZE|OPTIMIZE|REBUILD|CHECK PARTITION",
    // The server refuses a new partitioning that has no place for a row.
    "PARTITION|ORDER BY",
    "REMOVE PARTITIONING",
];
/// Table options, each of which has one value.
const HARMLESS_OPTIONS: [&str; 5] = [
    "COMMENT|AUTO_INCREMENT|ROW_FORMAT|KEY_BLOCK_SIZE|COMPRESSION|ENCRYPTION|TABLESPACE",
    "CHARSET|COLLATE|MAX_ROWS|MIN_ROWS|AVG_ROW_LENGTH|PAGE_COMPRESSED|PAGE_COMPRESSION_LEVEL",
    "STATS_AUTO_RECALC|STATS_PERSISTENT|STATS_SAMPLE_PAGES",
    "CHECKSUM|PACK_KEYS|DELAY_KEY_WRITE",
    "CHARACTER SET",
];
/// The engines to which a table can move safely. Others may drop the rows, change their values, or show those
/// of other tables.
const ENGINES: [&str; 3] = ["InnoDB", "MyISAM", "Aria"];

/// What an `ALTER TABLE` does to each table that it names. `tokens` are those after `ALTER`. Returns `None`
/// for another statement.
pub(super) fn effects(mut tokens: Tokens<'_>, session: Session<'_>) -> Option<Vec<Effect>> {
    tokens.eat("ONLINE");
    // `ALTER IGNORE` deletes the rows that violate a new unique key.
    let mut changes_rows = tokens.eat("IGNORE");
    if !tokens.eat("TABLE") {
        return None;
    }
    tokens.eat("IF EXISTS");
    let name = session.name(&mut tokens)?;
    if tokens.eat("WAIT") {
        tokens.identifier();
    }
    tokens.eat("NOWAIT");
    if tokens.contains("REORGANIZE PARTITION") {
        // New ranges must cover the old ones. New lists need not, and the server drops the other rows.
        let keeps_rows = !changes_rows && tokens.contains("VALUES LESS THAN");
        return Some(vec![if keeps_rows {
            Effect::Altered(name)
        } else {
            Effect::Rewritten(name)
        }]);
    }
    changes_rows |= fills_new_column(tokens);
    let mut others = Vec::new();
    let mut in_list = false;
    for mut clause in tokens.list() {
        if in_list || is_harmless(clause) {
            // After these keywords, commas separate partitions or columns instead of clauses.
            in_list |= clause.starts_with("ANALYZE|OPTIMIZE|REBUILD|CHECK|ORDER");
        } else if !clause.starts_with("RENAME COLUMN") && clause.eat("RENAME") {
            clause.eat("TO|AS|=");
            let to = session.name(&mut clause)?;
            others.push(Effect::Renamed {
                from: name.clone(),
                to,
            });
        } else if clause.eat("CONVERT TABLE") {
            changes_rows = true;
            others.push(Effect::Dropped {
                name: session.name(&mut clause)?,
                if_exists: false,
            });
        } else {
            changes_rows = true;
            if clause.eat("RENAME COLUMN") || clause.eat("CHANGE COLUMN") || clause.eat("CHANGE") {
                clause.eat("IF EXISTS");
                let from = clause.identifier().unwrap_or_default().to_owned();
                clause.eat("TO");
                let to = clause.identifier().unwrap_or_default().to_owned();
                others.push(Effect::ColumnRenamed {
                    name: name.clone(),
                    from,
                    to,
                });
            } else if clause.eat("EXCHANGE|CONVERT PARTITION") {
                clause.until("TABLE");
                others.push(Effect::Rewritten(session.name(&mut clause)?));
            }
        }
    }
    let own = if changes_rows {
        Effect::Rewritten(name)
    } else if tokens.has("UNIQUE") || tokens.contains("DROP INDEX|KEY|CONSTRAINT") {
        Effect::Reindexed(name)
    } else {
        Effect::Altered(name)
    };
    Some([own].into_iter().chain(others).collect())
}

/// The server applies all clauses to the definition before it touches a row. So a clause that is harmless
/// for an old column, such as `SET DEFAULT`, can give values to a column that the statement adds.
fn fills_new_column(clauses: Tokens<'_>) -> bool {
    let is_added = |column: &str| {
        let is_same = |token: &Token| matches!(token, Token::Word(name) | Token::Quoted(name) if name.to_lowercase() == column.to_lowercase());
        let mut additions = clauses.list().filter(|it| it.starts_with("ADD"));
        additions.any(|clause| clause.0.iter().any(is_same))
    };
    let mut altered = clauses.list().filter_map(|mut it| altered_column(&mut it));
    altered.any(is_added)
}

/// Reads the beginning of an `ALTER COLUMN` clause.
fn altered_column<'a>(clause: &mut Tokens<'a>) -> Option<&'a str> {
    if !clause.eat("ALTER") {
        return None;
    }
    clause.eat("COLUMN");
    clause.eat("IF EXISTS");
    clause.identifier()
}

fn is_harmless(mut clause: Tokens<'_>) -> bool {
    // Options need no commas between them.
    while let Some(rest) = after_harmless_option(clause) {
        clause = rest;
    }
    if clause.0.is_empty() || HARMLESS.iter().any(|pattern| clause.starts_with(pattern)) {
        return true;
    }
    if altered_column(&mut clause).is_some() {
        return clause.starts_with("SET|DROP DEFAULT|VISIBLE|INVISIBLE");
    }
    if clause.eat("ADD CONSTRAINT") {
        return !clause.has("PRIMARY");
    }
    if !clause.eat("ADD") {
        return false;
    }
    // A missing column in a record is equivalent to NULL.
    let is_null = |index: usize| Tokens(&clause.0[index..]).starts_with("DEFAULT NULL");
    let mut defaults = (0..clause.0.len()).filter(|index| clause.0[*index].is("DEFAULT"));
    let is_nullable = !clause.has("NOT|PRIMARY|KEY|AS|AUTO_INCREMENT|SERIAL|VERSIONING|PERIOD");
    // Without `explicit_defaults_for_timestamp`, a `TIMESTAMP` has a default.
    is_nullable && defaults.all(is_null) && (!clause.has("TIMESTAMP") || clause.has("NULL"))
}

fn after_harmless_option(mut clause: Tokens<'_>) -> Option<Tokens<'_>> {
    clause.eat("DEFAULT");
    let is_engine = clause.eat("ENGINE");
    if !(is_engine || HARMLESS_OPTIONS.iter().any(|it| clause.eat(it))) {
        return None;
    }
    clause.eat("=");
    let (Token::Word(value) | Token::Quoted(value) | Token::Text(value), rest) =
        clause.0.split_first()?
    else {
        return None;
    };
    (!is_engine || ENGINES.iter().any(|it| it.eq_ignore_ascii_case(value))).then_some(Tokens(rest))
}
