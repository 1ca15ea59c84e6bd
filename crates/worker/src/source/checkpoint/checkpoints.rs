//! Loads and saves the checkpoints of one source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::attachments::Attachments;
use super::intervals::Intervals;
use super::new_sinks;
use super::records::{CHECKPOINT, Checkpoint, Kind, RULES, Saved, SourceId};
use super::requests::requested_copies;
use super::start::{CannotResume, EarlierRuns, Search, Start, Startup};
use super::topic::Topic;
use crate::broker::Broker;
use crate::context::Context;
use crate::source::after_checkpoint::{AfterCheckpoint, OwnTables};
use crate::source::capture_settings::SettingsByTable;
use crate::source::cdc::Cdc;
use crate::source::hidden_by_table::HiddenByTable;
use crate::source::last_records::Check;
use crate::source::overlap;
use crate::source::publisher::Publisher;
use crate::source::registry::TableRegistry;
use crate::source::schema_history::SchemaHistory;
use crate::source::selection::Selection;
use crate::source::table_state::Repair;

/// The first interval is shorter, so that a worker that is killed repeatedly still makes progress.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
const INCOMPLETE: &str = "a record of the source's checkpoint is missing, so it may have missed a migration or an edit of its settings";

pub(crate) struct Checkpoints<'a, T> {
    context: &'a Context,
    source: &'a Cdc,
    topic: Topic,
    /// The newest checkpoint and its offset.
    saved: Option<Saved<T>>,
    /// [`Self::take_requests`] has returned the requests for copies before this offset.
    requests_end: u64,
    attachments: Attachments,
    startup: Startup,
    /// The tables that the source captures now.
    own: OwnTables,
    /// The topics whose beginning a new sink cannot read any more.
    expired_for_new_sinks: BTreeSet<String>,
    hidden_columns: HiddenByTable,
    has_types: bool,
    intervals: Intervals,
    due: Instant,
}

impl<'a, T: Clone + Default + PartialEq + Serialize + DeserializeOwned> Checkpoints<'a, T> {
    pub(crate) async fn open(context: &'a Context, source: &'a Cdc) -> Result<Self> {
        // The database would get no response while a retry waits.
        let broker = Broker::without_retries(context);
        Ok(Self {
            context,
            source,
            topic: Topic::open(broker, context, &source.identity).await?,
            saved: None,
            requests_end: 0,
            attachments: Attachments::default(),
            startup: Startup::default(),
            own: OwnTables::default(),
            expired_for_new_sinks: BTreeSet::new(),
            hidden_columns: HiddenByTable::default(),
            has_types: source.has_types(None),
            intervals: Intervals::new(),
            due: Instant::now() + FIRST_INTERVAL,
        })
    }

    /// Stores the column rules before they are checked. A rule for a column that is already dropped can stop
    /// the source before its next checkpoint. The user then removes the rule, but it must still hide the
    /// values in the changes that wait in the log.
    pub(crate) async fn store_rules(&mut self, selection: &Selection) -> Result<()> {
        let rules = selection.rules.iter().chain([&selection.wildcard]);
        let rules: Vec<_> = rules.filter(|it| it.names_columns()).collect();
        if rules.is_empty() || self.source.process.has_started.load(Ordering::Relaxed) {
            return Ok(());
        }
        let value = serde_json::to_vec(&rules)?;
        let bounds = self.topic.bounds().await?;
        let last = self.topic.last_record(bounds).await?;
        if last.is_none_or(|it| it.value != value) {
            self.topic.append(RULES, value).await?;
        }
        Ok(())
    }

    /// The newest checkpoint, whether or not the source can resume at it.
    pub(crate) async fn newest(&mut self) -> Result<Option<Checkpoint<T>>> {
        let mut offsets = self.topic.bounds().await?;
        while let Some(record) = self.topic.last_record(offsets.clone()).await? {
            if let Some(checkpoint) = Checkpoint::parse(&record) {
                return Ok(Some(checkpoint));
            }
            offsets.end = record.offset;
        }
        Ok(None)
    }

