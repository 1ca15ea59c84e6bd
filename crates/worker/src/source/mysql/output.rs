//! What the source knows about its tables: which are captured, which need a copy, and which differ
//! from their records.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use anyhow::{Result, anyhow};
use mysql_async::Conn;

use super::binlog::effect::Name;
use super::binlog::map::TableMap;
use super::captured::Captured;
use super::catalog::Catalog;
use super::config::{Config, Filter};
use super::connection::in_time;
use super::layout::Layout;
use super::pace::Pace;
use super::progress::{Invalidation, Save};
use super::progress::{Progress, UNLOGGED};
use super::server::{self, Position, Server};
use crate::connector::Context;
use crate::source::columns::without_ids;
use crate::source::publisher::Publisher;
use crate::source::roster::{Problems, Roster};
use crate::source::rule::Rule;
use crate::source::table::{Change, Table};
use crate::source::table_state::Repair;

pub(super) const GONE: &str =
    "it was dropped or renamed: create it again, or remove it from include_tables";
/// Limits the copies caused by a session that keeps writing without logging rows.
const MAX_REPEATED_COPIES: u32 = 3;

pub(super) struct Output<'a> {
    pub(super) context: &'a Context,
    pub(super) config: &'a Config,
    pub(super) filter: &'a Filter,
    pub(super) server: &'a Server,
    pub(super) connection: Conn,
    pub(super) catalog: Catalog,
    pub(super) publisher: Publisher,
    pub(super) progress: Progress<'a>,
    pub(super) roster: Roster<'a>,
    /// The tables whose changes the server does not log.
    pub(super) unlogged: BTreeSet<String>,
    pub(super) notes: Notes,
}

/// State that is kept only in memory.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) window: Option<Window>,
    pub(super) current: CurrentCopy,
    /// Table maps by their IDs.
    pub(super) maps: HashMap<u64, Arc<Mapped>>,
    repeated_copies: HashMap<String, u32>,
    /// The end of the log when the catalog was last read, until the stream gets there.
    catalog_position: Option<Position>,
    pub(super) paces: HashMap<String, Pace>,
}

/// The table that the copier has worked on last.
#[derive(Default)]
pub(super) struct CurrentCopy {
    pub(super) table: String,
    /// What its copy waits for, as the status shows it.
    pub(super) waiting_for: Option<String>,
}

/// A change, with the columns that its table had then.
pub(super) struct LastChange {
    pub(super) mapped: Arc<Mapped>,
    pub(super) change: Change<'static>,
}

pub(super) struct Mapped {
    pub(super) event: Vec<u8>,
    pub(super) name: Name,
    pub(super) map: TableMap,
    /// `None` if the table is not captured, or if the log has no names for its columns.
    pub(super) layout: Option<Layout>,
}

/// Watches a table between reading some of its rows and publishing them.
#[derive(Default)]
pub(super) struct Window {
    pub(super) table: String,
    /// The keys of the rows that were read and have not changed in the log since.
    pub(super) keys: HashSet<Vec<Option<String>>>,
    pub(super) is_changed: bool,
    /// The result of the last change, unless that was a `TRUNCATE`.
    pub(super) newest: Option<LastChange>,
}

impl Notes {
    pub(super) fn window(&mut self, table: &str) -> Option<&mut Window> {
        self.window.as_mut().filter(|window| window.table == table)
    }
}

