//! Finds the checkpoint at which a source resumes, or decides that it starts over.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::{Result, anyhow, bail};
use serde::de::DeserializeOwned;

use super::missing_topics;
use super::records::{ATTACHMENT, COPY, Checkpoint, MISSING_TOPICS, RULES, START_OVER, Saved};
use super::topic::Topic;
use crate::context::Context;
use crate::source::after_checkpoint::{AfterCheckpoint, OwnTables};
use crate::source::cdc::Cdc;
use crate::source::event::Generation;
use crate::source::last_records::Check;
use crate::source::publisher::Publisher;
use crate::source::registry::TableRegistry;
use crate::source::rule::Rule;
use crate::source::selection::{SnapshotMode, WILDCARD};
use crate::source::{command, overlap};

/// Where a source starts.
pub(crate) enum Start<T> {
    /// It continues at a checkpoint from the topic.
    Resume(Checkpoint<T>),
    /// It is new or starts over, with this empty checkpoint.
    Fresh(Checkpoint<T>),
}

/// The result of reading the topic of checkpoints backwards.
struct SearchResult<T> {
    found: Result<Checkpoint<T>, CannotResume>,
    /// The user has run `start-over` since the newest checkpoint.
    is_start_over_allowed: bool,
    /// How many of the records read were no checkpoints.
    other_records: u64,
}

/// Why a source cannot resume.
pub(crate) enum CannotResume {
    NoCheckpoint,
    /// Changes may be missing, for this reason.
    Loss(String),
    /// The source was interrupted while it started over.
    StartingOver,
}

/// What the database shows of earlier runs of a source.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum EarlierRuns {
    None,
    /// A replication slot exists, but the user may have created it.
    Possible,
    /// A worker has confirmed changes.
    Certain,
}

/// What the search for a checkpoint has learned about the source's tables.
#[derive(Default)]
pub(super) struct Startup {
    /// The column rules with which workers have started after the checkpoint at which the source resumes.
    later_rules: Vec<Rule>,
    /// The source will repeat changes without knowing which masks applied to them, as after it was renamed or
    /// the broker was rebuilt.
    has_unknown_rules: bool,
    own: OwnTables,
    /// The tables whose repeated changes may get other numbers than they had, so that readers would
    /// drop some and apply others twice. A `sequence` counts only the changes of selected tables.
    renumbered: BTreeSet<String>,
    /// What followed the checkpoint at which the source has resumed.
    after_checkpoint: AfterCheckpoint,
}

impl Startup {
    pub(super) fn own(&self) -> &OwnTables {
        &self.own
    }

    pub(super) fn after_checkpoint(&self) -> &AfterCheckpoint {
        &self.after_checkpoint
    }

    /// Adds the column rules that the checkpoint's schema history lacks.
    pub(super) fn add_rules(&self, registry: &mut TableRegistry<'_>) {
        if self.has_unknown_rules {
            registry.schema_history.note_lost_history();
        }
        for rule in &self.later_rules {
            if rule.table == WILDCARD {
                let tables = registry
                    .capture_settings
                    .keys()
                    .chain(self.own.tables.keys());
                for (schema, table) in tables.filter_map(|it| it.split_once('.')) {
                    registry
                        .schema_history
                        .note_rule(&rule.for_table(schema, table));
                }
            } else {
                registry.schema_history.note_rule(rule);
            }
        }
    }

    /// Plans a copy of each table whose records after the checkpoint cannot be repeated exactly.
    pub(super) fn plan_repairs(
        &self,
        registry: &mut TableRegistry<'_>,
        is_captured: impl Fn(&str) -> bool,
    ) {
        for table in &self.renumbered {
            registry.invalidate(
                table,
                "its changes were repeated while other tables were selected",
            );
        }
        for table in &self.after_checkpoint.copies {
            if is_captured(table) && !registry.is_hidden(table) {
                registry.request(table);
            }
        }
    }
}

