//! What a CDC source remembers across restarts. Checkpoints are records of a topic, because pods
//! have no volume and a killed broker forgets committed offsets.
//!
//! A restore or a rebuild can bring back that topic and the source's other partitions from different
//! moments. So each checkpoint names the records that it relies on, and the source resumes at the
//! newest one whose records exist.
//!
//! The topic also has the user's requests (`copy`, `start-over`), and attachments: large values that many
//! checkpoints share. A source that cannot resume *starts over*: it begins a new [`Generation`], and copies
//! its tables again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use rivven_protocol::{BatchRecord, MessageData};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::after_checkpoint::{AfterCheckpoint, OwnTables};
use super::capture_settings::SettingsByTable;
use super::cdc::Cdc;
use super::event::Generation;
use super::last_records::{Check, LastRecords};
use super::publisher::Publisher;
use super::registry::TableRegistry;
use super::rule::Rule;
use super::schema_history::SchemaHistory;
use super::selection::{Selection, SnapshotMode, WILDCARD};
use super::{command, overlap, read_backwards};
use crate::broker::{Broker, Partition, STATE_TOPIC_PREFIX};
use crate::context::Context;
use crate::json_array::serialize_as_array;

const INTERVAL: Duration = Duration::from_secs(5);
/// The first interval is shorter, so that a worker that is killed repeatedly still makes progress.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
/// The key of the record with which the user accepts that changes are missing.
const START_OVER: &str = "start-over";
/// The key of the record with which the user requests a copy. Its value is the table name, in JSON.
const COPY: &str = "copy";
/// The key of a record with state that is large and rarely changes. Checkpoints refer to it.
const ATTACHMENT: &str = "attachment";
/// The key of a record with the rules for columns with which a worker has started.
const RULES: &str = "rules";

/// The stored form of a checkpoint. `T` is the part that depends on the database, such as the position in its
/// log. Older worker versions wrote only that part, so every other field has a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint<T> {
    #[serde(flatten)]
    pub(crate) state: T,
    #[serde(default)]
    pub(crate) generation: Generation,
    /// No copy has begun, so consumers have no rows that the first copy must replace.
    #[serde(default)]
    pub(crate) is_new: bool,
    /// The last record in each partition. The checkpoint is valid only while the broker has them all.
    #[serde(rename = "marks", default)]
    last_records: LastRecords,
    /// `state` includes the requests for copies before this offset.
    #[serde(default)]
    requests_end: Option<u64>,
    /// The offset of the database's own attachment. PostgreSQL keeps the baselines of its tables there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attachment: Option<u64>,
    /// The offset of the attachment with the settings under which each table is captured.
    #[serde(rename = "recipes", default, skip_serializing_if = "Option::is_none")]
    capture_settings: Option<u64>,
    /// The offset of the attachment with the history of masked and excluded columns.
    #[serde(rename = "histories", default, skip_serializing_if = "Option::is_none")]
    schema_history: Option<u64>,
    /// What the source captured when it wrote the checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<SourceId>,
    /// The tables that have records of a transaction that is only partly published.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unfinished: BTreeSet<String>,
    /// `state` includes the copies that were planned or begun up to this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_copy: Option<i64>,
}

/// Shows at a restart whether the source has other tables or another database server than before.
#[derive(Clone, PartialEq, Deserialize)]
struct SourceId {
    /// The fingerprint of the selected tables.
    selection: u32,
    /// The `metadata.database` of the records.
    database: String,
}

serialize_as_array!(SourceId {
    selection,
    database
});

/// Where a source starts.
pub(crate) enum Start<T> {
    /// It continues at a checkpoint from the topic.
    Resume(Checkpoint<T>),
    /// It is new or starts over, with this empty checkpoint.
    Fresh(Checkpoint<T>),
}

/// The result of reading the topic of checkpoints backwards.
struct Search<T> {
    found: Result<Checkpoint<T>, CannotResume>,
    /// The user has run `start-over` since the newest checkpoint.
    is_start_over_allowed: bool,
    /// How many of the records read were requests, attachments or rules.
    other_records: u64,
}

/// A checkpoint that the broker has.
#[derive(Clone)]
struct Saved<T> {
    checkpoint: Checkpoint<T>,
    offset: u64,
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

/// A large value that rarely changes. It is a record of its own, to which checkpoints refer by offset.
#[derive(Default)]
struct Attachment {
    json: Option<Bytes>,
    /// `None` until the broker has this value.
    offset: Option<u64>,
}

impl Attachment {
    /// Sets the value for the next checkpoints, and returns whether it has changed.
    fn set(&mut self, value: &impl Serialize) -> Result<bool> {
        // Wrapped in a list, so that an older worker version does not parse it as a checkpoint.
        let value = Bytes::from(serde_json::to_vec(&[value])?);
        let is_new = self.json.as_ref() != Some(&value);
        if is_new {
            self.json = Some(value);
            self.offset = None;
        }
        Ok(is_new)
    }

