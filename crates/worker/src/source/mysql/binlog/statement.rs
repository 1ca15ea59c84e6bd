//! Recognizes the statements in a row-based log that end transactions or affect tables.

use super::alter;
use super::effect::{Effect, Name, Session};
use super::tokens::{self, Token, Tokens};

/// Statements that change no table, and the kinds of objects whose DDL changes none.
const HARMLESS: [&str; 3] = [
    "GRANT|REVOKE|FLUSH|RELEASE|XA|INSTALL|UNINSTALL",
    "ANALYZE TABLE|TABLES",
    "SET PASSWORD|DEFAULT",
];
const HARMLESS_OBJECTS: [&str; 3] = [
    "USER|ROLE|DATABASE|SCHEMA|SERVER|INSTANCE|TABLESPACE|UNDO|LOGFILE|RESOURCE",
    "VIEW|TRIGGER|EVENT|PROCEDURE|FUNCTION|AGGREGATE|PACKAGE|LIBRARY|SEQUENCE|TEMPORARY",
    // These come before the kind of a view or a routine.
    "ALGORITHM|DEFINER|SQL|JSON",
];

#[derive(Debug, PartialEq)]
pub(crate) enum Statement {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    RollbackTo(String),
    /// The second phase of an XA transaction.
    XaEnd {
        xid: String,
        is_commit: bool,
    },
    /// `begins` is true for the first half of MySQL's `CREATE TABLE … SELECT`.
    Other {
        effects: Vec<Effect>,
        begins: bool,
    },
}

pub(crate) fn parse(sql: &str, session: Session<'_>) -> Statement {
    let all = tokens::split(sql, session.sql_mode);
    let mut tokens = Tokens(&all);
    while tokens.eat("SET STATEMENT") {
        tokens.until("FOR");
    }
    control(tokens).unwrap_or_else(|| {
        let end = Tokens(&all[all.len().saturating_sub(2)..]);
        Statement::Other {
            begins: tokens.starts_with("CREATE TABLE") && end.starts_with("START TRANSACTION"),
            effects: effects(tokens, session)
                .or_else(|| is_harmless(tokens).then(Vec::new))
                .unwrap_or_else(|| vec![Effect::Unknown]),
        }
    })
}

fn is_harmless(mut tokens: Tokens<'_>) -> bool {
    if tokens.eat("CREATE|ALTER|DROP|RENAME") {
        tokens.eat("OR REPLACE");
        return HARMLESS_OBJECTS.iter().any(|it| tokens.starts_with(it));
    }
    tokens.0.is_empty() || HARMLESS.iter().any(|it| tokens.starts_with(it))
}

/// Recognizes the statements that begin or end a transaction, and savepoints.
fn control(mut tokens: Tokens<'_>) -> Option<Statement> {
    Some(if tokens.eat("BEGIN") || tokens.eat("XA START|BEGIN") {
        Statement::Begin
    } else if tokens.eat("COMMIT") {
        Statement::Commit
    } else if tokens.eat("SAVEPOINT") {
        Statement::Savepoint(tokens.identifier()?.to_lowercase())
    } else if tokens.eat("ROLLBACK TO") {
        Statement::RollbackTo(tokens.identifier()?.to_lowercase())
    } else if tokens.eat("ROLLBACK") {
        Statement::Rollback
    } else {
        let is_commit = tokens.starts_with("XA COMMIT");
        if !tokens.eat("XA COMMIT|ROLLBACK") {
            return None;
        }
        // The server writes `X'…',X'…',1`.
        let [
            _,
            Token::Text(global),
            _,
            _,
            Token::Text(branch),
            _,
            Token::Word(format),
            ..,
        ] = tokens.0
        else {
            return None;
        };
        let xid = format!("{global},{branch},{format}").to_lowercase();
        Statement::XaEnd { xid, is_commit }
    })
}