/// One pass backwards through the checkpoint topic.
pub(super) struct Search<'a, T> {
    context: &'a Context,
    source: &'a Cdc,
    topic: &'a mut Topic,
    startup: &'a mut Startup,
    /// The newest checkpoint, once the search has come to it.
    saved: Option<Saved<T>>,
    requests_end: u64,
}

impl<'a, T: Clone + Default + DeserializeOwned> Search<'a, T> {
    pub(super) fn new(
        context: &'a Context,
        source: &'a Cdc,
        topic: &'a mut Topic,
        startup: &'a mut Startup,
    ) -> Self {
        Self {
            context,
            source,
            topic,
            startup,
            saved: None,
            requests_end: 0,
        }
    }

    /// Returns the newest checkpoint, and the offset from which requests are unanswered.
    pub(super) fn finish(self) -> (Option<Saved<T>>, u64) {
        (self.saved, self.requests_end)
    }

    pub(super) async fn start(
        &mut self,
        topics: BTreeMap<String, String>,
        earlier_runs: EarlierRuns,
        publisher: &mut Publisher,
        check_resume: impl Fn(&Checkpoint<T>, bool, &AfterCheckpoint) -> Option<CannotResume>,
    ) -> Result<Start<T>> {
        self.startup.own = OwnTables {
            tables: topics,
            databases: vec![publisher.database.clone()],
        };
        let bounds = self.topic.bounds().await?;
        let SearchResult {
            found,
            is_start_over_allowed,
            other_records,
        } = self.search(bounds.clone(), check_resume).await?;
        self.context.status.set_changes_missing(None);
        self.startup.has_unknown_rules |= self.saved.is_none();
        // Without a slot, a source that does not resume begins at the end of the log.
        self.startup.has_unknown_rules &= found.is_ok() || earlier_runs != EarlierRuns::None;
        // The user can make requests before the first start.
        let has_run = bounds.end > other_records || self.generation().is_some();
        let loss = match found {
            Ok(checkpoint) => {
                publisher.last_records = Some(checkpoint.last_records.clone());
                return Ok(Start::Resume(checkpoint));
            }
            Err(CannotResume::NoCheckpoint) if !has_run => {
                // After a rename of the source or with a new broker, consumers may still have older
                // rows.
                let has_records = self.has_records().await?;
                if earlier_runs == EarlierRuns::None && !has_records {
                    return Ok(Start::Fresh(Checkpoint::first(Generation::default())));
                }
                // With `never`, no `truncate` follows.
                if has_records && !is_start_over_allowed && self.source.mode != SnapshotMode::Never
                {
                    self.check_overlap().await?;
                }
                if earlier_runs == EarlierRuns::Certain {
                    self.context.status.error(&anyhow!(
                        "the slot was used before, but the broker has no checkpoint; unless the source was renamed, changes may be missing. It continues from the database's current state"
                    ));
                }
                None
            }
            Err(CannotResume::NoCheckpoint) => {
                Some("the broker has lost all checkpoints".to_owned())
            }
            Err(CannotResume::StartingOver) => None,
            Err(CannotResume::Loss(reason)) => Some(reason),
        };
        if let Some(reason) = loss {
            // `initial` copies each table that no checkpoint names.
            let is_initial = self.source.mode == SnapshotMode::Initial && self.saved.is_none();
            if !(self.source.mode.may_start_over() || is_start_over_allowed || is_initial) {
                let command = command::start_over(self.context);
                self.context.status.set_changes_missing(Some(&reason));
                bail!(
                    "changes may be missing; to continue without them, run `{command}`. Cause: {reason}"
                );
            }
            let report = anyhow!(
                "changes may be missing, so the source continues without them. Cause: {reason}"
            );
            self.context.status.error(&report);
        }
        let saved = self.saved.as_ref().map(|saved| saved.checkpoint.generation);
        let newest = saved.max(self.generation()).unwrap_or_default();
        let generation = newest.max(self.startup.after_checkpoint.generation).next();
        Ok(Start::Fresh(Checkpoint::first(generation)))
    }