    fn load<A: DeserializeOwned>(&mut self, record: Option<MessageData>) -> Option<A> {
        let record = record?;
        let [value] = serde_json::from_slice(&record.value).ok()?;
        self.json = Some(record.value);
        self.offset = Some(record.offset);
        Some(value)
    }
}

/// Reads and writes the checkpoint topic of one source.
pub(crate) struct Checkpoints<'a, T> {
    context: &'a Context,
    source: &'a Cdc,
    /// This client does not retry, because the database would get no response while it waits.
    broker: Broker,
    partition: Partition,
    /// The newest checkpoint and its offset.
    saved: Option<Saved<T>>,
    /// [`Self::take_requests`] has returned the requests for copies before this offset.
    requests_end: u64,
    attachment: Attachment,
    capture_settings: Attachment,
    schema_history: Attachment,
    /// The column rules with which workers have started after the checkpoint at which the source resumes.
    later_rules: Vec<Rule>,
    /// The source will repeat changes without knowing which masks applied to them, as after it was renamed.
    has_unknown_rules: bool,
    own: OwnTables,
    /// The tables whose repeated changes may get other numbers than they had, so that readers would
    /// drop some and apply others twice. A `sequence` counts only the changes of selected tables.
    renumbered: BTreeSet<String>,
    /// What followed the checkpoint at which the source has resumed.
    pub(crate) after_checkpoint: AfterCheckpoint,
    due: Instant,
}

impl<T: Default> Checkpoint<T> {
    fn first(generation: Generation) -> Self {
        Self {
            generation,
            is_new: generation == Generation::default(),
            ..Self::default()
        }
    }

    /// Call this before publishing a change, and clear `unfinished` at the end of its transaction.
    pub(crate) fn note_change(&mut self, table: &str) {
        if !self.unfinished.contains(table) {
            self.unfinished.insert(table.to_owned());
        }
    }
}

/// Lets a source that has stopped at missing changes start over. Any other source writes its next
/// checkpoint after this record, which then has no effect.
pub(crate) async fn allow_start_over(context: &Context, identity: &str) -> Result<()> {
    request(context, identity, START_OVER, "{}".to_owned()).await
}

/// Asks the running or next started source to copy a table again.
pub(crate) async fn request_copy(context: &Context, identity: &str, table: &str) -> Result<()> {
    request(context, identity, COPY, serde_json::to_string(table)?).await
}

async fn request(
    context: &Context,
    identity: &str,
    key: &'static str,
    value: String,
) -> Result<()> {
    let mut broker = Broker::new(context);
    let partition = partition(&mut broker, context, identity).await?;
    broker
        .publish(&partition, batch(key, value))
        .await
        .map(drop)
}

/// Creates the partition of a source's checkpoints, unless it exists.
async fn partition(broker: &mut Broker, context: &Context, identity: &str) -> Result<Partition> {
    let hash = crc32fast::hash(identity.as_bytes());
    let topic = format!("{STATE_TOPIC_PREFIX}{}.{hash:08x}", context.status.name);
    broker.ensure_topic(&topic, 1).await?;
    Ok(Partition { topic, index: 0 })
}

/// Derives the schema history for a checkpoint of a worker version that stored none.
fn legacy_schema_history(capture_settings: &SettingsByTable) -> SchemaHistory {
    SchemaHistory::from_legacy_rules(capture_settings.values().map(|it| &it.rule))
}

fn batch(key: &'static str, value: impl Into<Bytes>) -> Vec<BatchRecord> {
    vec![BatchRecord {
        key: Some(key.into()),
        value: value.into(),
    }]
}

