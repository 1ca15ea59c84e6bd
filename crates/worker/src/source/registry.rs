//! The tables of a CDC source: it applies events to their [states](TableState), and reports and stores these.
//!
//! A table is *stale* if its records may differ from it, and *blocked* while the cause of that lasts. To
//! *invalidate* a table is to copy it again, or to report it as stale if the snapshot mode forbids copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use anyhow::{Result, anyhow, ensure};
use chrono::Utc;
use serde::{Deserialize, Serialize};

use super::capture_settings::{CaptureSettings, SettingsByTable};
use super::cdc::Cdc;
use super::command;
use super::publisher::Publisher;
use super::rule::Rule;
use super::schema_history::{Columns, SchemaHistory};
use super::selection::{Selection, SnapshotMode};
use super::table_state::{CopyAttempt, Event, PendingCopy, Repair, Staleness, TableState};
use super::verify_results::Verdict;
use crate::context::Context;
use crate::error::{Failure, TableFailure};
use crate::status::{CopyProgress, StaleTable};

const SKIP: &str = "or set skip_failing_tables to go on with the other tables";
const DESELECTED: &str = "the settings no longer select it (a list of tables replaces whole schemas): select it again, or name it in exclude_tables";
const WITHHELD: &str = "the source had no history of its masks, and so withheld dropped and renamed columns from older changes";
const SKIPPED: &str = "the table or its key was dropped or renamed before the source could check that no column was computed from a hidden one; if its rows still exist, they get a copy";
const DROPPED: &str = "it was dropped, renamed or unpublished, and readers keep its last rows: bring it back, or name it in exclude_tables";

/// What keeps tables from being captured, by their `stream` names.
pub(crate) type Problems = BTreeMap<String, String>;

/// The states as a checkpoint stores them: one map for each of their parts.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredStates {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) pending: BTreeMap<String, PendingCopy>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) stale: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) repairs: BTreeMap<String, Repair>,
    /// Why pending copies have failed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    failures: BTreeMap<String, String>,
}

impl StoredStates {
    pub(crate) fn block(&mut self, table: &str, cause: &str) {
        self.stale.insert(table.to_owned(), cause.to_owned());
        self.repairs.insert(table.to_owned(), Repair::AfterCause);
    }
}

/// What a running source knows about each of its tables, by `schema.table`.
pub(crate) struct TableRegistry<'a> {
    context: &'a Context,
    source: &'a Cdc,
    states: BTreeMap<String, TableState>,
    /// An index of the tables in [`TableState::Copying`], because the stream asks for them after every
    /// change.
    copying: BTreeSet<String>,
    pub(crate) capture_settings: SettingsByTable,
    pub(crate) schema_history: SchemaHistory,
    /// Records have types and the markers of copies.
    pub(crate) has_types: bool,
    /// The checkpoint has no capture settings, so any table may have been captured.
    pub(super) has_legacy_checkpoint: bool,
    /// The time of the last copy that the newest checkpoint includes.
    pub(super) last_copy: Option<i64>,
    /// The tables whose copy must begin again, so that rows already read must not be published. The copier
    /// clears this set.
    pub(crate) restarted: BTreeSet<String>,
    /// The tables whose skipped changes were reported, so that each is reported once.
    skipped: BTreeSet<String>,
}

impl<'a> TableRegistry<'a> {
    pub(crate) fn new(context: &'a Context, source: &'a Cdc) -> Self {
        Self {
            context,
            source,
            states: BTreeMap::new(),
            copying: BTreeSet::new(),
            has_legacy_checkpoint: false,
            last_copy: None,
            capture_settings: SettingsByTable::new(),
            schema_history: SchemaHistory::default(),
            has_types: source.has_types(None),
            restarted: BTreeSet::new(),
            skipped: BTreeSet::new(),
        }
    }

    /// Restores the states from a checkpoint. `copied` has the tables of which a copy has ever ended.
    pub(crate) fn load(&mut self, mut stored: StoredStates, copied: BTreeSet<String>) {
        for table in copied {
            self.set(&table, TableState::InSync);
        }
        for (table, copy) in stored.pending {
            let is_copied = self.state(&table).is_copied();
            let attempt = CopyAttempt {
                copy,
                staleness: None,
                is_copied,
            };
            let state = match stored.failures.remove(&table) {
                Some(cause) => TableState::CopyFailed(attempt, cause),
                None => TableState::Copying(attempt),
            };
            self.set(&table, state);
        }
        for (table, cause) in stored.stale {
            let repair = stored.repairs.remove(&table).unwrap_or_default();
            let state = self.state(&table).clone();
            self.set(
                &table,
                state.with_staleness(Some(Staleness { cause, repair })),
            );
        }
    }