    /// The schema history of the newest checkpoint, for checks that run before the source knows where it
    /// starts.
    pub(crate) async fn newest_schema_history(&mut self) -> Result<SchemaHistory> {
        let newest = self.newest().await?.unwrap_or_default();
        // The source may resume at another checkpoint, so the next ones must not inherit these.
        let (topic, mut attachments) = (&mut self.topic, Attachments::default());
        if let Some(history) = attachments
            .load(topic, &newest, Kind::SchemaHistory)
            .await?
        {
            return Ok(history);
        }
        let settings = attachments.load(topic, &newest, Kind::CaptureSettings);
        let mut history = legacy_schema_history(&settings.await?.unwrap_or_default());
        if newest.reference(Kind::SchemaHistory).is_some() {
            history.add_hidden(&newest.hidden_columns);
        }
        Ok(history)
    }

    /// Decides where the source starts. Fails if changes are missing and starting over is not allowed.
    ///
    /// `topics` has the topic of each table. `check_resume` says why the database cannot continue at a
    /// checkpoint, if it cannot. Its second argument is whether the broker's volume was rebuilt after that
    /// checkpoint. It is called first without the records that followed the checkpoint, which are costly to
    /// read, and again with them.
    pub(crate) async fn start(
        &mut self,
        topics: BTreeMap<String, String>,
        earlier_runs: EarlierRuns,
        publisher: &mut Publisher,
        check_resume: impl Fn(&Checkpoint<T>, bool, &AfterCheckpoint) -> Option<CannotResume>,
    ) -> Result<Start<T>> {
        let mut search = Search::new(
            self.context,
            self.source,
            &mut self.topic,
            &mut self.startup,
        );
        let start = search
            .start(topics, earlier_runs, publisher, check_resume)
            .await?;
        (self.saved, self.requests_end) = search.finish();
        self.own.clone_from(self.startup.own());
        if let Some(Saved { checkpoint, .. }) = &self.saved {
            self.hidden_columns.clone_from(&checkpoint.hidden_columns);
            let had_types = had_types(&mut self.topic, checkpoint).await?;
            self.has_types = self.source.has_types(Some(had_types));
        }
        if let Start::Resume(checkpoint) = &start
            && let Some(known) = &checkpoint.sink_groups
        {
            let (broker, groups) = (self.topic.broker(), &self.source.target.sink_groups);
            self.expired_for_new_sinks =
                new_sinks::expired_topics(broker, groups, known, self.own.topics()).await?;
        }
        Ok(start)
    }

    /// What followed the checkpoint at which the source has resumed.
    pub(crate) fn after_checkpoint(&self) -> &AfterCheckpoint {
        self.startup.after_checkpoint()
    }

    /// The database's own attachment of a checkpoint, unless it has none or the record is missing.
    pub(crate) async fn attachment<A: DeserializeOwned>(
        &mut self,
        checkpoint: &Checkpoint<T>,
    ) -> Result<Option<A>> {
        self.load(checkpoint, Kind::Database).await
    }

    async fn load<A: DeserializeOwned>(
        &mut self,
        checkpoint: &Checkpoint<T>,
        kind: Kind,
    ) -> Result<Option<A>> {
        self.attachments
            .load(&mut self.topic, checkpoint, kind)
            .await
    }

