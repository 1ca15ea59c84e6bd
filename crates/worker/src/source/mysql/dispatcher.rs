//! Applies committed transactions to the captured tables. This file decides which tables are captured, copied
//! or stale. `changes.rs` adds the methods for row events, and `effects.rs` those for statements.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use anyhow::{Result, anyhow};
use mysql_async::Conn;

use super::binlog::effect::Name;
use super::binlog::map::TableMap;
use super::captured::CapturedTable;
use super::catalog::Catalog;
use super::config::{Config, Filter};
use super::connection::with_timeout;
use super::definitions::Definitions;
use super::layout::Layout;
use super::progress::{Invalidation, Save};
use super::progress::{Progress, UNLOGGED};
use super::recopy_backoff::RecopyBackoff;
use super::server::{self, Position, Server};
use crate::backlog::LogOffset;
use crate::context::Context;
use crate::source::publisher::Publisher;
use crate::source::registry::{Problems, TableRegistry};
use crate::source::rule::Rule;
use crate::source::schema_history::without_ids;
use crate::source::table::{Change, Table};
use crate::source::table_state::Repair;

pub(super) const GONE: &str =
    "it was dropped or renamed: create it again, or remove it from include_tables";
/// Limits the copies caused by a session that keeps writing without logging rows.
const MAX_REPEATED_COPIES: u32 = 3;

/// The state that the stream and the copier share.
pub(super) struct Dispatcher<'a> {
    pub(super) context: &'a Context,
    pub(super) config: &'a Config,
    pub(super) filter: &'a Filter,
    pub(super) server: &'a Server,
    pub(super) connection: Conn,
    pub(super) catalog: Catalog,
    pub(super) publisher: Publisher,
    pub(super) progress: Progress<'a>,
    pub(super) registry: TableRegistry<'a>,
    /// The tables whose changes the server does not log.
    pub(super) unlogged: BTreeSet<String>,
    pub(super) transient: Transient,
}

/// State that is kept only in memory.
#[derive(Default)]
pub(super) struct Transient {
    pub(super) window: Option<SnapshotWindow>,
    pub(super) current: CurrentCopy,
    /// Table maps by their IDs.
    pub(super) maps: HashMap<u64, Arc<MappedTable>>,
    /// How often each table was copied again because a session did not log its rows.
    repeated_copies: HashMap<String, u32>,
    /// The end of the log when the catalog was last read, until the stream gets there.
    catalog_position: Option<Position>,
    pub(super) definitions: Definitions,
    pub(super) recopy_backoffs: HashMap<String, RecopyBackoff>,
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
    pub(super) mapped: Arc<MappedTable>,
    pub(super) change: Change<'static>,
}

/// A decoded `TABLE_MAP` event. `event` has its bytes, so that a repeat need not be decoded again.
pub(super) struct MappedTable {
    pub(super) event: Vec<u8>,
    pub(super) name: Name,
    pub(super) map: TableMap,
    /// `None` if the table is not captured, or if the log has no names for its columns.
    pub(super) layout: Option<Layout>,
}

/// Collects the changes of a table between reading a chunk and publishing it, like the snapshot window of
/// Debezium. A row that changes meanwhile is dropped from the chunk.
#[derive(Default)]
pub(super) struct SnapshotWindow {
    pub(super) table: String,
    /// The keys of the rows that were read and have not changed in the log since.
    pub(super) keys: HashSet<Vec<Option<String>>>,
    pub(super) is_changed: bool,
    /// The result of the last change, unless that was a `TRUNCATE`.
    pub(super) newest: Option<LastChange>,
}

impl Transient {
    pub(super) fn window(&mut self, table: &str) -> Option<&mut SnapshotWindow> {
        self.window.as_mut().filter(|window| window.table == table)
    }
}