    pub(crate) fn stored(&self) -> StoredStates {
        let mut stored = StoredStates::default();
        for (table, state) in &self.states {
            if let Some(copy) = state.copy() {
                let copy = PendingCopy {
                    skips_truncate: false,
                    ..copy.clone()
                };
                stored.pending.insert(table.clone(), copy);
            }
            if let Some(cause) = state.failure() {
                stored.failures.insert(table.clone(), cause.clone());
            }
            if let Some(Staleness { cause, repair }) = state.staleness() {
                stored.stale.insert(table.clone(), cause.clone());
                stored.repairs.insert(table.clone(), *repair);
            }
        }
        stored
    }

    pub(crate) fn state(&self, table: &str) -> &TableState {
        self.states.get(table).unwrap_or(&TableState::Uncopied)
    }

    /// The tables whose state meets a condition, except those in [`TableState::Uncopied`].
    pub(crate) fn names(&self, condition: impl Fn(&TableState) -> bool) -> BTreeSet<String> {
        let states = self.states.iter().filter(|(_, state)| condition(state));
        states.map(|(table, _)| table.clone()).collect()
    }

    pub(crate) fn copying(&self) -> &BTreeSet<String> {
        &self.copying
    }

    /// The progress of a copy, which the copier advances.
    pub(crate) fn copy_mut(&mut self, table: &str) -> Option<&mut PendingCopy> {
        match self.states.get_mut(table)? {
            TableState::Copying(attempt) => Some(&mut attempt.copy),
            _ => None,
        }
    }

    pub(crate) fn is_hidden(&self, table: &str) -> bool {
        matches!(self.state(table), TableState::Hidden)
    }

    pub(crate) fn may_copy(&self) -> bool {
        self.source.mode != SnapshotMode::Never
    }

    /// Whether readers must wait for the table's first copy.
    pub(crate) fn awaits_copy(&self, table: &str) -> bool {
        let state = self.state(table);
        !state.is_copied()
            && (state.copy().is_some() || self.may_copy() && state.blocker().is_some())
    }

    fn set(&mut self, table: &str, state: TableState) {
        if matches!(state, TableState::Copying(_)) {
            self.copying.insert(table.to_owned());
        } else {
            self.copying.remove(table);
        }
        if state == TableState::Uncopied {
            self.states.remove(table);
        } else {
            self.states.insert(table.to_owned(), state);
        }
    }