    /// Loads the capture settings and the schema history of the checkpoint at which the source starts. The
    /// caller adds the states of the tables.
    pub(crate) async fn registry(&mut self, start: &Checkpoint<T>) -> Result<TableRegistry<'a>> {
        let mut registry = TableRegistry::new(self.context, self.source);
        registry.has_types = self.has_types;
        // A source that starts over still has to report the tables that it does not copy.
        if let Some(Saved {
            checkpoint: newest, ..
        }) = self.saved.clone()
        {
            registry.last_copy = newest.last_copy;
            let has_settings = start.reference(Kind::CaptureSettings).is_some();
            let origin = if has_settings { start } else { &newest };
            let capture_settings = self.load(origin, Kind::CaptureSettings).await?;
            let schema_history = self.load(origin, Kind::SchemaHistory).await?;
            // A checkpoint that refers to no history had no rules, or has them in its capture settings.
            let is_history_lost = match origin.reference(Kind::SchemaHistory) {
                Some(_) => schema_history.is_none(),
                None => {
                    origin.reference(Kind::CaptureSettings).is_some() && capture_settings.is_none()
                }
            };
            registry.has_legacy_checkpoint = capture_settings.is_none();
            registry.capture_settings = capture_settings.unwrap_or_default();
            registry.schema_history =
                schema_history.unwrap_or_else(|| legacy_schema_history(&registry.capture_settings));
            if !has_settings {
                registry.schema_history.rewind();
            }
            if is_history_lost {
                registry.schema_history.note_lost_history();
                registry.schema_history.add_hidden(&origin.hidden_columns);
            }
        }
        self.startup.add_rules(&mut registry);
        Ok(registry)
    }

    /// Plans a copy of each table that the source cannot continue exactly, or that a new sink lacks. Call it
    /// before the first checkpoint of this run.
    pub(crate) fn plan_repairs(
        &self,
        registry: &mut TableRegistry<'_>,
        is_captured: impl Fn(&str) -> bool,
    ) {
        if self.attachments.has_missed_one() {
            for table in self.own.tables.keys().filter(|it| is_captured(it)) {
                registry.mark_stale(table, INCOMPLETE, Repair::WhenAllowed);
                if let Some(settings) = registry.capture_settings.get_mut(table) {
                    settings.is_edited = true;
                }
            }
        }
        for (table, topic) in &self.own.tables {
            if self.expired_for_new_sinks.contains(topic)
                && is_captured(table)
                && registry.may_copy()
            {
                registry.invalidate(
                    table,
                    "a new sink needs the rows whose records have expired",
                );
            }
        }
        self.startup.plan_repairs(registry, is_captured);
    }

    /// The tables for which the user has requested a copy since the last call. The next checkpoint must
    /// include them in its state, because it marks the requests as done.
    pub(crate) async fn take_requests(&mut self) -> Result<Vec<String>> {
        let bounds = self.topic.bounds().await?;
        let offsets = self.requests_end.max(bounds.start)..bounds.end;
        let tables = requested_copies(&mut self.topic, offsets).await?;
        self.requests_end = bounds.end;
        Ok(tables)
    }

    /// Makes `value` the attachment of the next checkpoints.
    pub(crate) fn attach(&mut self, value: &impl Serialize) -> Result<()> {
        self.attachments.set(Kind::Database, value).map(drop)
    }

    /// Attaches the capture settings and the schema history to the next checkpoints.
    pub(crate) fn attach_registry(&mut self, registry: &TableRegistry<'_>) -> Result<()> {
        if !registry.schema_history.is_empty() || self.attachments.has(Kind::SchemaHistory) {
            self.attachments
                .set(Kind::SchemaHistory, &registry.schema_history)?;
        }
        self.hidden_columns = registry.schema_history.hidden_by_table();
        let capture_settings = &registry.capture_settings;
        if self
            .attachments
            .set(Kind::CaptureSettings, capture_settings)?
        {
            let selected = capture_settings.iter().filter(|(_, it)| !it.is_deselected);
            self.own.tables = selected
                .map(|(table, it)| (table.clone(), it.topic.clone()))
                .collect();
        }
        Ok(())
    }

    /// The state in the last checkpoint that was written.
    pub(crate) fn saved(&self) -> Option<&T> {
        self.saved.as_ref().map(|saved| &saved.checkpoint.state)
    }

    /// Whether [`Self::save`] is due. If so, starts the next interval. An idle source must also save, in
    /// order to detect lost records.
    pub(crate) fn take_due(&mut self) -> bool {
        let is_due = Instant::now() >= self.due;
        if is_due {
            self.due = Instant::now() + self.intervals.checkpoints;
        }
        is_due
    }

    /// Whether records were published after the last checkpoint.
    pub(crate) fn is_behind(&self, publisher: &Publisher) -> bool {
        let saved = self
            .saved
            .as_ref()
            .map(|saved| &saved.checkpoint.last_records);
        saved != publisher.last_records.as_ref()
    }

    /// Checks that the broker has every record so far. Then writes the checkpoint, unless it is
    /// the last record of the topic already, and returns whether it did.
    pub(crate) async fn save(
        &mut self,
        checkpoint: &mut Checkpoint<T>,
        publisher: &mut Publisher,
    ) -> Result<bool> {
        publisher.check(Check::Routine).await?;
        self.warn_of_overlap(publisher).await?;
        self.describe_source(checkpoint, publisher);
        let end = self.topic.bounds().await?.end;
        let last = self.saved.as_ref().filter(|saved| saved.offset + 1 == end);
        let last = last.map(|saved| &saved.checkpoint);
        self.attachments.renew_unless_in(last);
        let is_new = last != Some(checkpoint) || !self.attachments.are_stored();
        if is_new {
            let offset = self.write(checkpoint, end).await?;
            self.note_saved(checkpoint.clone(), offset);
        }
        *self.source.process.generation.lock() = Some(checkpoint.generation);
        Ok(is_new)
    }

    async fn warn_of_overlap(&mut self, publisher: &mut Publisher) -> Result<()> {
        let Some(last_records) = &mut publisher.last_records else {
            return Ok(());
        };
        let (status, process) = (&self.context.status, &self.source.process);
        let offsets = last_records.take_foreign_offsets();
        overlap::sample_and_warn(self.topic.broker(), status, process, &self.own, offsets).await
    }

    /// Fills in the fields that do not depend on the kind of database.
    fn describe_source(&self, checkpoint: &mut Checkpoint<T>, publisher: &Publisher) {
        checkpoint.source = Some(SourceId {
            selection: self.source.selection,
            database: publisher.database.clone(),
        });
        checkpoint.last_records = publisher.last_records.clone().unwrap_or_default();
        checkpoint.last_copy = checkpoint.last_copy.max(self.source.process.copies.last());
        checkpoint.hidden_columns.clone_from(&self.hidden_columns);
        checkpoint.has_types = Some(self.has_types);
        let groups = self.source.target.sink_groups.keys().cloned();
        checkpoint
            .sink_groups
            .get_or_insert_default()
            .extend(groups);
        checkpoint.replay_window_secs = self.source.replay_window_secs;
    }

    /// Appends the checkpoint and its new attachments to the topic, which ends at `end`. Returns its offset.
    async fn write(&mut self, checkpoint: &mut Checkpoint<T>, end: u64) -> Result<u64> {
        // Their age counts only here, so that an idle source writes nothing.
        self.attachments.renew_at(self.intervals.attachments);
        let last = self.attachments.store(&mut self.topic, checkpoint).await?;
        // `end` alone would mark a copy request as done that arrived after the last check.
        checkpoint.place(last.map_or(end, |it| it + 1), self.requests_end.min(end));
        self.topic
            .append(CHECKPOINT, serde_json::to_vec(checkpoint)?)
            .await
    }

    fn note_saved(&mut self, checkpoint: Checkpoint<T>, offset: u64) {
        // New records with an unchanged state are a partial transaction, which a retry repeats.
        if let Some(before) = &self.saved
            && before.checkpoint.last_records != checkpoint.last_records
            && before.checkpoint.state != checkpoint.state
        {
            self.context.status.add_progress();
        }
        self.saved = Some(Saved { checkpoint, offset });
        if self.requests_end >= offset {
            self.requests_end = offset + 1;
        }
    }

    /// Records that the source is starting over, before it changes anything in the database.
    pub(crate) async fn save_starting_over(&mut self, publisher: &mut Publisher) -> Result<()> {
        let Some(saved) = self.saved.as_ref().map(|it| it.checkpoint.clone()) else {
            return Ok(());
        };
        let generation = self.source.process.generation.lock().unwrap_or_default();
        let mut checkpoint = Checkpoint::first(generation.max(saved.generation));
        for kind in [Kind::Database, Kind::CaptureSettings, Kind::SchemaHistory] {
            // The reference to a missing attachment stays, so that a kill does not hide the loss.
            if self.load::<IgnoredAny>(&saved, kind).await?.is_none()
                && let Some(missing) = saved.reference(kind)
            {
                checkpoint.refer_to(kind, missing.offset, missing.checksum.unwrap_or(0));
            }
        }
        self.save(&mut checkpoint, publisher).await.map(drop)
    }
}

/// Whether the source published types when it wrote this checkpoint.
async fn had_types<T>(topic: &mut Topic, checkpoint: &Checkpoint<T>) -> Result<bool> {
    if let Some(has_types) = checkpoint.has_types {
        return Ok(has_types);
    }
    let mut attachments = Attachments::default();
    let settings = attachments.load(topic, checkpoint, Kind::CaptureSettings);
    let settings: SettingsByTable = settings.await?.unwrap_or_default();
    Ok(settings
        .values()
        .any(|it| it.has_types && !it.is_deselected))
}

/// Derives the schema history for a checkpoint without `histories`.
fn legacy_schema_history(capture_settings: &SettingsByTable) -> SchemaHistory {
    SchemaHistory::from_legacy_rules(capture_settings.values().map(|it| &it.rule))
}