impl<'a, T: Clone + Default + PartialEq + Serialize + DeserializeOwned> Checkpoints<'a, T> {
    pub(crate) async fn open(context: &'a Context, source: &'a Cdc) -> Result<Self> {
        let mut broker = Broker::without_retries(context);
        Ok(Self {
            context,
            source,
            partition: partition(&mut broker, context, &source.identity).await?,
            broker,
            saved: None,
            requests_end: 0,
            attachment: Attachment::default(),
            capture_settings: Attachment::default(),
            schema_history: Attachment::default(),
            later_rules: Vec::new(),
            has_unknown_rules: false,
            own: OwnTables::default(),
            renumbered: BTreeSet::new(),
            after_checkpoint: AfterCheckpoint::default(),
            due: Instant::now() + FIRST_INTERVAL,
        })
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
        self.own = OwnTables {
            tables: topics,
            databases: vec![publisher.database.clone()],
        };
        let bounds = self.broker.bounds(&self.partition).await?;
        let Search {
            found,
            is_start_over_allowed,
            other_records,
        } = self.search(bounds.clone(), check_resume).await?;
        self.context.status.set_changes_missing(None);
        self.has_unknown_rules |= self.saved.is_none();
        // Without a slot, a source that does not resume begins at the end of the log.
        self.has_unknown_rules &= earlier_runs != EarlierRuns::None;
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
        let generation = newest.max(self.after_checkpoint.generation).next();
        Ok(Start::Fresh(Checkpoint::first(generation)))
    }

    fn generation(&self) -> Option<Generation> {
        *self.source.process.generation.lock()
    }

