//! The current definitions of the captured tables, which can be newer than the log position being read.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::binlog::definition::Definition;
use super::binlog::effect::Name;
use super::binlog::foreign_keys::{self, ForeignKey};
use super::binlog::rows::Action;
use super::captured::TableType;
use super::captured::{CapturedTable, sql_name};
use super::config::{Filter, originals};
use super::connection::error_code;
use super::server::Server;
use crate::source::registry::Problems;
use crate::source::rule::Rule;
use crate::source::schema_history::{SchemaHistory, without_ids};

pub(super) const MISSING: &str = "the table is missing, or is a view, whose changes are not in the log: create it, grant SELECT on it, or correct include_tables";
pub(super) const NO_SUCH_TABLE: u16 = 1146;
const NO_SUCH_SCHEMA: u16 = 1049;
const TABLE_DENIED: u16 = 1142;

/// A changed table whose children are still to be visited.
struct Cascade<'a> {
    name: &'a Name,
    /// Its rows are deleted, and not updated.
    is_delete: bool,
    /// The change is the one in the binlog, and not the result of another cascade.
    is_first: bool,
}

#[derive(Default)]
pub(crate) struct Catalog {
    /// The captured tables, by `stream` name.
    pub(crate) tables: BTreeMap<String, CapturedTable>,
    /// Views and sequences. DDL names them like tables, and the log has a sequence's state as rows.
    others: BTreeSet<Name>,
    /// The cascading foreign keys of the captured tables, and of the tables that those refer to.
    foreign_keys: BTreeMap<Name, Vec<ForeignKey>>,
}

impl Catalog {
    pub(crate) async fn load(
        connection: &mut Conn,
        server: &Server,
        filter: &Filter,
        schema_history: &SchemaHistory,
    ) -> Result<Self> {
        let sql = "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type <> 'VIEW'";
        let names = connection.query_map(sql, |(schema, table)| Name { schema, table });
        let mut names = names.await?;
        // Load a table before its shadow tables (from online schema changes), whose names are longer.
        names.sort_by_key(|name| name.table.len());
        let mut catalog = Self::default();
        for name in &names {
            if filter.rule(name).is_some() && !catalog.ignores(name, filter) {
                catalog
                    .refresh(connection, server, filter, schema_history, name)
                    .await?;
            }
        }
        Ok(catalog)
    }

    /// The tables whose rule does not fit, or that have a column that cannot be read from the log.
    pub(super) fn unfit(&self) -> Problems {
        let problem =
            |(name, table): (&String, &CapturedTable)| Some((name.clone(), table.problem.clone()?));
        self.tables.iter().filter_map(problem).collect()
    }

    /// Like [`Self::unfit`], but also with the listed tables that are missing.
    pub(super) fn problems(&self, filter: &Filter) -> Problems {
        let listed = filter.selection.rules.iter().map(Rule::name);
        let missing = listed.filter(|name| !self.tables.contains_key(name));
        missing
            .map(|name| (name, MISSING.to_owned()))
            .chain(self.unfit())
            .collect()
    }

    /// Whether the name is a view, a sequence, or a captured table's shadow in an online schema change.
    pub(super) fn ignores(&self, name: &Name, filter: &Filter) -> bool {
        let is_captured = |table| {
            self.tables
                .contains_key(&format!("{}.{table}", name.schema))
        };
        self.others.contains(name)
            || (!filter.is_listed(name) && originals(&name.table).any(is_captured))
    }

    /// Reads the definition of a table again, if it is captured or a captured one refers to it.
    pub(super) async fn refresh(
        &mut self,
        connection: &mut Conn,
        server: &Server,
        filter: &Filter,
        schema_history: &SchemaHistory,
        name: &Name,
    ) -> Result<()> {
        self.others.remove(name);
        if !self.ignores(name, filter)
            && let Some(rule) = filter.rule(name)
        {
            let sql =
                "SELECT table_type, coalesce(engine, ''), table_rows FROM information_schema.tables
                WHERE table_schema = ? AND table_name = ?";
            let row = connection
                .exec_first(sql, (&name.schema, &name.table))
                .await?;
            let (kind, engine, rows): (String, String, Option<u64>) = row.unwrap_or_default();
            self.tables.remove(&rule.name());
            if matches!(kind.as_str(), "SEQUENCE" | "VIEW") {
                self.others.insert(name.clone());
            }
            let table_type = match kind.as_str() {
                "BASE TABLE" => TableType::Base,
                "SYSTEM VERSIONED" => TableType::SystemVersioned,
                _ => return Ok(()),
            };
            // MySQL logs DDL before it commits it. This waits for the table's lock, so it must come first:
            // `information_schema` does not wait, and would return the old columns and key.
            let definition = definition(connection, name).await?;
            self.note_foreign_keys(connection, name, &definition)
                .await?;
            let Some(mut table) = CapturedTable::load(connection, server, rule, table_type).await?
            else {
                return Ok(());
            };
            table.estimated_rows = rows;
            table.has_snapshots = engine == "InnoDB";
            table.definition = Definition::parse(&definition, server.is_mariadb);
            let (columns, inputs) = (without_ids(&table.names()), table.inputs());
            schema_history.exclude_computed(&mut table.rule, &columns, &inputs);
            if let Err(error) = schema_history.check(&table.rule, &columns) {
                table.problem = Some(error.to_string());
            }
            self.tables.insert(table.rule.name(), table);
        } else if self.foreign_keys.contains_key(name) {
            let definition = definition(connection, name).await?;
            self.note_foreign_keys(connection, name, &definition)
                .await?;
        }
        Ok(())
    }