    /// Fails if another database publishes tables of the same names to the source's topics.
    async fn check_overlap(&mut self) -> Result<()> {
        let overlap = match self.source.process.overlap.get() {
            Some(known) => Some(known.clone()),
            None => overlap::why_not_start(self.topic.broker(), &self.startup.own).await?,
        };
        let Some(overlap) = overlap else {
            return Ok(());
        };
        bail!(
            "{}. If the database has moved, run `{}` to replace them",
            self.source.process.overlap.get_or_init(|| overlap),
            command::start_over(self.context)
        )
    }

    /// Searches backwards for the newest checkpoint whose records the broker still has.
    async fn search(
        &mut self,
        mut offsets: Range<u64>,
        check_resume: impl Fn(&Checkpoint<T>, bool, &AfterCheckpoint) -> Option<CannotResume>,
    ) -> Result<SearchResult<T>> {
        let mut other_records = 0;
        let mut is_start_over_allowed = false;
        let mut is_rebuilt = false;
        let mut lost = None;
        let mut missing_topics = BTreeSet::new();
        let found = loop {
            let Some(record) = self.topic.last_record(offsets.clone()).await? else {
                break Err(lost.map_or(CannotResume::NoCheckpoint, CannotResume::Loss));
            };
            // A rebuild of the broker's volume leaves a gap in the offsets.
            is_rebuilt |= record.offset + 1 < offsets.end;
            // The lost records may have had rules, even if the rebuild was to a later time than their removal:
            // checkpoints can expire between two backups.
            self.startup.has_unknown_rules |= is_rebuilt;
            offsets.end = record.offset;
            if record.key.as_deref() == Some(START_OVER.as_bytes()) {
                is_start_over_allowed |= self.saved.is_none();
            }
            if record.key.as_deref() == Some(RULES.as_bytes()) {
                let rules: Option<Vec<Rule>> =
                    self.note_if_unreadable(serde_json::from_slice(&record.value).ok());
                self.startup.later_rules.extend(rules.unwrap_or_default());
            }
            missing_topics.extend(missing_topics::named_by(&record));
            if [START_OVER, COPY, ATTACHMENT, RULES, MISSING_TOPICS]
                .map(|key| Some(key.as_bytes()))
                .contains(&record.key.as_deref())
            {
                other_records += 1;
                continue;
            }
            let Some(mut checkpoint) = self.note_if_unreadable(Checkpoint::parse(&record)) else {
                continue;
            };
            self.requests_end = checkpoint.requests_end().unwrap_or(record.offset);
            self.saved.get_or_insert_with(|| Saved {
                checkpoint: checkpoint.clone(),
                offset: record.offset,
            });
            // Consumers may have records of the later generation, which would override all new ones.
            if self
                .generation()
                .is_some_and(|last| checkpoint.generation < last)
            {
                break Err(CannotResume::Loss(
                    "the broker has lost the last copy".to_owned(),
                ));
            }
            match (
                check_resume(&checkpoint, is_rebuilt, &AfterCheckpoint::default()),
                &lost,
            ) {
                (None, _) => {}
                (Some(CannotResume::Loss(reason)), Some(lost)) => {
                    break Err(CannotResume::Loss(format!("{lost}, and {reason}")));
                }
                (Some(obstacle), _) => break Err(obstacle),
            }
            if let Some(loss) = self.find_loss(&mut checkpoint, &missing_topics).await? {
                lost = Some(loss);
                continue;
            }
            if let Some(lost) = &lost {
                tracing::warn!("{lost}; publishing them again");
            }
            // The checkpoint that announced the first copy may be among the lost ones.
            checkpoint.is_new &= !is_rebuilt;
            let mut after_checkpoint = self.read_after(&checkpoint, record.timestamp).await?;
            after_checkpoint.is_incomplete = is_rebuilt || lost.is_some();
            // Readers would drop all further changes, because they sort before those records.
            if Some(after_checkpoint.generation)
                > self
                    .saved
                    .as_ref()
                    .map(|newest| newest.checkpoint.generation)
            {
                self.startup.after_checkpoint.generation = after_checkpoint.generation;
                self.startup.has_unknown_rules = true;
                self.context.status.error(&anyhow!(
                    "the source discards its position, because its tables were copied after its checkpoint, as when it had another name, topic, slot_name or server_id for some time"
                ));
                break Err(CannotResume::StartingOver);
            }
            for table in &checkpoint.unfinished {
                if self.startup.own.tables.contains_key(table) {
                    after_checkpoint.positions.entry(table.clone()).or_default();
                }
            }
            if let Some(obstacle) = check_resume(&checkpoint, is_rebuilt, &after_checkpoint) {
                break Err(obstacle);
            }
            self.resume_at(&checkpoint, after_checkpoint, is_rebuilt);
            break Ok(checkpoint);
        };
        Ok(SearchResult {
            found,
            is_start_over_allowed,
            other_records,
        })
    }

