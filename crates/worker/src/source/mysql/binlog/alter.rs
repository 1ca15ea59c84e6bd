//! Determines whether an `ALTER TABLE` changes rows, which the binary log does not record. A clause
//! counts as changing rows unless it is known to be harmless.

use super::effect::{Effect, Session};
use super::tokens::Tokens;

const HARMLESS: [&str; 9] = [
    "ALGORITHM|LOCK|FORCE|WITH|WITHOUT|ENABLE|DISABLE|ALTER|PARTITION|REMOVE",
    "ENGINE|COMMENT|AUTO_INCREMENT|ROW_FORMAT|KEY_BLOCK_SIZE|COMPRESSION|ENCRYPTION|TABLESPACE",
    "DEFAULT|CHARACTER|CHARSET|COLLATE|MAX_ROWS|MIN_ROWS|AVG_ROW_LENGTH|PAGE_COMPRESSED",
    "STATS_AUTO_RECALC|STATS_PERSISTENT|STATS_SAMPLE_PAGES",
    "ADD INDEX|KEY|UNIQUE|FULLTEXT|SPATIAL|FOREIGN|CHECK|PARTITION",
    "DROP INDEX|KEY|FOREIGN|CHECK|CONSTRAINT",
    "RENAME INDEX|KEY",
    "REORGANIZE|COALESCE|ANALYZE|OPTIMIZE|REBUILD|CHECK PARTITION",
    "ORDER BY",
];

/// `tokens` are those after `ALTER`.
pub(super) fn effects(mut tokens: Tokens<'_>, session: Session<'_>) -> Option<Vec<Effect>> {
    tokens.eat("ONLINE");
    // `ALTER IGNORE` deletes the rows that violate a new unique key.
    let mut changes_rows = tokens.eat("IGNORE");
    tokens.eat("TABLE").then_some(())?;
    tokens.eat("IF EXISTS");
    let name = session.name(&mut tokens)?;
    if tokens.eat("WAIT") {
        tokens.identifier();
    }
    tokens.eat("NOWAIT");
    let (mut others, mut in_list) = (Vec::new(), false);
    for mut clause in tokens.list() {
        if in_list || is_harmless(clause) {
            // After these keywords, commas separate partitions or columns instead of clauses.
            in_list |= clause.starts_with("REORGANIZE|ANALYZE|OPTIMIZE|REBUILD|CHECK|ORDER");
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
    } else {
        Effect::Altered(name)
    };
    Some([own].into_iter().chain(others).collect())
}

fn is_harmless(mut clause: Tokens<'_>) -> bool {
    if clause.starts_with("ENGINE") && clause.has("BLACKHOLE") {
        return false;
    }
    if HARMLESS.iter().any(|pattern| clause.starts_with(pattern)) {
        return true;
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
