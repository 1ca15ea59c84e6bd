//! What the source knows about its tables: which are captured, which need a copy, and which differ
//! from their records.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use anyhow::{Result, anyhow};
use chrono::Utc;
use mysql_async::Conn;

use super::binlog::effect::Name;
use super::binlog::map::TableMap;
use super::catalog::Catalog;
use super::config::{Config, Filter};
use super::connection::in_time;
use super::layout::Layout;
use super::pace::Pace;
use super::progress::Progress;
use super::server::Server;
use crate::connector::Context;
use crate::source::command;
use crate::source::publisher::Publisher;
use crate::source::selection::{Rule, SnapshotMode};
use crate::source::table::Change;
use crate::source::verdicts::{self, Verdicts};
use crate::status::StaleTable;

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
    pub(super) verdicts: &'a Verdicts,
    pub(super) notes: Notes,
}

/// State that is kept only in memory.
#[derive(Default)]
pub(super) struct Notes {
    /// The tables whose copy needs no `truncate`, because all their published records are still correct.
    pub(super) clean: HashSet<String>,
    pub(super) window: Option<Window>,
    /// The table that was last copied from, and what its copy waits for.
    pub(super) current: (String, Option<String>),
    /// Table maps by their IDs.
    pub(super) maps: HashMap<u64, Arc<Mapped>>,
    repeated_copies: HashMap<String, u32>,
    pub(super) paces: HashMap<String, Pace>,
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
    pub(super) newest: Option<(Arc<Mapped>, Change<'static>)>,
    /// The rows are obsolete, because the copy has restarted or the table was dropped.
    pub(super) is_void: bool,
}

impl Notes {
    pub(super) fn window(&mut self, table: &str) -> Option<&mut Window> {
        self.window.as_mut().filter(|window| window.table == table)
    }

    /// Drops what was read of a table, and what was known about its records.
    fn reset(&mut self, table: &str) {
        self.clean.remove(table);
        if let Some(window) = self.window(table) {
            window.is_void = true;
        }
    }
}

impl Output<'_> {
    pub(super) fn rule(&self, name: &Name) -> Option<Rule> {
        let rule = self.filter.rule(name)?;
        let is_hidden = self.progress.state.hidden.contains(&rule.name());
        (!is_hidden && !self.catalog.ignores(name, self.filter)).then_some(rule)
    }

    /// Whether the rows of a table are published, or can change others through foreign keys.
    pub(super) fn matters(&self, name: &Name) -> bool {
        self.rule(name).is_some() || self.catalog.children(name).next().is_some()
    }

    /// The tables that are captured now, or that have records.
    pub(super) fn known_tables(&self) -> BTreeSet<String> {
        let state = &self.progress.state;
        let existing = self
            .catalog
            .tables
            .keys()
            .filter(|name| !state.hidden.contains(*name));
        let unfinished = state.copies.pending.keys().chain(state.copies.stale.keys());
        existing
            .chain(&state.copied)
            .chain(unfinished)
            .cloned()
            .collect()
    }

    /// Handles a table whose rows were added or removed without row events in the log.
    pub(super) fn invalidate(&mut self, table: &str, cause: &str) {
        self.verdicts.note_doubt(table);
        self.notes.reset(table);
        let copies = &mut self.progress.state.copies;
        copies.invalidate(self.context, self.config.snapshot.mode, table, cause);
    }

    pub(super) fn invalidate_all(&mut self, cause: &str) {
        for table in self.known_tables() {
            self.invalidate(&table, cause);
        }
    }