impl Dispatcher<'_> {
    /// The rule of a table, if it is captured.
    pub(super) fn rule(&self, name: &Name) -> Option<Rule> {
        let rule = self.filter.rule(name)?;
        let is_hidden = self.registry.is_hidden(&rule.name());
        (!is_hidden && !self.catalog.ignores(name, self.filter)).then_some(rule)
    }

    /// Whether the rows of a table are published, or can change others through foreign keys.
    pub(super) fn is_relevant(&self, name: &Name) -> bool {
        self.rule(name).is_some() || self.catalog.children(name).next().is_some()
    }

    /// The definition of a table that can be copied, and what makes its records.
    pub(super) fn readable(&self, name: &str) -> Option<(&CapturedTable, Table)> {
        let captured = self.catalog.tables.get(name)?;
        let topic = self.filter.topic(&captured.rule);
        let mut table = captured.table(topic);
        if self.registry.has_types {
            table = table.with_types(captured.types());
        }
        captured.problem.is_none().then_some((captured, table))
    }

    /// The tables that are captured now, or that have records.
    pub(super) fn known_tables(&self) -> BTreeSet<String> {
        let mut tables = self.registry.names(|_| true);
        tables.extend(self.catalog.tables.keys().cloned());
        tables.retain(|table| !self.registry.is_hidden(table));
        tables
    }

    pub(super) fn invalidate_all(&mut self, cause: &str) {
        for table in self.known_tables() {
            self.registry.invalidate(&table, cause);
        }
    }

    /// Begins to watch a table, of which rows were read or are read next.
    pub(super) fn open_window(&mut self, table: &str, keys: HashSet<Vec<Option<String>>>) {
        self.registry.restarted.clear();
        self.transient.window = Some(SnapshotWindow {
            table: table.to_owned(),
            keys,
            ..SnapshotWindow::default()
        });
    }

    /// Returns `None` if the rows are obsolete, because the copy has restarted or the table was dropped.
    pub(super) fn close_window(&mut self) -> Option<SnapshotWindow> {
        let window = self.transient.window.take();
        window.filter(|window| !self.registry.restarted.contains(&window.table))
    }

    /// Whether a copy is pending that has read nothing yet, and will therefore see a change.
    fn awaits_copy(&mut self, table: &str) -> bool {
        let pending = self.registry.state(table).copy();
        pending.is_some_and(|copy| copy.cursor.is_none()) && self.transient.window(table).is_none()
    }

    /// Handles a change whose rows the binlog lacks. The first few cause a copy at once, and later ones a
    /// delayed copy.
    pub(super) fn on_unlogged_rows(&mut self, table: &str, cause: &str) {
        let is_new = !self.awaits_copy(table);
        let count = self
            .transient
            .repeated_copies
            .entry(table.to_owned())
            .or_default();
        *count = count.saturating_add(is_new.into());
        if *count <= MAX_REPEATED_COPIES {
            self.registry.invalidate(table, cause);
        } else {
            self.mark_stale(table, cause);
        }
    }

    /// Reports a table as possibly stale, and copies it only later, because the cause is likely to recur.
    pub(super) fn mark_stale(&mut self, table: &str, cause: &str) {
        self.registry.set_skips_truncate(table, false);
        if let Some(window) = self.transient.window(table) {
            window.is_changed = true;
        }
        if self.awaits_copy(table) {
            return;
        }
        let repair = if self.registry.may_copy() {
            let rows = self
                .catalog
                .tables
                .get(table)
                .and_then(|it| it.estimated_rows);
            Repair::At(
                self.transient
                    .recopy_backoffs
                    .entry(table.to_owned())
                    .or_default()
                    .next_copy(rows),
            )
        } else {
            Repair::WhenAllowed
        };
        self.registry.mark_stale(table, cause, repair);
    }

    pub(super) fn mark_all_stale(&mut self, cause: &str) {
        for table in self.known_tables() {
            self.mark_stale(&table, cause);
        }
    }

    /// Captures these tables as the catalog has them now, or lists their problems together with `others`.
    pub(super) fn capture_or_report(&mut self, tables: &BTreeSet<String>, mut others: Problems) {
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
                let (columns, inputs) = (without_ids(&table.names()), table.inputs());
                self.registry
                    .capture(&table.rule, topic, &columns, &table.key);
                let history = &mut self.registry.schema_history;
                history.note_generated(name, &columns, |it| inputs.contains_key(it));
            }
        }
        let exists = |name: &str| tables.contains(name) && self.catalog.tables.contains_key(name);
        self.registry.block(&others, exists);
    }

    /// Reads the definition of a table again, which can change without an entry in the log.
    pub(super) async fn reload(&mut self, table: &str) -> Result<()> {
        for name in possible_names(table) {
            self.transient.definitions.forget(&name);
            self.read_definition(&name).await?;
        }
        self.transient.maps.clear();
        Ok(())
    }

    pub(super) async fn read_definition(&mut self, name: &Name) -> Result<()> {
        let schema_history = &self.registry.schema_history;
        with_timeout(self.catalog.refresh(
            &mut self.connection,
            self.server,
            self.filter,
            schema_history,
            name,
        ))
        .await?;
        let log_end = self.note_catalog_position().await?;
        if let Some(table) = self.catalog.tables.get(&name.to_string()) {
            self.transient.definitions.note(table, &log_end);
        }
        Ok(())
    }

    /// Returns the end of the log. The catalog shows no DDL from after it.
    async fn note_catalog_position(&mut self) -> Result<Position> {
        let log_end = with_timeout(server::log_end(&mut self.connection)).await?;
        if !self.registry.schema_history.is_empty() {
            self.transient.catalog_position = Some(log_end.clone());
        }
        Ok(log_end)
    }

    /// Drops replaced column rules once the stream has passed the position at which the catalog was read.
    async fn retire_old_rules(&mut self) -> Result<()> {
        let position = &self.progress.state.position;
        let is_reached = |end: &mut Position| !position.is_before(end);
        if self
            .transient
            .catalog_position
            .take_if(is_reached)
            .is_none()
        {
            return Ok(());
        }
        let mut has_changed = self.registry.end_lost_history();
        for table in self
            .catalog
            .tables
            .values()
            .filter(|it| it.problem.is_none())
        {
            has_changed |= self
                .registry
                .retire_old_rules(&table.rule, &without_ids(&table.names()));
        }
        if has_changed {
            self.transient.maps.clear();
            // A routine checkpoint may keep an older position, which the schema history no longer covers.
            self.save().await?;
        }
        Ok(())
    }

    /// Plans the copies at startup.
    pub(super) async fn plan(&mut self) -> Result<()> {
        let filter = self.filter;
        let catalog = &self.catalog;
        // A table that is no longer selected misses changes, and needs a new copy if it returns.
        self.registry.deselect(&filter.selection, |table, _| {
            possible_names(table)
                .any(|name| filter.rule(&name).is_some() && !catalog.ignores(&name, filter))
        });
        for table in filter.selection.rules.iter().map(Rule::name) {
            self.registry.unhide(&table);
        }
        self.registry.start(catalog.unfit())?;
        let wildcard = &filter.selection.wildcard;
        let exists = |name: &String| {
            let mut tables = catalog.tables.values();
            tables.any(|it| wildcard.is_among(name, &it.names()))
        };
        self.registry
            .schema_history
            .check_wildcard(wildcard, exists)?;
        // A source that resumes will find the `DROP` in the binlog and publish a `truncate`, so only one that
        // skips the binlog reports missing tables.
        if self.progress.skips_log {
            self.registry
                .report_dropped(|table| catalog.tables.contains_key(table));
        }
        let mut problems = catalog.problems(filter);
        // The log has said why such a table is missing, and will show its return.
        problems.retain(|table, _| !self.is_gone(table));
        self.capture_or_report(&self.catalog.tables.keys().cloned().collect(), problems);
        let is_new = std::mem::take(&mut self.progress.saved.is_new);
        for (name, table) in &self.catalog.tables {
            if table.problem.is_none() {
                self.registry.plan(name, is_new);
            }
        }
        for Invalidation { table, cause } in std::mem::take(&mut self.progress.invalid) {
            self.registry.invalidate(&table, cause);
        }
        if let Some(checkpoints) = &self.progress.checkpoints {
            let known = self.known_tables();
            checkpoints.plan_repairs(&mut self.registry, |table| known.contains(table));
        }
        let log_end = self.note_catalog_position().await?;
        for table in self.catalog.tables.values() {
            self.transient.definitions.note(table, &log_end);
        }
        self.take_requests().await?;
        self.save().await
    }

    pub(super) fn is_gone(&self, table: &str) -> bool {
        let staleness = self.registry.state(table).staleness();
        staleness.is_some_and(|staleness| staleness.cause == GONE)
    }

    async fn take_requests(&mut self) -> Result<()> {
        let Some(checkpoints) = &mut self.progress.checkpoints else {
            return Ok(());
        };
        self.registry.check_partitions(&mut self.publisher).await?;
        for table in checkpoints.take_requests().await? {
            let is_selected = possible_names(&table).any(|name| self.filter.rule(&name).is_some());
            let is_known = self.catalog.tables.contains_key(&table)
                || self.registry.state(&table).staleness().is_some();
            if is_selected && is_known {
                self.registry.request(&table);
                self.transient.maps.clear();
                self.transient.repeated_copies.remove(&table);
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
        self.retire_old_rules().await?;
        if !self.progress.take_due() {
            return Ok(());
        }
        if let Some(error) = with_timeout(self.server.replica_error(&mut self.connection)).await? {
            self.unlogged = self.catalog.tables.keys().cloned().collect();
            self.capture_or_report(&self.unlogged.clone(), Problems::new());
            self.save().await?;
            return Err(error);
        }
        // The log does not say which tables a `GRANT` makes readable.
        let blocked = &self.registry.names(|state| state.blocker().is_some()) - &self.unlogged;
        for table in &blocked {
            self.reload(table).await?;
        }
        self.capture_or_report(&blocked, Problems::new());
        self.take_requests().await?;
        for table in self
            .registry
            .tick(|table| self.catalog.tables.contains_key(table))
        {
            self.transient
                .recopy_backoffs
                .entry(table)
                .or_default()
                .note_repeat();
        }
        self.checkpoint(Save::IfWorthwhile).await
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        self.publisher.flush().await?;
        self.report();
        Ok(())
    }

    pub(super) async fn save(&mut self) -> Result<()> {
        self.checkpoint(Save::Always).await
    }

    async fn checkpoint(&mut self, when: Save) -> Result<()> {
        let tables = self.catalog.tables.values();
        let topics = tables.map(|table| self.filter.topic(&table.rule)).collect();
        let publisher = &mut self.publisher;
        // An acknowledgement marks its topic as used, so that of a dropped table's `truncate` comes first.
        publisher.flush().await?;
        publisher.set_topics_in_use(&topics);
        self.progress.save(&self.registry, publisher, when).await?;
        self.report();
        Ok(())
    }

    /// Updates the status. The broker must have all records.
    fn report(&self) {
        let state = &self.progress.state;
        let CurrentCopy {
            table: current,
            waiting_for,
        } = &self.transient.current;
        let copying = self.registry.copying();
        let table = copying.get(current).or(copying.first());
        let rows = table.and_then(|it| self.catalog.tables.get(it)?.estimated_rows);
        let waiting_for = waiting_for.clone().filter(|_| table == Some(current));
        self.registry.report(table, rows, waiting_for);
        let mut report = self.context.status.lock();
        report.log_offset = Some(LogOffset::new(&state.position.file, state.position.offset));
        report.health.log_position = state
            .gtid_only_until
            .is_none()
            .then(|| state.position.to_string());
    }
}

/// All ways to split a stream name into schema and table, because both can contain dots.
pub(super) fn possible_names(stream: &str) -> impl Iterator<Item = Name> {
    stream.match_indices('.').map(|(at, _)| Name {
        schema: stream[..at].to_owned(),
        table: stream[at + 1..].to_owned(),
    })
}