    /// Changes the state of a table, and logs or reports the change.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "callers make it for this call"
    )]
    pub(crate) fn apply(&mut self, table: &str, event: Event) {
        let old = self.state(table).clone();
        let new = old.clone().next(event.clone(), self.may_copy());
        let cause = match &event {
            Event::Invalidated(cause) => Some(cause),
            Event::Unblocked => old.blocker(),
            Event::Time(_) if new != old => old.staleness().map(|staleness| &staleness.cause),
            _ => None,
        };
        if cause.is_some() || matches!(event, Event::Requested | Event::RenamedFromExcluded) {
            self.restarted.insert(table.to_owned());
        }
        if cause.is_some() || matches!(event, Event::MarkedStale(_)) {
            self.source.process.verify_results.note_stale(table);
        }
        match (cause.filter(|_| new.copy().is_some()), &event) {
            (Some(_), Event::Unblocked) => tracing::info!("{table} can be captured, and is copied"),
            (Some(cause), _) => tracing::warn!("{table} is copied again, because {cause}"),
            (None, _) => {}
        }
        if matches!(event, Event::CopyBegan | Event::Matched)
            && let Some(settings) = self.capture_settings.get_mut(table)
        {
            settings.is_edited = false;
        }
        let command = || command::copy(self.context, table);
        if let Event::CopyFailed(cause) = &event {
            self.context.status.error(&anyhow!(
                "cannot copy {table}: {cause}; to try again with the same settings, run `{}`",
                command()
            ));
        } else if let Some(Staleness { cause, .. }) = new.staleness()
            && new.blocker().is_none()
            && old.staleness().is_none_or(|old| old.cause != *cause)
        {
            self.context.status.error(&anyhow!(
                "the records of {table} may differ from the table, because {cause}; to copy it again, run `{}`",
                command()
            ));
        }
        self.set(table, new);
    }

    /// Handles a table whose rows were added or removed without a change that the source could publish.
    pub(crate) fn invalidate(&mut self, table: &str, cause: &str) {
        self.apply(table, Event::Invalidated(cause.to_owned()));
    }

    pub(crate) fn mark_stale(&mut self, table: &str, cause: &str, repair: Repair) {
        let cause = cause.to_owned();
        self.apply(table, Event::MarkedStale(Staleness { cause, repair }));
    }

    /// Shows a dropped table among the stale ones, but counts no error, because its records are right.
    pub(crate) fn list_as_stale(&mut self, table: &str, cause: &str) {
        let staleness = Staleness {
            cause: cause.to_owned(),
            repair: Repair::OnRequest,
        };
        self.set(table, TableState::Uncopied.with_staleness(Some(staleness)));
    }

    /// Resumes the unfinished copies at startup. Fails if the changes of an `unfit` table can neither be
    /// published nor skipped.
    pub(crate) fn start(&mut self, mut unfit: Problems) -> Result<()> {
        unfit.retain(|table, _| !self.may_skip(table));
        ensure!(unfit.is_empty(), "{}, {SKIP}", describe(&unfit));
        for table in self.names(|state| state.copy().is_some() && self.is_first_attempt()) {
            self.apply(&table, Event::Started);
        }
        Ok(())
    }

    /// Whether the source has not yet completed a startup in this process.
    pub(crate) fn is_first_attempt(&self) -> bool {
        !self.source.process.has_started.load(Ordering::Relaxed)
    }

    /// Plans the copy of a table that is captured at the start. A source that `is_new` has published nothing.
    pub(crate) fn plan(&mut self, table: &str, is_new: bool) {
        if self.source.mode == SnapshotMode::Always && self.is_first_attempt() && !is_new {
            self.invalidate(table, "the snapshot mode is always");
        }
        self.apply(table, Event::Found);
        self.set_skips_truncate(table, is_new);
    }

    /// Sets whether the table's copy can do without a `truncate`.
    pub(crate) fn set_skips_truncate(&mut self, table: &str, skips_truncate: bool) {
        if let Some(copy) = self.copy_mut(table) {
            copy.skips_truncate = skips_truncate;
        }
    }

    pub(crate) fn request(&mut self, table: &str) {
        self.apply(table, Event::Requested);
        self.note_copy(table);
    }

    /// Call this before the `truncate` of a copy. The next checkpoint must include that copy.
    pub(crate) fn note_copy(&self, table: &str) {
        self.source.process.copies.note(table, self.last_copy);
        self.source.process.overlapping.lock().remove(table);
    }

    /// Notes that a name no longer refers to the rows of an excluded table.
    pub(crate) fn unhide(&mut self, table: &str) {
        if self.is_hidden(table) {
            self.forget(table);
        }
    }

    /// Captures a table with these settings. `columns` are those that it has now.
    pub(crate) fn capture(
        &mut self,
        rule: &Rule,
        topic: String,
        columns: &Columns,
        key: &[String],
    ) {
        let table = &rule.name();
        let old = self.capture_settings.get(table);
        let is_keyless = key.is_empty() || !key.iter().all(|it| rule.shows(it));
        let mut settings = CaptureSettings {
            partitions: old
                .filter(|it| is_keyless && it.topic == topic)
                .and_then(|it| it.partitions),
            topic,
            rule: rule.clone(),
            has_types: self.has_types,
            hides_related: true,
            is_deselected: false,
            is_implicit: rule.is_implicit,
            removal_cause: None,
            is_edited: old.is_some_and(|it| it.is_edited),
            is_keyless,
        };
        if let Some(cause) = old.and_then(|old| settings.difference(old, columns)) {
            settings.is_edited = true;
            // A copy of a large table can take hours, so it must not begin merely because the worker is new.
            if old.is_some_and(|old| settings.is_upgrade_of(old)) {
                self.mark_stale(table, &cause, Repair::OnRequest);
            } else {
                self.invalidate(table, &cause);
            }
        }
        self.capture_settings.insert(table.clone(), settings);
        self.schema_history.note_catalog(rule, columns);
    }

    /// Reports a change that is skipped because it may have hidden values. Its table is usually gone, and so is
    /// neither copied nor listed as stale.
    pub(crate) fn report_skipped(&mut self, table: &str) {
        if !self.schema_history.is_lost() && !self.skipped.contains(table) {
            self.skipped.insert(table.to_owned());
            let error = anyhow!("changes of {table} were skipped, because {SKIPPED}");
            self.context.status.error(&error);
        }
    }

    /// Call this when the stream has caught up. Returns whether columns were withheld until now because the
    /// schema history was lost, so that cached rules are outdated.
    pub(crate) fn end_lost_history(&mut self) -> bool {
        let incomplete = self.schema_history.end_lost_history();
        // A dropped table is neither copied nor listed as stale, so only this error names it.
        if let Some(tables) = incomplete.as_ref().filter(|it| !it.is_empty()) {
            self.context.status.error(&anyhow!(
                "records of {} lack values, because {WITHHELD}",
                tables.join(", ")
            ));
        }
        incomplete.is_some()
    }

    /// Call this when the stream has passed the moment at which the table had `columns`. Copies the table if
    /// an earlier rule has hidden values that are now wanted. Returns whether cached rules are outdated.
    pub(crate) fn retire_old_rules(&mut self, rule: &Rule, columns: &Columns) -> bool {
        let mut has_changed = self.schema_history.retire_old_rules(rule, columns);
        if let Some(column) = self.schema_history.take_withheld(rule, columns).first() {
            has_changed = true;
            let cause = format!("an earlier rule has hidden values of its column {column}");
            self.invalidate(&rule.name(), &cause);
        }
        if self.schema_history.take_incomplete(&rule.name()) {
            self.invalidate(&rule.name(), WITHHELD);
        }
        has_changed
    }

    /// Copies the tables without a key whose topic has got more partitions. A reader can then get the
    /// delete of a row before its insert, and has no key by which to remember it.
    pub(crate) async fn check_partitions(&mut self, publisher: &mut Publisher) -> Result<()> {
        let mut moved = Vec::new();
        for (table, settings) in &mut self.capture_settings {
            if settings.is_keyless
                && !settings.is_deselected
                && let Some(count) = publisher.existing_partitions(&settings.topic).await?
                && settings
                    .partitions
                    .replace(count)
                    .is_some_and(|old| old != count)
            {
                settings.is_edited = true;
                moved.push(table.clone());
            }
        }
        for table in moved {
            self.invalidate(
                &table,
                "it has no key, and its topic has got more partitions",
            );
        }
        Ok(())
    }

    /// Reports the tables whose capture has ended although the user has never named them in the settings.
    fn report_removed(&mut self, cause: &str, stays: impl Fn(&str, &Rule) -> bool) {
        for (table, settings) in &mut self.capture_settings {
            let has_records = self.states.get(table) != Some(&TableState::Hidden);
            if settings.is_implicit
                && !settings.is_deselected
                && has_records
                && !stays(table, &settings.rule)
            {
                settings.is_deselected = true;
                settings.removal_cause = Some(cause.to_owned());
                let error = anyhow!("{table} is no longer captured, because {cause}");
                self.context.status.error(&error);
            }
        }
    }

    /// Lists the tables that the database no longer has, and whose readers get no `truncate`.
    pub(crate) fn report_dropped(&mut self, exists: impl Fn(&str) -> bool) {
        self.report_removed(DROPPED, |table, _| exists(table));
    }

    /// Forgets the state of the tables that the settings no longer select, and keeps their capture settings.
    pub(crate) fn deselect(
        &mut self,
        selection: &Selection,
        is_selected: impl Fn(&str, Option<&Rule>) -> bool,
    ) {
        for settings in self.capture_settings.values_mut() {
            if selection.has_entry(&settings.rule.schema, &settings.rule.table) {
                settings.is_implicit = false;
                settings.removal_cause = None;
            }
        }
        self.report_removed(DESELECTED, |table, rule| is_selected(table, Some(rule)));
        for (table, settings) in &mut self.capture_settings {
            settings.is_deselected |= !is_selected(table, Some(&settings.rule));
        }
        for table in self.names(|_| true) {
            if !is_selected(&table, self.capture_settings.get(&table).map(|it| &it.rule)) {
                self.set(&table, TableState::Uncopied);
            }
        }
    }

    /// Forgets a table that the database no longer has.
    pub(crate) fn forget(&mut self, table: &str) {
        self.schema_history.forget(table);
        self.skipped.remove(table);
        self.set(table, TableState::Uncopied);
        self.restarted.insert(table.to_owned());
        if self
            .capture_settings
            .get(table)
            .is_some_and(|it| !it.is_deselected)
        {
            self.capture_settings.remove(table);
        }
    }

    /// Lists these tables for as long as their problems last, and reports the new ones in one error. A
    /// table that was listed before is unblocked if it `is_usable`.
    pub(crate) fn block(&mut self, problems: &Problems, is_usable: impl Fn(&str) -> bool) {
        for table in self.names(|state| state.blocker().is_some()) {
            if !problems.contains_key(&table) && is_usable(&table) {
                self.apply(&table, Event::Unblocked);
            }
        }
        let mut new = problems.clone();
        new.retain(|table, problem| {
            !self.is_hidden(table) && self.state(table).blocker() != Some(problem)
        });
        for (table, problem) in &new {
            self.mark_stale(table, problem, Repair::AfterCause);
        }
        if !new.is_empty() {
            self.context.status.error(&anyhow!(describe(&new)));
        }
    }

    /// Whether the user has agreed that changes of this table are lost, or no reader has got any.
    fn may_skip(&self, table: &str) -> bool {
        let is_captured = self
            .capture_settings
            .get(table)
            .is_some_and(|it| !it.is_deselected);
        self.source.skip_failing_tables
            || self.is_hidden(table)
            || !(is_captured || self.has_legacy_checkpoint || self.state(table).is_copied())
    }

    /// Handles the error of one change. Returns it unless the source may go on without that change.
    pub(crate) fn skip(&mut self, table: &str, failure: TableFailure) -> Result<(), Failure> {
        let TableFailure::Permanent(cause) = failure else {
            return Err(failure.into());
        };
        if !self.may_skip(table) {
            return Err(Failure::Permanent(format!("{cause}, {SKIP}")));
        }
        // A copy would fail at the same row, after its `truncate` has emptied the readers' table.
        self.mark_stale(
            table,
            &format!("a change was skipped ({cause})"),
            Repair::OnRequest,
        );
        Ok(())
    }

    /// Applies what comparisons have found, and begins the copies that are due. Returns those.
    pub(crate) fn tick(&mut self, is_captured: impl Fn(&str) -> bool) -> BTreeSet<String> {
        // A result of `verify` is ignored while the table is copied or blocked, because a copy will replace
        // its rows anyway.
        let is_open = |table: &str| {
            let state = self.state(table);
            is_captured(table)
                && !self.is_hidden(table)
                && state.copy().is_none()
                && state.blocker().is_none()
        };
        for (table, verdict) in self.source.process.verify_results.take(is_open) {
            let repair = self
                .state(&table)
                .staleness()
                .map(|staleness| staleness.repair);
            let is_edited = self
                .capture_settings
                .get(&table)
                .is_some_and(|it| it.is_edited);
            match verdict {
                Verdict::Equal if repair.is_some() && !is_edited => {
                    tracing::info!("{table} is no longer stale, because verify has found it equal");
                    self.apply(&table, Event::Matched);
                }
                Verdict::Differs if repair != Some(Repair::OnRequest) => {
                    self.invalidate(&table, "verify has found a difference");
                }
                // A difference that no copy repairs must not flood the topic.
                Verdict::DiffersAgain => {
                    let cause = "verify has found a difference again after a copy";
                    self.mark_stale(&table, cause, Repair::OnRequest);
                }
                Verdict::Equal | Verdict::Differs => {}
            }
        }
        let mut stale = self.names(|state| matches!(state, TableState::Stale { .. }));
        stale.retain(|table| {
            self.apply(table, Event::Time(Utc::now()));
            self.copying.contains(table)
        });
        stale
    }

    /// Brings the copy's progress and the stale tables in the status up to date. `table` is being copied.
    pub(crate) fn report(
        &self,
        table: Option<&String>,
        estimated_rows: Option<u64>,
        waiting_for: Option<String>,
    ) {
        let mut report = self.context.status.lock();
        let table = table.filter(|it| self.copying.contains(*it));
        report.health.copy = table.map(|table| CopyProgress {
            table: table.clone(),
            rows: self.state(table).copy().map_or(0, |copy| copy.rows),
            estimated_rows,
            tables_left: self.copying.len(),
            waiting_for,
        });
        let removed = self
            .capture_settings
            .iter()
            .filter_map(|(table, it)| Some((table, it.removal_cause.clone()?)));
        let stale = self
            .states
            .iter()
            .filter_map(|(table, it)| Some((table, it.report()?)));
        let causes: BTreeMap<_, _> = removed.chain(stale).collect();
        let entry = |(table, cause): (&String, String)| StaleTable {
            table: table.clone(),
            cause,
        };
        report.health.stale_tables = causes.into_iter().map(entry).collect();
    }
}

/// Names all tables before their causes, because a status cuts a long message.
pub(crate) fn describe(problems: &Problems) -> String {
    let names: Vec<_> = problems.keys().map(String::as_str).collect();
    let mut causes: Vec<_> = problems.values().map(String::as_str).collect();
    causes.dedup();
    format!(
        "records of {} are missing, because {}",
        names.join(", "),
        causes.join("; and ")
    )
}
