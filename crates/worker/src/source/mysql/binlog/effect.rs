//! What a statement does to a table, and the session in which its names are read.

use std::fmt::{Display, Formatter};

use super::column::Column;
use super::tokens::Tokens;

/// The modes `STRICT_TRANS_TABLES` and `STRICT_ALL_TABLES`.
const STRICT: u64 = 1 << 21 | 1 << 22;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) schema: String,
    pub(crate) table: String,
}

impl Display for Name {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}.{}", self.schema, self.table)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    Truncated(Name),
    /// The table was created. It is empty, unless it existed already.
    Created(Name),
    Dropped {
        name: Name,
        if_exists: bool,
    },
    SchemaDropped(String),
    Renamed {
        from: Name,
        to: Name,
    },
    /// The table's definition has changed, but not its stored values. The server may have copied the table, and
    /// so computed its generated columns again, with the session's time zone.
    Altered(Name),
    /// A unique index may have come or gone. Without a primary key, one of those is the table's key.
    Reindexed(Name),
    ColumnRenamed {
        name: Name,
        from: String,
        to: String,
    },
    /// Whether these have changed the table's rows depends on the definition that it had before.
    ColumnsChanged {
        name: Name,
        changes: Vec<ColumnChange>,
    },
    /// The server may have copied the table outside of strict mode. That clears each date that the session's mode
    /// does not allow, such as `1980-00-00`.
    Rebuilt(Name),
    /// DDL has changed the table's rows.
    Rewritten(Name),
    /// A session with statement-based logging may have changed the table's rows.
    Written(Name),
    /// Like `Written`, but for any table, for example when the session calls a stored function.
    WrittenAnywhere,
    /// The statement is not known to leave all tables as they are.
    Unknown,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ColumnChange {
    /// `MODIFY`, or a `CHANGE` that keeps the name.
    Redefined(Column),
    /// `ADD COLUMN IF NOT EXISTS`, for a column that would have values.
    AddedIfMissing(String),
}

#[derive(Clone, Copy)]
pub(crate) struct Session<'a> {
    pub(crate) schema: &'a str,
    pub(crate) sql_mode: u64,
    /// The server has `lower_case_table_names = 1`.
    pub(crate) lowers_names: bool,
    pub(crate) uses_temporary_table: bool,
    /// The session is known to have `explicit_defaults_for_timestamp`.
    pub(crate) has_plain_timestamps: bool,
}

impl Session<'_> {
    /// Reads the name of a table.
    pub(super) fn name(self, tokens: &mut Tokens<'_>) -> Option<Name> {
        tokens.eat(".");
        let mut names = [self.schema, tokens.identifier()?];
        if tokens.eat(".") {
            names = [names[1], tokens.identifier().unwrap_or_default()];
        }
        let [schema, table] = names.map(|name| self.fold(name));
        Some(Name { schema, table })
    }

    /// The further effect of a statement for which the server may copy the table.
    pub(super) fn rebuild(self, name: &Name) -> Option<Effect> {
        (self.sql_mode & STRICT == 0).then(|| Effect::Rebuilt(name.clone()))
    }

    pub(super) fn column(self, tokens: Tokens<'_>) -> Option<Column> {
        Column::parse(tokens, self.sql_mode, self.has_plain_timestamps)
    }

    pub(super) fn fold(self, name: &str) -> String {
        if self.lowers_names {
            name.to_lowercase()
        } else {
            name.to_owned()
        }
    }
}