    /// Whether a copy is pending that has read nothing yet, and will therefore see a change.
    fn awaits_copy(&mut self, table: &str) -> bool {
        let pending = self.progress.state.copies.pending.get(table);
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
            self.invalidate(table, cause);
        } else {
            self.doubt(table, cause);
        }
    }

    /// Reports a table as possibly stale, and copies it only later, because the cause is likely to recur.
    pub(super) fn doubt(&mut self, table: &str, cause: &str) {
        self.verdicts.note_doubt(table);
        self.notes.clean.remove(table);
        if let Some(window) = self.notes.window(table) {
            window.is_changed = true;
        }
        if self.awaits_copy(table) {
            return;
        }
        self.plan_repair(table);
        if self.progress.state.copies.stale.contains_key(table) {
            return;
        }
        let command = command::copy(self.context, table);
        self.context.status.error(&anyhow!(
            "the records of {table} may differ from the table, because {cause}; to copy it again, run `{command}`"
        ));
        let stale = &mut self.progress.state.copies.stale;
        stale.insert(table.to_owned(), cause.to_owned());
    }

    fn plan_repair(&mut self, table: &str) {
        let repairs = &mut self.progress.state.repairs;
        if let Some(captured) = self.catalog.tables.get(table)
            && captured.problem.is_none()
            && !matches!(
                self.config.snapshot.mode,
                SnapshotMode::Never | SnapshotMode::InitialOnly
            )
            && !repairs.contains_key(table)
        {
            let pace = self.notes.paces.entry(table.to_owned()).or_default();
            repairs.insert(table.to_owned(), pace.next_copy(captured.estimated_rows));
        }
    }

    fn begin_due_repairs(&mut self) {
        let state = &mut self.progress.state;
        for (table, due) in std::mem::take(&mut state.repairs) {
            let cause = state.copies.stale.get(&table);
            let Some(cause) = cause.filter(|_| self.config.snapshot.mode != SnapshotMode::Never)
            else {
                continue;
            };
            // A copy that began again at each change would never end.
            if Utc::now() < due || state.copies.pending.contains_key(&table) {
                state.repairs.insert(table, due);
                continue;
            }
            tracing::warn!("{table} is copied again, because {cause}");
            state.copies.request(&table);
            self.notes.reset(&table);
            self.notes.paces.entry(table).or_default().note_repeat();
        }
    }

    pub(super) fn doubt_all(&mut self, cause: &str) {
        for table in self.known_tables() {
            self.doubt(&table, cause);
        }
    }

    pub(super) fn forget(&mut self, table: &str) {
        self.notes.reset(table);
        self.progress.state.repairs.remove(table);
        self.progress.state.copied.remove(table);
        self.progress.state.copies.finish(table);
    }

    /// Plans the copies at startup. With `again`, all tables are copied.
    pub(super) async fn plan(&mut self, again: bool, unlogged: BTreeSet<String>) -> Result<()> {
        let (filter, catalog, state) = (self.filter, &self.catalog, &mut self.progress.state);
        let is_selected = |table: &str| {
            readings(table)
                .any(|name| filter.rule(&name).is_some() && !catalog.ignores(&name, filter))
        };
        // A table that is no longer selected misses changes, and needs a new copy if it returns.
        state.copied.retain(|table| is_selected(table));
        state.copies.retain(is_selected);
        state.hidden.retain(|table| {
            is_selected(table) && !readings(table).any(|name| filter.is_listed(&name))
        });
        let is_first = std::mem::take(&mut self.progress.saved.is_new);
        for table in catalog
            .tables
            .keys()
            .filter(|table| !state.hidden.contains(*table))
        {
            let is_known = state.copied.contains(table) || state.copies.pending.contains_key(table);
            if (again || !is_known) && self.config.snapshot.mode != SnapshotMode::Never {
                state.copies.request(table);
                self.notes.clean.extend(is_first.then(|| table.clone()));
            }
        }
        let before = std::mem::replace(&mut state.unlogged, unlogged.clone());
        for table in before.difference(&unlogged) {
            if self.catalog.tables.contains_key(table) {
                self.invalidate(table, "the server did not log its changes for some time");
            }
        }
        for (table, cause) in std::mem::take(&mut self.progress.invalid) {
            if !self.progress.state.hidden.contains(&table) {
                self.invalidate(&table, cause);
            }
        }
        for table in &self.progress.take_lost_copies() & &self.known_tables() {
            self.progress.state.copies.request(&table);
            self.notes.reset(&table);
        }
        self.take_requests().await?;
        self.save().await
    }

    async fn take_requests(&mut self) -> Result<()> {
        for table in self.progress.take_requests().await? {
            let state = &mut self.progress.state;
            let is_selected = readings(&table).any(|name| self.filter.rule(&name).is_some());
            let is_known =
                self.catalog.tables.contains_key(&table) || state.copies.stale.contains_key(&table);
            if is_selected && is_known {
                state.hidden.remove(&table);
                state.copies.request(&table);
                self.notes.reset(&table);
                self.progress.note_copy(&table);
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

    fn apply_verdicts(&mut self) {
        let state = &mut self.progress.state;
        // A comparison also reads the hidden tables, whose copy would publish excluded rows.
        let is_captured =
            |table: &str| self.catalog.tables.contains_key(table) && !state.hidden.contains(table);
        for table in self
            .verdicts
            .apply(self.context, &mut state.copies, is_captured)
        {
            self.invalidate(&table, verdicts::DIFFERS);
        }
    }

    /// Runs the periodic tasks, every few seconds.
    pub(super) async fn tick(&mut self) -> Result<()> {
        if self.progress.take_due() {
            if let Some(error) = in_time(self.server.replica_error(&mut self.connection)).await? {
                self.progress.state.unlogged = self.catalog.tables.keys().cloned().collect();
                self.save().await?;
                return Err(error);
            }
            self.take_requests().await?;
            self.apply_verdicts();
            self.begin_due_repairs();
            self.progress.save_if_behind(&mut self.publisher).await?;
            self.report();
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        self.publisher.flush().await?;
        self.report();
        Ok(())
    }

    pub(super) async fn save(&mut self) -> Result<()> {
        self.progress.save(&mut self.publisher).await?;
        self.report();
        Ok(())
    }

    /// Updates the status. The broker must have all records.
    fn report(&self) {
        let state = &self.progress.state;
        let (current, waiting_for) = &self.notes.current;
        let first = || state.copies.progress(state.copies.pending.keys().next()?);
        let copy = state
            .copies
            .progress(current)
            .or_else(first)
            .map(|mut copy| {
                copy.estimated_rows = self
                    .catalog
                    .tables
                    .get(&copy.table)
                    .and_then(|table| table.estimated_rows);
                copy.waiting_for = waiting_for.clone().filter(|_| copy.table == *current);
                copy
            });
        let mut stale_tables = state.copies.stale_tables();
        for entry in &mut stale_tables {
            if let Some(due) = state.repairs.get(&entry.table) {
                let due = due.format("%F %T UTC");
                entry.cause = format!("{}; it is copied again at {due}", entry.cause);
            }
        }
        for (tables, cause) in [
            (
                &state.hidden,
                "an excluded table was renamed to it: add it to exclude_tables, or request a copy to capture it",
            ),
            (
                &state.unlogged,
                "the server does not log its changes: check binlog-do-db, binlog-ignore-db and log_replica_updates",
            ),
        ] {
            let entry = |table: &String| StaleTable {
                table: table.clone(),
                cause: cause.to_owned(),
            };
            stale_tables.extend(tables.iter().map(entry));
        }
        let mut report = self.context.status.lock();
        (report.copy, report.stale_tables) = (copy, stale_tables);
        report.log_position = state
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