    /// Says which records of a checkpoint the broker lacks. `missing_topics` were found missing after it.
    async fn find_loss(
        &mut self,
        checkpoint: &mut Checkpoint<T>,
        missing_topics: &BTreeSet<String>,
    ) -> Result<Option<String>> {
        let (last_records, broker) = (&mut checkpoint.last_records, self.topic.broker());
        last_records.retain(&self.startup.own.topics());
        if let Some(partition) = last_records.find_loss(broker, Check::Saved).await? {
            return Ok(Some(format!("the broker has lost records of {partition}")));
        }
        let emptied = last_records.find_emptied(broker, missing_topics).await?;
        Ok(emptied.map(|it| format!("the topic {} was deleted", it.topic)))
    }

    async fn read_after(
        &mut self,
        checkpoint: &Checkpoint<T>,
        saved_at: i64,
    ) -> Result<AfterCheckpoint> {
        let (own, written_by) = (&mut self.startup.own, checkpoint.source.as_ref());
        own.databases
            .extend(written_by.map(|it| it.database.clone()));
        AfterCheckpoint::read(self.topic.broker(), own, &checkpoint.last_records, saved_at).await
    }

    fn resume_at(
        &mut self,
        checkpoint: &Checkpoint<T>,
        after_checkpoint: AfterCheckpoint,
        is_rebuilt: bool,
    ) {
        let written_by = checkpoint.source.as_ref();
        if written_by.is_some_and(|it| it.selection != self.source.selection) {
            self.startup.renumbered = after_checkpoint.positions.keys().cloned().collect();
        }
        self.startup.after_checkpoint = after_checkpoint;
        self.startup
            .after_checkpoint
            .copies
            .extend(self.source.process.copies.after(checkpoint.last_copy));
        if is_rebuilt && self.generation().is_none() {
            tracing::warn!(
                "the broker was rebuilt from a backup; if a copy began after that backup, readers may have only a part of its table: request it again"
            );
        }
    }

    /// Takes a parsed record that may have or refer to column rules. If it could not be read, as after a
    /// rollback from a later worker version, those rules count as lost.
    fn note_if_unreadable<R>(&mut self, parsed: Option<R>) -> Option<R> {
        self.startup.has_unknown_rules |= parsed.is_none();
        parsed
    }

    fn generation(&self) -> Option<Generation> {
        *self.source.process.generation.lock()
    }

    async fn has_records(&mut self) -> Result<bool> {
        for partition in self
            .topic
            .broker()
            .partitions_of(&self.startup.own.topics())
            .await?
        {
            if self.topic.broker().bounds(&partition).await?.end > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