impl Output<'_> {
    pub(super) fn rule(&self, name: &Name) -> Option<Rule> {
        let rule = self.filter.rule(name)?;
        let is_hidden = self.roster.is_hidden(&rule.name());
        (!is_hidden && !self.catalog.ignores(name, self.filter)).then_some(rule)
    }

    /// Whether the rows of a table are published, or can change others through foreign keys.
    pub(super) fn matters(&self, name: &Name) -> bool {
        self.rule(name).is_some() || self.catalog.children(name).next().is_some()
    }

    /// The definition of a table that can be copied, and what makes its records.
    pub(super) fn readable(&self, name: &str) -> Option<(&Captured, Table)> {
        let captured = self.catalog.tables.get(name)?;
        let topic = self.filter.topic(&captured.rule);
        let table = captured.table(topic, self.config.include_types);
        captured.problem.is_none().then_some((captured, table))
    }

    /// The tables that are captured now, or that have records.
    pub(super) fn known_tables(&self) -> BTreeSet<String> {
        let mut tables = self.roster.names(|_| true);
        tables.extend(self.catalog.tables.keys().cloned());
        tables.retain(|table| !self.roster.is_hidden(table));
        tables
    }

    pub(super) fn invalidate_all(&mut self, cause: &str) {
        for table in self.known_tables() {
            self.roster.invalidate(&table, cause);
        }
    }

    /// Begins to watch a table, of which rows were read or are read next.
    pub(super) fn open_window(&mut self, table: &str, keys: HashSet<Vec<Option<String>>>) {
        self.roster.restarted.clear();
        self.notes.window = Some(Window {
            table: table.to_owned(),
            keys,
            ..Window::default()
        });
    }

    /// Returns `None` if the rows are obsolete, because the copy has restarted or the table was dropped.
    pub(super) fn close_window(&mut self) -> Option<Window> {
        let window = self.notes.window.take();
        window.filter(|window| !self.roster.restarted.contains(&window.table))
    }

    /// Whether a copy is pending that has read nothing yet, and will therefore see a change.
    fn awaits_copy(&mut self, table: &str) -> bool {
        let pending = self.roster.state(table).copy();
        pending.is_some_and(|copy| copy.cursor.is_none()) && self.notes.window(table).is_none()
    }

    /// A session has changed a table without logging the rows.
    pub(super) fn lacks_rows(&mut self, table: &str, cause: &str) {
        let is_new = !self.awaits_copy(table);
        let count = self
            .notes
            .repeated_copies
            .entry(table.to_owned())
            .or_default();
        *count = count.saturating_add(is_new.into());
        if *count <= MAX_REPEATED_COPIES {
            self.roster.invalidate(table, cause);
        } else {
            self.doubt(table, cause);
        }
    }

    /// Reports a table as possibly stale, and copies it only later, because the cause is likely to recur.
    pub(super) fn doubt(&mut self, table: &str, cause: &str) {
        self.roster.set_clean(table, false);
        if let Some(window) = self.notes.window(table) {
            window.is_changed = true;
        }
        if self.awaits_copy(table) {
            return;
        }
        let repair = if self.roster.may_copy() {
            let rows = self
                .catalog
                .tables
                .get(table)
                .and_then(|it| it.estimated_rows);
            Repair::At(
                self.notes
                    .paces
                    .entry(table.to_owned())
                    .or_default()
                    .next_copy(rows),
            )
        } else {
            Repair::WhenAllowed
        };
        self.roster.doubt(table, cause, repair);
    }

    pub(super) fn doubt_all(&mut self, cause: &str) {
        for table in self.known_tables() {
            self.doubt(&table, cause);
        }
    }

    /// Captures these tables as the catalog has them now, or lists their problems together with `others`.
    pub(super) fn review(&mut self, tables: &BTreeSet<String>, mut others: Problems) {
        for name in tables {
            let Some(table) = self.catalog.tables.get(name) else {
                continue;
            };
            if self.unlogged.contains(name) {
                others.insert(name.clone(), UNLOGGED.to_owned());
            }
            if let Some(problem) = &table.problem {
                others.insert(name.clone(), problem.clone());
            } else {
                let topic = self.filter.topic(&table.rule);
                self.roster
                    .capture(&table.rule, topic, &without_ids(&table.names()), &table.key);
            }
        }
        let exists = |name: &str| tables.contains(name) && self.catalog.tables.contains_key(name);
        self.roster.block(&others, exists);
    }

    /// Reads the definition of a table again, which can change without an entry in the log.
    pub(super) async fn reload(&mut self, table: &str) -> Result<()> {
        for name in readings(table) {
            self.read_definition(&name).await?;
        }
        self.notes.maps.clear();
        Ok(())
    }

    pub(super) async fn read_definition(&mut self, name: &Name) -> Result<()> {
        let histories = &self.roster.histories;
        in_time(self.catalog.refresh(
            &mut self.connection,
            self.server,
            self.filter,
            histories,
            name,
        ))
        .await?;
        self.note_catalog_position().await
    }

    async fn note_catalog_position(&mut self) -> Result<()> {
        if !self.roster.histories.is_empty() {
            self.notes.catalog_position =
                Some(in_time(server::log_end(&mut self.connection)).await?);
        }
        Ok(())
    }

    /// Tells the roster when no change waits that is older than the catalog.
    async fn settle_columns(&mut self) -> Result<()> {
        let position = &self.progress.state.position;
        let is_reached = |end: &mut Position| !position.is_before(end);
        if self.notes.catalog_position.take_if(is_reached).is_none() {
            return Ok(());
        }
        let mut has_changed = self.roster.pass_loss();
        for table in self
            .catalog
            .tables
            .values()
            .filter(|it| it.problem.is_none())
        {
            has_changed |= self
                .roster
                .settle(&table.rule, &without_ids(&table.names()));
        }
        if has_changed {
            self.notes.maps.clear();
            // A routine checkpoint may keep an older position, which the histories no longer cover.
            self.save().await?;
        }
        Ok(())
    }

    /// Plans the copies at startup.
    pub(super) async fn plan(&mut self) -> Result<()> {
        let (filter, catalog) = (self.filter, &self.catalog);
        // A table that is no longer selected misses changes, and needs a new copy if it returns.
        self.roster.deselect(&filter.selection, |table, _| {
            readings(table)
                .any(|name| filter.rule(&name).is_some() && !catalog.ignores(&name, filter))
        });
        for table in filter.selection.rules.iter().map(Rule::name) {
            self.roster.reveal(&table);
        }
        self.roster.start(catalog.unfit())?;
        let exists = |name: &String| catalog.tables.values().any(|it| it.names().contains(name));
        self.roster
            .histories
            .check_wildcard(&filter.selection.wildcard, exists)?;
        // Otherwise the log has the statement, for which readers get a `truncate`.
        if self.progress.skips_log {
            self.roster
                .note_vanished(|table| catalog.tables.contains_key(table));
        }
        let mut problems = catalog.problems(filter);
        // The log has said why such a table is missing, and will show its return.
        problems.retain(|table, _| !self.is_gone(table));
        self.review(&self.catalog.tables.keys().cloned().collect(), problems);
        let is_new = std::mem::take(&mut self.progress.saved.is_new);
        for (name, table) in &self.catalog.tables {
            if table.problem.is_none() {
                self.roster.plan(name, is_new);
            }
        }
        for Invalidation { table, cause } in std::mem::take(&mut self.progress.invalid) {
            self.roster.invalidate(&table, cause);
        }
        if let Some(store) = &self.progress.store {
            let known = self.known_tables();
            store.repair(&mut self.roster, |table| known.contains(table));
        }
        self.note_catalog_position().await?;
        self.take_requests().await?;
        self.save().await
    }

    pub(super) fn is_gone(&self, table: &str) -> bool {
        let doubt = self.roster.state(table).doubt();
        doubt.is_some_and(|doubt| doubt.cause == GONE)
    }

    async fn take_requests(&mut self) -> Result<()> {
        let Some(store) = &mut self.progress.store else {
            return Ok(());
        };
        self.roster.check_partitions(&mut self.publisher).await?;
        for table in store.take_requests().await? {
            let is_selected = readings(&table).any(|name| self.filter.rule(&name).is_some());
            let is_known = self.catalog.tables.contains_key(&table)
                || self.roster.state(&table).doubt().is_some();
            if is_selected && is_known {
                self.roster.request(&table);
                self.notes.maps.clear();
                self.notes.repeated_copies.remove(&table);
            } else {
                self.context.status.error(&anyhow!(
                    "a copy of {table} was requested, but it is not captured: name it as in the stream of its records"
                ));
            }
        }
        Ok(())
    }

    /// Runs the periodic tasks, every few seconds.
    pub(super) async fn tick(&mut self) -> Result<()> {
        self.settle_columns().await?;
        if !self.progress.take_due() {
            return Ok(());
        }
        if let Some(error) = in_time(self.server.replica_error(&mut self.connection)).await? {
            self.unlogged = self.catalog.tables.keys().cloned().collect();
            self.review(&self.unlogged.clone(), Problems::new());
            self.save().await?;
            return Err(error);
        }
        // The log does not say which tables a `GRANT` makes readable.
        let blocked = &self.roster.names(|state| state.blocker().is_some()) - &self.unlogged;
        for table in &blocked {
            self.reload(table).await?;
        }
        self.review(&blocked, Problems::new());
        self.take_requests().await?;
        for table in self
            .roster
            .tick(|table| self.catalog.tables.contains_key(table))
        {
            self.notes.paces.entry(table).or_default().note_repeat();
        }
        let publisher = &mut self.publisher;
        self.progress
            .save(&self.roster, publisher, Save::IfWorthwhile)
            .await?;
        self.report();
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        self.publisher.flush().await?;
        self.report();
        Ok(())
    }

    pub(super) async fn save(&mut self) -> Result<()> {
        let publisher = &mut self.publisher;
        self.progress
            .save(&self.roster, publisher, Save::Always)
            .await?;
        self.report();
        Ok(())
    }

    /// Updates the status. The broker must have all records.
    fn report(&self) {
        let state = &self.progress.state;
        let CurrentCopy {
            table: current,
            waiting_for,
        } = &self.notes.current;
        let copying = self.roster.copying();
        let table = copying.get(current).or(copying.first());
        let rows = table.and_then(|it| self.catalog.tables.get(it)?.estimated_rows);
        let waiting_for = waiting_for.clone().filter(|_| table == Some(current));
        self.roster.report(table, rows, waiting_for);
        self.context.status.lock().log_position = state
            .seeks_until
            .is_none()
            .then(|| state.position.to_string());
    }
}

/// All ways to split a stream name into schema and table, because both can contain dots.
pub(super) fn readings(stream: &str) -> impl Iterator<Item = Name> {
    stream.match_indices('.').map(|(at, _)| Name {
        schema: stream[..at].to_owned(),
        table: stream[at + 1..].to_owned(),
    })
}