    /// Notes the foreign keys in a table's definition, and reads those of the parents that are not known yet.
    async fn note_foreign_keys(
        &mut self,
        connection: &mut Conn,
        name: &Name,
        own_definition: &str,
    ) -> Result<()> {
        let mut tables = vec![(name.clone(), own_definition.to_owned())];
        while let Some((name, text)) = tables.pop() {
            let found = foreign_keys::parse(&text, &name.schema);
            let parents: BTreeSet<_> = found.iter().map(|it| it.parent.clone()).collect();
            self.foreign_keys.insert(name, found);
            for parent in parents {
                if !self.foreign_keys.contains_key(&parent) {
                    let text = definition(connection, &parent).await?;
                    tables.push((parent, text));
                }
            }
        }
        Ok(())
    }

    /// The foreign keys that refer to a table, each with the table that has it.
    pub(super) fn children<'a>(
        &'a self,
        parent: &'a Name,
    ) -> impl Iterator<Item = (&'a Name, &'a ForeignKey)> {
        // Every parent has an entry, so most tables need no search.
        let all = self
            .foreign_keys
            .contains_key(parent)
            .then_some(&self.foreign_keys);
        all.into_iter()
            .flatten()
            .flat_map(move |(child, foreign_keys)| {
                let own = foreign_keys
                    .iter()
                    .filter(move |foreign_key| foreign_key.parent == *parent);
                own.map(move |foreign_key| (child, foreign_key))
            })
    }

    /// The tables to which a delete or an update of `parent` cascades, if it triggers the foreign keys
    /// that `applies` accepts.
    pub(super) fn descendants(
        &self,
        parent: &Name,
        action: Action,
        applies: impl Fn(&ForeignKey) -> bool,
    ) -> BTreeSet<Name> {
        let mut found = BTreeSet::new();
        let mut next = vec![Cascade {
            name: parent,
            is_delete: action == Action::Delete,
            is_first: true,
        }];
        while let Some(Cascade {
            name,
            is_delete,
            is_first,
        }) = next.pop()
        {
            for (child, foreign_key) in self.children(name) {
                let follows = if is_delete {
                    foreign_key.cascades_delete
                } else {
                    foreign_key.cascades_update
                };
                let deletes_child = is_delete && !foreign_key.sets_null;
                if follows
                    && (!is_first || applies(foreign_key))
                    && found.insert((child, deletes_child))
                {
                    next.push(Cascade {
                        name: child,
                        is_delete: deletes_child,
                        is_first: false,
                    });
                }
            }
        }
        found.into_iter().map(|(name, _)| name.clone()).collect()
    }
}

/// The output of `SHOW CREATE TABLE`. It is empty if the table is missing or may not be read.
async fn definition(connection: &mut Conn, name: &Name) -> Result<String> {
    let row = show_create(connection, name).await?.ok();
    let bytes: Vec<u8> = row.and_then(|row| row.get(1)).unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The name and the definition of a table, or the code of the error if it is missing or may not be read.
async fn show_create(connection: &mut Conn, name: &Name) -> Result<Result<Row, u16>> {
    let row = connection.query_first(format!("SHOW CREATE TABLE {}", sql_name(name)));
    match row.await.context("cannot read the definition of a table") {
        Ok(row) => Ok(row.ok_or(NO_SUCH_TABLE)),
        Err(error) => match error_code(&error) {
            Some(code @ (NO_SUCH_TABLE | NO_SUCH_SCHEMA | TABLE_DENIED)) => Ok(Err(code)),
            _ => Err(error),
        },
    }
}

/// The entries of `exclude_tables` that match no table.
pub(super) async fn misspelled_exclusions(
    connection: &mut Conn,
    filter: &Filter,
) -> Result<Vec<String>> {
    let mut misspelled = Vec::new();
    // With a list of tables, a typo in an exclusion publishes nothing.
    if !filter.selection.rules.is_empty() {
        return Ok(misspelled);
    }
    for rule in &filter.selection.excluded {
        let name = Name {
            schema: rule.schema.clone(),
            table: rule.table.clone(),
        };
        // Query the table itself, because the catalog omits tables that the user may not read.
        let is_missing = match show_create(connection, &name).await? {
            // A server that ignores the case finds the table, but the log has its exact name.
            Ok(row) => row.get(0) != Some(name.table),
            Err(code) => code != TABLE_DENIED,
        };
        misspelled.extend(is_missing.then(|| rule.name()));
    }
    Ok(misspelled)
}
