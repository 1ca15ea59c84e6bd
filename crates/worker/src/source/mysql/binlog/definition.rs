//! The output of `SHOW CREATE TABLE`, as far as it proves that a change of a column keeps all values.

use std::collections::{BTreeMap, BTreeSet};

use super::column::{Collation, Column, Nulls};
use super::effect::ColumnChange;
use super::tokens::{self, Token, Tokens};

/// The default has no columns, and so proves nothing.
#[derive(Clone, Default)]
pub(crate) struct Definition {
    /// By name. `None` for a generated column, and for one with an unknown attribute.
    columns: BTreeMap<String, Option<Column>>,
    /// The names in the expression of each generated column.
    inputs: BTreeMap<String, BTreeSet<String>>,
    /// What a column gets if it names no character set.
    collation: Collation,
    primary_key: BTreeSet<String>,
    /// The columns of all unique indexes. Without a primary key, one of those is the table's key.
    unique: BTreeSet<String>,
    is_mariadb: bool,
}

impl Definition {
    pub(crate) fn parse(sql: &str, is_mariadb: bool) -> Self {
        let all = tokens::split(sql, 0);
        let mut tokens = Tokens(&all);
        let mut definition = Self {
            is_mariadb,
            ..Self::default()
        };
        tokens.until("(");
        for entry in tokens.until(")").list() {
            if let Some(Token::Quoted(name)) = entry.0.first() {
                let column = Column::parse(entry, 0, true);
                definition.columns.insert(name.clone(), column);
                let inputs = expression_names(entry).map(|it| (name.clone(), it));
                definition.inputs.extend(inputs);
            } else if entry.starts_with("PRIMARY") {
                definition.primary_key.extend(indexed_columns(entry));
            } else if entry.starts_with("UNIQUE") {
                definition.unique.extend(indexed_columns(entry));
            }
        }
        tokens.until("DEFAULT");
        while definition.collation.read_attribute(&mut tokens).is_some() {}
        // The character set comes after the keys, so without it these may be incomplete.
        if definition.collation.charset.is_none() {
            return Self::default();
        }
        definition
    }

    /// The columns that a generated column is computed from, if they are known.
    pub(crate) fn inputs(&self, column: &str) -> Option<&BTreeSet<String>> {
        self.inputs.get(column)
    }

    /// Whether a table with this definition is known to have the same records after the change.
    pub(crate) fn keeps_rows(&self, change: &ColumnChange) -> bool {
        match change {
            ColumnChange::AddedIfMissing(name) => {
                let name = name.to_lowercase();
                self.columns.keys().any(|it| it.to_lowercase() == name)
            }
            // The name must match exactly, because the column takes the statement's spelling.
            ColumnChange::Redefined(new) => match self.columns.get(&new.name) {
                Some(Some(old)) => {
                    let (old, new) = (self.resolve(old), self.resolve(new));
                    keeps_values(&old, &new)
                        && self.keeps_order(&old, &new)
                        && self.keeps_key(&old, &new)
                }
                _ => false,
            },
        }
    }

    /// Fills in what the server does: the table's collation, and MariaDB's meaning of `JSON`.
    fn resolve(&self, column: &Column) -> Column {
        let mut column = column.clone();
        let Collation { charset, order } = &mut column.collation;
        if self.is_mariadb && column.kind.name == "json" {
            "longtext".clone_into(&mut column.kind.name);
            charset.get_or_insert_with(|| "utf8mb4".to_owned());
            order.get_or_insert_with(|| "bin".to_owned());
        } else if column.kind.has_charset() && charset.is_none() {
            charset.clone_from(&self.collation.charset);
            *order = order.take().or_else(|| self.collation.order.clone());
        }
        column
    }

    fn is_key(&self, column: &Column) -> bool {
        self.primary_key.contains(&column.name)
            || (self.primary_key.is_empty() && self.unique.contains(&column.name))
    }

    /// A collation decides the order in which a running copy reads the key, and what a generated column makes
    /// of a comparison. For other columns, a character set may come without one.
    fn keeps_order(&self, old: &Column, new: &Column) -> bool {
        let matters = self.is_key(old) || self.columns.values().any(Option::is_none);
        let (old, new) = (&old.collation.order, &new.collation.order);
        old == new || (!matters && (old.is_none() || new.is_none()))
    }

    /// An index that allows NULL is no key, and a record's key has its columns in the table's order.
    fn keeps_key(&self, old: &Column, new: &Column) -> bool {
        let stays_required = match new.nulls {
            Nulls::Refused => true,
            Nulls::Unstated | Nulls::Unknown => self.primary_key.contains(&old.name),
            Nulls::Allowed => false,
        };
        let gains_nulls = old.may_refuse_nulls() && !stays_required;
        !self.is_key(old) || !(gains_nulls || new.is_moved)
    }
}

/// Outside of strict mode, the server cuts or replaces each value that no longer fits.
fn keeps_values(old: &Column, new: &Column) -> bool {
    let lengths = old.kind.max_length().zip(new.kind.max_length());
    let is_longer = old.kind.name == new.kind.name && lengths.is_some_and(|(old, new)| old < new);
    (old.kind == new.kind || is_longer)
        && old.collation.charset == new.collation.charset
        && (old.may_refuse_nulls() || !new.may_refuse_nulls())
        // It gives numbers to the rows that have 0.
        && (old.is_auto_increment || !new.is_auto_increment)
}

/// The names in the expression of a generated column. The server quotes each of them.
fn expression_names(mut column: Tokens<'_>) -> Option<BTreeSet<String>> {
    column.until("AS");
    let name = |token: &Token| match token {
        Token::Quoted(name) => Some(name.clone()),
        _ => None,
    };
    Some(column.parentheses()?.0.iter().filter_map(name).collect())
}

fn indexed_columns(mut index: Tokens<'_>) -> impl Iterator<Item = String> {
    index.until("(");
    let parts = index.until(")").list();
    parts.filter_map(|mut part| part.identifier().map(str::to_owned))
}