/// What DDL or a write does to tables. Returns `None` for any other statement.
fn effects(mut tokens: Tokens<'_>, session: Session<'_>) -> Option<Vec<Effect>> {
    let names = |list: Tokens<'_>| -> Vec<Name> {
        list.list()
            .filter_map(|mut entry| session.name(&mut entry))
            .collect()
    };
    if tokens.eat("TRUNCATE") {
        tokens.eat("TABLE");
        let name = session.name(&mut tokens)?;
        // A temporary table may hide the one that is captured.
        return Some(vec![if session.uses_temporary_table {
            Effect::Written(name)
        } else {
            Effect::Truncated(name)
        }]);
    }
    if tokens.eat("CREATE") {
        return create(tokens, session);
    }
    if tokens.eat("DROP TABLE|TABLES") {
        let if_exists = tokens.eat("IF EXISTS");
        let dropped = |name| Effect::Dropped { name, if_exists };
        return Some(names(tokens).into_iter().map(dropped).collect());
    }
    if tokens.eat("DROP DATABASE|SCHEMA") {
        tokens.eat("IF EXISTS");
        return Some(vec![Effect::SchemaDropped(
            session.fold(tokens.identifier()?),
        )]);
    }
    if tokens.eat("DROP INDEX") {
        tokens.until("ON");
        return index_effects(tokens, session, Effect::Reindexed);
    }
    if tokens.eat("RENAME TABLE|TABLES") {
        tokens.eat("IF EXISTS");
        let renamed = |mut pair: Tokens<'_>| {
            let from = session.name(&mut pair)?;
            pair.until("TO");
            Some(Effect::Renamed {
                from,
                to: session.name(&mut pair)?,
            })
        };
        return tokens.list().map(renamed).collect();
    }
    if tokens.eat("ALTER") {
        return alter::effects(tokens, session);
    }
    if tokens.eat("OPTIMIZE") {
        tokens.eat("NO_WRITE_TO_BINLOG|LOCAL");
        tokens.eat("TABLE|TABLES");
        return Some(names(tokens).into_iter().map(Effect::Altered).collect());
    }
    if tokens.eat("REPAIR TABLE|TABLES") {
        return Some(names(tokens).into_iter().map(Effect::Rewritten).collect());
    }
    writes(tokens, session)
}

/// The effects of `CREATE INDEX` or `DROP INDEX`. `tokens` begin with the name of the table.
fn index_effects(
    mut tokens: Tokens<'_>,
    session: Session<'_>,
    effect: fn(Name) -> Effect,
) -> Option<Vec<Effect>> {
    let name = session.name(&mut tokens)?;
    let rebuild = session
        .rebuild(&name)
        .filter(|_| alter::asks_for_copy(tokens));
    Some([effect(name)].into_iter().chain(rebuild).collect())
}

fn create(mut tokens: Tokens<'_>, session: Session<'_>) -> Option<Vec<Effect>> {
    let replaces = tokens.eat("OR REPLACE");
    if replaces && tokens.eat("DATABASE|SCHEMA") {
        return Some(vec![Effect::SchemaDropped(
            session.fold(tokens.identifier()?),
        )]);
    }
    let is_unique = tokens.starts_with("UNIQUE");
    if tokens.eat("INDEX") || tokens.eat("UNIQUE|FULLTEXT|SPATIAL|VECTOR INDEX") {
        tokens.until("ON");
        let effect = if is_unique || replaces {
            Effect::Reindexed
        } else {
            Effect::Altered
        };
        return index_effects(tokens, session, effect);
    }
    let is_sequence = tokens.starts_with("SEQUENCE");
    if !tokens.eat("TABLE|SEQUENCE") {
        return None;
    }
    tokens.eat("IF NOT EXISTS");
    let name = session.name(&mut tokens)?;
    let mut effects = Vec::new();
    if replaces {
        effects.push(Effect::Dropped {
            name: name.clone(),
            if_exists: true,
        });
    }
    effects.push(if is_sequence {
        Effect::Altered(name.clone())
    } else {
        Effect::Created(name.clone())
    });
    // With row-based logging, the server would have removed the query from the statement.
    if tokens.has("SELECT|TABLE") {
        effects.push(Effect::Rewritten(name));
    }
    Some(effects)
}

/// Names every table that the statement may change, and perhaps more.
fn writes(mut tokens: Tokens<'_>, session: Session<'_>) -> Option<Vec<Effect>> {
    if tokens.eat("ANALYZE") {
        tokens.eat("FORMAT = JSON");
    }
    if tokens.starts_with("SELECT|DO|CALL") {
        return Some(vec![Effect::WrittenAnywhere]);
    }
    if tokens.eat("INSERT|REPLACE") {
        while tokens.eat("LOW_PRIORITY|HIGH_PRIORITY|DELAYED|IGNORE|INTO") {}
        return Some(vec![Effect::Written(session.name(&mut tokens)?)]);
    }
    if tokens.eat("LOAD DATA|XML") {
        tokens.until("TABLE");
        return Some(vec![Effect::Written(session.name(&mut tokens)?)]);
    }
    if !tokens.eat("UPDATE|DELETE|WITH") {
        return None;
    }
    let mut targets = tokens.until("SET|WHERE");
    let mut effects = Vec::new();
    while let Some((_, rest)) = targets.0.split_first() {
        match session.name(&mut targets) {
            Some(name) => effects.push(Effect::Written(name)),
            None => targets.0 = rest,
        }
    }
    Some(effects)
}