    /// Fails if another database publishes tables of the same names to the source's topics.
    async fn check_overlap(&mut self) -> Result<()> {
        let overlap = match self.source.process.overlap.get() {
            Some(known) => Some(known.clone()),
            None => overlap::why_not_start(&mut self.broker, &self.own).await?,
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
    ) -> Result<Search<T>> {
        let mut other_records = 0;
        let mut is_start_over_allowed = false;
        let mut is_rebuilt = false;
        let mut lost = None;
        let found = loop {
            let Some(record) = self.last_record(offsets.clone()).await? else {
                break Err(lost.map_or(CannotResume::NoCheckpoint, CannotResume::Loss));
            };
            // A rebuild of the broker's volume leaves a gap in the offsets.
            is_rebuilt |= record.offset + 1 < offsets.end;
            offsets.end = record.offset;
            if record.key.as_deref() == Some(START_OVER.as_bytes()) {
                is_start_over_allowed |= self.saved.is_none();
            }
            if record.key.as_deref() == Some(RULES.as_bytes()) {
                let rules = serde_json::from_slice::<Vec<Rule>>(&record.value);
                self.later_rules.extend(rules.unwrap_or_default());
            }
            if [START_OVER, COPY, ATTACHMENT, RULES]
                .map(|key| Some(key.as_bytes()))
                .contains(&record.key.as_deref())
            {
                other_records += 1;
                continue;
            }
            let Ok(mut checkpoint) = serde_json::from_slice::<Checkpoint<T>>(&record.value) else {
                continue;
            };
            self.requests_end = checkpoint.requests_end.unwrap_or(record.offset);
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
            checkpoint.last_records.retain(&self.own.topics());
            let last_records = &mut checkpoint.last_records;
            if let Some(partition) = last_records
                .find_loss(&mut self.broker, Check::Saved)
                .await?
            {
                lost = Some(format!("the broker has lost records of {partition}"));
                continue;
            }
            if let Some(lost) = lost {
                tracing::warn!("{lost}; publishing them again");
            }
            // The checkpoint that announced the first copy may be among the lost ones.
            checkpoint.is_new &= !is_rebuilt;
            let written_by = checkpoint.source.as_ref();
            self.own
                .databases
                .extend(written_by.map(|it| it.database.clone()));
            let mut after_checkpoint = AfterCheckpoint::read(
                &mut self.broker,
                &self.own,
                &checkpoint.last_records,
                record.timestamp,
            )
            .await?;
            // Readers would drop all further changes, because they sort before those records.
            if Some(after_checkpoint.generation)
                > self
                    .saved
                    .as_ref()
                    .map(|newest| newest.checkpoint.generation)
            {
                self.after_checkpoint.generation = after_checkpoint.generation;
                self.has_unknown_rules = true;
                self.context.status.error(&anyhow!(
                    "the source discards its position, because its tables were copied after its checkpoint, as when it had another name, topic, slot_name or server_id for some time"
                ));
                break Err(CannotResume::StartingOver);
            }
            for table in &checkpoint.unfinished {
                if self.own.tables.contains_key(table) {
                    after_checkpoint.positions.entry(table.clone()).or_default();
                }
            }
            if let Some(obstacle) = check_resume(&checkpoint, is_rebuilt, &after_checkpoint) {
                break Err(obstacle);
            }
            if written_by.is_some_and(|it| it.selection != self.source.selection) {
                self.renumbered = after_checkpoint.positions.keys().cloned().collect();
            }
            self.after_checkpoint = after_checkpoint;
            self.after_checkpoint
                .copies
                .extend(self.source.process.copies.after(checkpoint.last_copy));
            if is_rebuilt && self.generation().is_none() {
                tracing::warn!(
                    "the broker was rebuilt from a backup; if a copy began after that backup, readers may have only a part of its table: request it again"
                );
            }
            break Ok(checkpoint);
        };
        Ok(Search {
            found,
            is_start_over_allowed,
            other_records,
        })
    }

    async fn has_records(&mut self) -> Result<bool> {
        for partition in self.broker.partitions_of(&self.own.topics()).await? {
            if self.broker.bounds(&partition).await?.end > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The newest checkpoint, whether or not the source can resume at it.
    pub(crate) async fn newest(&mut self) -> Result<Option<Checkpoint<T>>> {
        let mut offsets = self.broker.bounds(&self.partition).await?;
        while let Some(record) = self.last_record(offsets.clone()).await? {
            if let Ok(checkpoint) = serde_json::from_slice::<Checkpoint<T>>(&record.value) {
                return Ok(Some(checkpoint));
            }
            offsets.end = record.offset;
        }
        Ok(None)
    }

    /// The state in the last checkpoint that was written.
    pub(crate) fn saved(&self) -> Option<&T> {
        self.saved.as_ref().map(|saved| &saved.checkpoint.state)
    }

    /// Makes `value` the attachment of the next checkpoints.
    pub(crate) fn attach(&mut self, value: &impl Serialize) -> Result<()> {
        self.attachment.set(value).map(drop)
    }

    /// Attaches the capture settings and the schema history to the next checkpoints.
    pub(crate) fn attach_registry(&mut self, registry: &TableRegistry<'_>) -> Result<()> {
        if !registry.schema_history.is_empty() || self.schema_history.json.is_some() {
            self.schema_history.set(&registry.schema_history)?;
        }
        let capture_settings = &registry.capture_settings;
        if self.capture_settings.set(capture_settings)? {
            let selected = capture_settings.iter().filter(|(_, it)| !it.is_deselected);
            self.own.tables = selected
                .map(|(table, it)| (table.clone(), it.topic.clone()))
                .collect();
        }
        Ok(())
    }

    /// Loads the capture settings and the schema history of the checkpoint at which the source starts. The
    /// caller adds the states of the tables.
    pub(crate) async fn registry(&mut self, start: &Checkpoint<T>) -> Result<TableRegistry<'a>> {
        let mut registry = TableRegistry::new(self.context, self.source);
        // A source that starts over still has to report the tables that it does not copy.
        if let Some(Saved {
            checkpoint: newest, ..
        }) = self.saved.clone()
        {
            registry.last_copy = newest.last_copy;
            let record = self
                .attached(start.capture_settings.or(newest.capture_settings))
                .await?;
            let capture_settings = self.capture_settings.load(record);
            registry.has_legacy_checkpoint = capture_settings.is_none();
            registry.capture_settings = capture_settings.unwrap_or_default();
            let origin = if start.capture_settings.is_some() {
                start
            } else {
                &newest
            };
            let record = self.attached(origin.schema_history).await?;
            let schema_history = self.schema_history.load(record);
            // A checkpoint that refers to no history had no rules, or has them in its capture settings.
            self.has_unknown_rules |= origin.schema_history.is_some() && schema_history.is_none();
            registry.schema_history =
                schema_history.unwrap_or_else(|| legacy_schema_history(&registry.capture_settings));
            if start.capture_settings.is_none() {
                registry.schema_history.rewind();
            }
        }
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
        Ok(registry)
    }

    /// The schema history of the newest checkpoint, for checks that run before the source knows where it
    /// starts.
    pub(crate) async fn newest_schema_history(&mut self) -> Result<SchemaHistory> {
        let newest = self.newest().await?.unwrap_or_default();
        if let Some(schema_history) =
            Attachment::default().load(self.attached(newest.schema_history).await?)
        {
            return Ok(schema_history);
        }
        let capture_settings =
            Attachment::default().load(self.attached(newest.capture_settings).await?);
        Ok(legacy_schema_history(&capture_settings.unwrap_or_default()))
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
        let bounds = self.broker.bounds(&self.partition).await?;
        if self
            .last_record(bounds)
            .await?
            .is_none_or(|it| it.value != value)
        {
            self.broker
                .publish(&self.partition, batch(RULES, value))
                .await?;
        }
        Ok(())
    }

    /// Plans a copy of each table whose records after the checkpoint cannot be repeated exactly. Call it
    /// before the first checkpoint of this run.
    pub(crate) fn plan_repairs(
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

    async fn attached(&mut self, offset: Option<u64>) -> Result<Option<MessageData>> {
        let start = self.broker.bounds(&self.partition).await?.start;
        match offset.filter(|offset| *offset >= start) {
            Some(offset) => self.last_record(offset..offset + 1).await,
            None => Ok(None),
        }
    }

    /// The attachment of a checkpoint, unless it has none or the record was deleted.
    pub(crate) async fn attachment<A: DeserializeOwned>(
        &mut self,
        checkpoint: &Checkpoint<T>,
    ) -> Result<Option<A>> {
        let record = self.attached(checkpoint.attachment).await?;
        Ok(self.attachment.load(record))
    }

    /// The tables for which the user has requested a copy since the last call. The next checkpoint must
    /// include them in its state, because it marks the requests as done.
    pub(crate) async fn take_requests(&mut self) -> Result<Vec<String>> {
        let bounds = self.broker.bounds(&self.partition).await?;
        let mut offsets = self.requests_end.max(bounds.start)..bounds.end;
        let mut tables = Vec::new();
        while let Some(record) = self.last_record(offsets.clone()).await? {
            if record.key.as_deref() == Some(COPY.as_bytes()) {
                tables.extend(serde_json::from_slice::<String>(&record.value));
            }
            offsets.end = record.offset;
        }
        self.requests_end = bounds.end;
        Ok(tables)
    }

    async fn last_record(&mut self, offsets: Range<u64>) -> Result<Option<MessageData>> {
        read_backwards::last_record(&mut self.broker, &self.partition, offsets).await
    }

    /// Whether [`Self::save`] is due. If so, starts the next interval. An idle source must also save, in
    /// order to detect lost records.
    pub(crate) fn take_due(&mut self) -> bool {
        let is_due = Instant::now() >= self.due;
        if is_due {
            self.due = Instant::now() + INTERVAL;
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
        if let Some(foreign_offsets) = publisher
            .last_records
            .as_mut()
            .map(LastRecords::take_foreign_offsets)
        {
            let status = &self.context.status;
            let process = &self.source.process;
            overlap::sample_and_warn(
                &mut self.broker,
                status,
                process,
                &self.own,
                foreign_offsets,
            )
            .await?;
        }
        checkpoint.source = Some(SourceId {
            selection: self.source.selection,
            database: publisher.database.clone(),
        });
        checkpoint.last_records = publisher.last_records.clone().unwrap_or_default();
        checkpoint.last_copy = checkpoint.last_copy.max(self.source.process.copies.last());
        let end = self.broker.bounds(&self.partition).await?.end;
        let last = self.saved.as_ref().filter(|saved| saved.offset + 1 == end);
        for (attachment, reference) in [
            (&mut self.attachment, &mut checkpoint.attachment),
            (&mut self.capture_settings, &mut checkpoint.capture_settings),
            (&mut self.schema_history, &mut checkpoint.schema_history),
        ] {
            let Attachment {
                json: Some(value),
                offset,
            } = attachment
            else {
                continue;
            };
            // If the saved checkpoint is no longer last, a restore may have removed the attachment.
            if offset.is_none() || last.is_none() {
                let record = batch(ATTACHMENT, value.clone());
                *offset = Some(self.broker.publish(&self.partition, record).await?);
            }
            *reference = *offset;
        }
        let is_saved = last.is_some_and(|saved| saved.checkpoint == *checkpoint);
        if !is_saved {
            // `end` alone would mark a copy request as done that arrived after the last check.
            checkpoint.requests_end = Some(self.requests_end.min(end));
            let record = batch("checkpoint", serde_json::to_vec(checkpoint)?);
            let offset = self.broker.publish(&self.partition, record).await?;
            // New records with an unchanged state are a partial transaction, which a retry repeats.
            if let Some(Saved {
                checkpoint: saved, ..
            }) = &self.saved
                && saved.last_records != checkpoint.last_records
                && saved.state != checkpoint.state
            {
                self.context.status.add_progress();
            }
            self.saved = Some(Saved {
                checkpoint: checkpoint.clone(),
                offset,
            });
            if self.requests_end >= offset {
                self.requests_end = offset + 1;
            }
        }
        *self.source.process.generation.lock() = Some(checkpoint.generation);
        Ok(!is_saved)
    }

    /// Records that the source is starting over, before it changes anything in the database.
    pub(crate) async fn save_starting_over(&mut self, publisher: &mut Publisher) -> Result<()> {
        let Some(Saved {
            checkpoint: saved, ..
        }) = &self.saved
        else {
            return Ok(());
        };
        let generation = self.generation().unwrap_or_default().max(saved.generation);
        let mut checkpoint = Checkpoint::first(generation);
        checkpoint.capture_settings = saved.capture_settings;
        checkpoint.schema_history = saved.schema_history;
        self.save(&mut checkpoint, publisher).await.map(drop)
    }
}
