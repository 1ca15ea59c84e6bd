//! Handles table changes that log no rows: DDL, statement-based writes and foreign key cascades.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::binlog::effect::{Effect, Name};
use super::binlog::foreign_keys::ForeignKey;
use super::binlog::rows::Action;
use super::captured::CapturedTable;
use super::dispatcher::{Dispatcher, GONE, possible_names};
use crate::error::Failure;
use crate::source::event::Origin;
use crate::source::registry::Problems;
use crate::source::rule::Rule;
use crate::source::schema_history::unlisted_rename;
use crate::source::table::{Change, Table};
use crate::source::table_state::{Event, TableState};

const STATEMENT: &str =
    "a session logged a statement instead of its rows (set binlog_format = ROW)";

/// The effect of one statement on a table name.
#[derive(Default)]
struct Renaming {
    existed: bool,
    exists: bool,
    /// The name now refers to the rows of an excluded table.
    has_excluded_rows: bool,
}

impl Dispatcher<'_> {
    pub(super) async fn apply_statement(
        &mut self,
        effects: &[Effect],
        origin: &mut Origin,
    ) -> Result<(), Failure> {
        let known = if effects
            .iter()
            .all(|effect| matches!(effect, Effect::Written(_)))
        {
            BTreeSet::new()
        } else {
            self.transient.maps.clear();
            self.known_tables()
        };
        // Refresh first, because the catalog determines which names are captured.
        let refreshed = self.refresh(effects).await?;
        let mut renamings = BTreeMap::new();
        for effect in effects {
            // The earlier definition no longer says which of the next changes' columns are generated.
            if let Effect::Created(name)
            | Effect::Renamed { to: name, .. }
            | Effect::ColumnsChanged { name, .. }
            | Effect::Rewritten(name) = effect
            {
                let history = &mut self.registry.schema_history;
                history.forget_ordinary(&name.to_string());
            }
            match effect {
                Effect::Truncated(name) => {
                    if let Some(rule) = self.rule(name) {
                        self.truncate(&rule, origin).await?;
                    }
                }
                Effect::Created(name) => self.on_create(name),
                Effect::Dropped { name, if_exists } => {
                    if !if_exists || known.contains(&name.to_string()) {
                        self.on_drop(name, origin).await?;
                    }
                    self.registry.unhide(&name.to_string());
                }
                Effect::SchemaDropped(schema) => {
                    let hidden = self.registry.names(|state| *state == TableState::Hidden);
                    let names = known
                        .iter()
                        .chain(&hidden)
                        .flat_map(|table| possible_names(table));
                    let names: Vec<_> = names.filter(|name| name.schema == *schema).collect();
                    for name in names {
                        self.on_drop(&name, origin).await?;
                        self.registry.unhide(&name.to_string());
                    }
                }
                Effect::Renamed { from, to } => self.note_renaming(&mut renamings, from, to),
                Effect::Altered(name) => self.on_alter(name),
                // The catalog may be ahead of the log, so it cannot tell which key the table had before.
                Effect::Reindexed(name) => {
                    let table = self.catalog.tables.get(&name.to_string());
                    if table.is_some_and(|table| !table.has_primary_key) {
                        self.invalidate_if_captured(name, "its key may have changed");
                    } else {
                        self.on_alter(name);
                    }
                }
                // If the table has lost a date column since, that later statement causes a copy.
                Effect::Rebuilt(name) => {
                    let table = self.catalog.tables.get(&name.to_string());
                    if table.is_some_and(CapturedTable::has_date_column) {
                        self.invalidate_if_captured(
                            name,
                            "DDL outside of strict mode may have cleared its invalid dates",
                        );
                    }
                }
                Effect::Unknown => self.mark_all_stale(&format!(
                    "the statement that ends at {} is not known to keep its rows",
                    origin.position
                )),
                Effect::ColumnRenamed { name, from, to } => self.check_rename(name, from, to)?,
                Effect::ColumnsChanged { name, .. } | Effect::Rewritten(name) => {
                    self.invalidate_if_captured(name, "DDL has changed its rows");
                }
                Effect::Written(name) => {
                    if self.rule(name).is_some()
                        && self.catalog.tables.contains_key(&name.to_string())
                    {
                        self.on_unlogged_rows(&name.to_string(), STATEMENT);
                    }
                    self.cascade(name, None, |_| true);
                }
                Effect::WrittenAnywhere => self.mark_all_stale(STATEMENT),
            }
        }
        for (name, renaming) in renamings {
            self.on_rename(&name, &renaming, origin).await?;
        }
        if !refreshed.is_empty() {
            self.capture_or_report(&refreshed, Problems::new());
        }
        Ok(())
    }

    /// Returns the tables whose definitions it has read.
    async fn refresh(&mut self, effects: &[Effect]) -> Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for effect in effects {
            match effect {
                Effect::Created(name)
                | Effect::Dropped { name, .. }
                | Effect::Altered(name)
                | Effect::Reindexed(name)
                | Effect::Rewritten(name) => {
                    // The foreign keys of child tables change when a column is renamed.
                    names.extend(self.catalog.children(name).map(|(child, _)| child.clone()));
                    names.insert(name.clone());
                }
                Effect::Renamed { from, to } => {
                    names.extend(self.catalog.children(from).map(|(child, _)| child.clone()));
                    names.extend([from.clone(), to.clone()]);
                }
                Effect::SchemaDropped(schema) => {
                    let tables = self
                        .catalog
                        .tables
                        .values()
                        .filter(|table| table.rule.schema == *schema);
                    names.extend(tables.map(CapturedTable::name));
                }
                _ => {}
            }
        }
        for name in &names {
            let table = name.to_string();
            let old_key = self.catalog.tables.get(&table).map(|old| old.key.clone());
            self.read_definition(name).await?;
            let Some(new) = self.catalog.tables.get(&table) else {
                continue;
            };
            // Without a primary key, a unique index serves as one. After a restart the catalog has
            // the new key already, while the cursor of a copy may still be of the old one.
            let pending = self.registry.state(&table).copy();
            let has_cursor = pending.is_some_and(|copy| copy.cursor.is_some());
            if old_key.is_some_and(|key| key != new.key) || (has_cursor && !new.has_primary_key) {
                self.invalidate_if_captured(name, "its key may have changed");
            }
        }
        Ok(names.iter().map(Name::to_string).collect())
    }

    /// Fails if a column that is not published gets a name that is, because the next copy would publish its
    /// values.
    fn check_rename(&mut self, name: &Name, from: &String, to: &String) -> Result<(), Failure> {
        let Some(rule) = self.rule(name).filter(|it| !it.shows(from) && it.shows(to)) else {
            return Ok(());
        };
        let table = rule.name();
        for column in [from, to] {
            self.registry.schema_history.note_name(&table, column);
        }
        Err(Failure::Permanent(if rule.hides(from) {
            format!(
                "the masked or excluded column {from:?} of {table} was renamed to {to:?}: add that to column_masks or exclude_columns"
            )
        } else {
            unlisted_rename(&table, from, to)
        }))
    }

    /// Whether the server copies a table for a statement depends on its engine, indexes and checks, so each
    /// statement counts. The catalog may be ahead of the log. But if the table has lost a generated column since,
    /// that later statement causes a copy.
    fn on_alter(&mut self, name: &Name) {
        let table = self.catalog.tables.get(&name.to_string());
        if table.is_some_and(CapturedTable::has_generated_column) {
            self.invalidate_if_captured(name, "DDL may have computed its generated columns again");
        }
    }

    fn invalidate_if_captured(&mut self, name: &Name, cause: &str) {
        if self.rule(name).is_some() {
            self.registry.invalidate(&name.to_string(), cause);
        }
    }

    async fn truncate(&mut self, rule: &Rule, origin: &mut Origin) -> Result<(), Failure> {
        let (table, topic) = (rule.name(), self.filter.topic(rule));
        // The user may delete the topic of a dropped table, and a killed source then repeats the drop.
        if self.catalog.tables.contains_key(&table)
            || self.publisher.existing_partitions(&topic).await?.is_some()
        {
            Table::without_columns(table, topic)
                .publish(Change::Truncate, origin, &mut self.publisher)
                .await?;
        } else {
            tracing::info!(
                "{table} gets no truncate, because neither it nor its topic {topic} exists"
            );
            // The statement's other records must get the numbers that they had in the earlier run.
            origin.sequence += 1;
        }
        if let Some(window) = self.transient.window(&rule.name()) {
            window.keys.clear();
            window.is_changed = true;
            window.newest = None;
        }
        self.registry.apply(&rule.name(), Event::Matched);
        Ok(())
    }

    /// The log has all rows of a new table. `CREATE TABLE IF NOT EXISTS` may have done nothing, but
    /// then the table is known already.
    fn on_create(&mut self, name: &Name) {
        let table = name.to_string();
        if self.is_gone(&table) {
            self.registry.apply(&table, Event::Matched);
        }
        let captured = self.catalog.tables.get(&table);
        if self.rule(name).is_some() && captured.is_none_or(|it| it.problem.is_none()) {
            // Only a copy tells readers the columns of an empty table, and that they have all of it.
            let event = if self.registry.has_types {
                Event::Found
            } else {
                Event::Created
            };
            self.registry.apply(&table, event);
        }
    }

    async fn on_drop(&mut self, name: &Name, origin: &mut Origin) -> Result<(), Failure> {
        let Some(rule) = self.rule(name) else {
            return Ok(());
        };
        self.truncate(&rule, origin).await?;
        self.registry.forget(&rule.name());
        if self.filter.is_listed(name) {
            self.registry.list_as_stale(&rule.name(), GONE);
        }
        Ok(())
    }

    fn note_renaming(&self, renamings: &mut BTreeMap<Name, Renaming>, from: &Name, to: &Name) {
        let has_excluded_rows =
            self.filter.is_excluded(from) || self.registry.is_hidden(&from.to_string());

        let source = renamings.entry(from.clone()).or_insert(Renaming {
            existed: true,
            exists: false,
            has_excluded_rows,
        });
        source.exists = false;
        let has_excluded_rows = source.has_excluded_rows;
        let target = renamings.entry(to.clone()).or_default();
        target.exists = true;
        target.has_excluded_rows = has_excluded_rows;
    }

    async fn on_rename(
        &mut self,
        name: &Name,
        renaming: &Renaming,
        origin: &mut Origin,
    ) -> Result<(), Failure> {
        let table = name.to_string();
        if renaming.existed && !renaming.exists {
            self.on_drop(name, origin).await?;
        }
        self.registry.unhide(&table);
        if !renaming.exists || self.rule(name).is_none() {
            return Ok(());
        }
        // Rules match by name, but an excluded table that is renamed to `…_backup` must stay excluded. A
        // table that replaces a captured table is meant to be captured.
        let takes_place = self.filter.is_listed(name)
            || (renaming.existed && self.registry.state(&table).is_copied());
        if renaming.has_excluded_rows && !takes_place {
            self.registry.apply(&table, Event::RenamedFromExcluded);
        } else {
            // The cause of an earlier entry, such as that the table is gone, no longer holds.
            self.registry.apply(&table, Event::Matched);
            self.registry
                .invalidate(&table, "another table was renamed to it");
        }
        Ok(())
    }

    /// Handles foreign key cascades, which change child rows without logging them. `applies` returns
    /// whether this change of `parent` triggers a given foreign key.
    pub(super) fn cascade(
        &mut self,
        parent: &Name,
        action: Option<Action>,
        applies: impl Fn(&ForeignKey) -> bool,
    ) {
        let reached = |action| self.catalog.descendants(parent, action, &applies);
        let affected = match action {
            Some(Action::Insert) => return,
            Some(action) => reached(action),
            None => &reached(Action::Update) | &reached(Action::Delete),
        };
        for name in affected {
            if self.rule(&name).is_some() {
                let cause = format!(
                    "a foreign key can pass changes of {parent} on to it, which the log lacks"
                );
                self.mark_stale(&name.to_string(), &cause);
            }
        }
    }
}
