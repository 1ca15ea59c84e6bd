//! Determines whether an `ALTER TABLE` changes rows, which the binary log does not record. A clause
//! counts as changing rows unless it is known to be harmless.

use super::effect::{ColumnChange, Effect, Session};
use super::tokens::{Token, Tokens};

/// The beginnings of the clauses that change no row by themselves, as patterns for [`Tokens::eat`].
const HARMLESS: [&str; 11] = [
    "ALGORITHM|LOCK|FORCE",
    "WITH|WITHOUT VALIDATION",
    "ENABLE|DISABLE KEYS",
    "ALTER INDEX|KEY|CHECK|CONSTRAINT",
    "ADD INDEX|KEY|UNIQUE|FULLTEXT|SPATIAL|FOREIGN|CHECK|PARTITION",
    "ADD VECTOR INDEX|KEY",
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
/// The beginnings of the otherwise harmless clauses for which the server may copy the table row by row.
const REBUILDS: [&str; 3] = [
    "MODIFY|CHANGE|FORCE|ORDER",
    "ADD CHECK|FOREIGN",
    "ALTER CHECK|CONSTRAINT",
];
/// The engines to which a table can move safely. Others may drop the rows, change their values, or show those
/// of other tables.
const ENGINES: [&str; 3] = ["InnoDB", "MyISAM", "Aria"];
/// MariaDB's modes `ORACLE` and `MAXDB`, in which some names of types mean other types.
const OTHER_TYPE_NAMES: u64 = 1 << 9 | 1 << 12;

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
    let mut changes = Vec::new();
    let mut in_list = false;
    for mut clause in tokens.list() {
        if in_list || is_harmless(clause, session) {
            // After these keywords, commas separate partitions or columns instead of clauses.
            in_list |= clause.starts_with("ANALYZE|OPTIMIZE|REBUILD|CHECK|ORDER");
        } else if let Some(more) = column_changes(clause, session) {
            changes.extend(more);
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
    if !changes.is_empty() {
        changes_rows |= sets_default_collation(tokens) || session.sql_mode & OTHER_TYPE_NAMES != 0;
        if !changes_rows {
            let name = name.clone();
            others.insert(0, Effect::ColumnsChanged { name, changes });
        }
    }
    if !changes_rows
        && tokens.list().any(may_rebuild)
        && let Some(rebuild) = session.rebuild(&name)
    {
        others.insert(0, rebuild);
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

/// Whether the server may copy the table for this clause, although the clause itself changes no row.
fn may_rebuild(clause: Tokens<'_>) -> bool {
    let mut options = std::iter::successors(Some(clause), |it| after_harmless_option(*it));
    REBUILDS.iter().any(|it| clause.starts_with(it))
        || options.any(|it| it.starts_with("ENGINE|ENCRYPTION"))
        || (clause.starts_with("ADD CONSTRAINT") && clause.has("CHECK|FOREIGN"))
        // A new partitioning follows the last clause without a comma.
        || clause.contains("PARTITION BY")
        || clause.contains("REMOVE PARTITIONING")
        || asks_for_copy(clause)
}

pub(super) fn asks_for_copy(tokens: Tokens<'_>) -> bool {
    tokens.contains("ALGORITHM COPY") || tokens.contains("ALGORITHM = COPY")
}

/// The server applies all clauses to the definition before it touches a row. So a clause that is harmless
/// for an old column, such as `SET DEFAULT`, can give values to a column that the statement adds.
fn fills_new_column(clauses: Tokens<'_>) -> bool {
    let is_added = |column: &str| {
        let additions = clauses.list().filter_map(Addition::parse);
        let mut names = additions.flat_map(|it| it.entries.list());
        names.any(|mut it| it.identifier().map(str::to_lowercase) == Some(column.to_lowercase()))
    };
    let mut altered = clauses.list().filter_map(|mut it| altered_column(&mut it));
    altered.any(is_added)
}

/// Likewise, a column that the statement redefines gets the table's new character set.
fn sets_default_collation(clauses: Tokens<'_>) -> bool {
    let mut options = clauses
        .list()
        .filter(|it| after_harmless_option(*it).is_some());
    options.any(|it| it.has("CHARSET|CHARACTER|COLLATE"))
}

/// An `ADD` clause.
struct Addition<'a> {
    if_not_exists: bool,
    /// One definition, or those between the parentheses of `ADD (a int, b int)`.
    entries: Tokens<'a>,
}

impl<'a> Addition<'a> {
    fn parse(mut clause: Tokens<'a>) -> Option<Self> {
        if !clause.eat("ADD") {
            return None;
        }
        clause.eat("COLUMN");
        Some(Self {
            if_not_exists: clause.eat("IF NOT EXISTS"),
            entries: clause.parentheses().unwrap_or(clause),
        })
    }

    /// The entries that may give values to the existing rows. A missing column in a record is equivalent to NULL.
    fn with_values(&self, session: Session<'_>) -> impl Iterator<Item = Tokens<'a>> {
        self.entries.list().filter(move |entry| {
            let is_null = session.column(*entry).is_some_and(|it| it.begins_as_null());
            !is_null && !entry.starts_with("INDEX|KEY|UNIQUE|FULLTEXT|SPATIAL|FOREIGN|CHECK")
        })
    }
}

/// Reads a clause that keeps all rows if the table's earlier definition fits. Returns `None` for any other.
fn column_changes(mut clause: Tokens<'_>, session: Session<'_>) -> Option<Vec<ColumnChange>> {
    if let Some(addition) = Addition::parse(clause) {
        // The server may add the key of a column even if it skips the column.
        if !addition.if_not_exists || clause.has("PRIMARY|KEY|SERIAL") {
            return None;
        }
        let change =
            |mut it: Tokens<'_>| Some(ColumnChange::AddedIfMissing(it.identifier()?.into()));
        return addition.with_values(session).map(change).collect();
    }
    let has_old_name = clause.starts_with("CHANGE");
    if !clause.eat("MODIFY|CHANGE") {
        return None;
    }
    clause.eat("COLUMN");
    clause.eat("IF EXISTS");
    let old_name = has_old_name.then(|| clause.identifier());
    let column = session.column(clause)?;
    let keeps_name = old_name.is_none_or(|it| it == Some(&column.name));
    keeps_name.then(|| vec![ColumnChange::Redefined(column)])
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

fn is_harmless(mut clause: Tokens<'_>, session: Session<'_>) -> bool {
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
    Addition::parse(clause).is_some_and(|it| it.with_values(session).next().is_none())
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
