//! What a CDC source remembers across restarts. Checkpoints are records of a topic, because pods
//! have no volume and a killed broker forgets committed offsets.
//!
//! A restore or a rebuild can bring back that topic and the source's other partitions from different
//! moments. So each checkpoint names the records that it relies on, and the source resumes at the
//! newest one whose records exist.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use bytes::Bytes;
use rivven_protocol::{BatchRecord, MessageData};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::cdc::Cdc;
use super::columns::Histories;
use super::event::Generation;
use super::marks::{Check, Marks};
use super::publisher::Publisher;
use super::recipe::Recipes;
use super::roster::Roster;
use super::rule::Rule;
use super::selection::{Selection, SnapshotMode, WILDCARD};
use super::tail::{Own, Tail};
use super::{command, history, overlap};
use crate::broker::{Broker, Partition, STATE_TOPIC_PREFIX};
use crate::connector::Context;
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

/// Older worker versions wrote only `state`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint<T> {
    #[serde(flatten)]
    pub(crate) state: T,
    #[serde(default)]
    pub(crate) generation: Generation,
    /// No copy has begun, so consumers have no rows that the first copy must replace.
    #[serde(default)]
    pub(crate) is_new: bool,
    #[serde(default)]
    marks: Marks,
    /// `state` includes the requests for copies before this offset.
    #[serde(default)]
    requests_end: Option<u64>,
    /// The offset of its attachment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attachment: Option<u64>,
    /// The offset of the attachment with its recipes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recipes: Option<u64>,
    /// The offset of the attachment with the histories of its columns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    histories: Option<u64>,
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
    found: Result<Checkpoint<T>, Gap>,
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
pub(crate) enum Gap {
    NoCheckpoint,
    /// Changes may be missing, for this reason.
    Loss(String),
    /// The source was interrupted while it started over.
    StartingOver,
}

/// What the database shows of earlier runs of a source.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Traces {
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
    /// Returns whether the value is new.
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

pub(crate) struct Checkpoints<'a, T> {
    context: &'a Context,
    source: &'a Cdc,
    /// This client does not retry, because the database would get no response while it waits.
    broker: Broker,
    partition: Partition,
    /// The newest checkpoint and its offset.
    saved: Option<Saved<T>>,
    /// The requests for copies before this offset have been returned.
    requests_end: u64,
    attachment: Attachment,
    recipes: Attachment,
    histories: Attachment,
    /// The rules of the starts after the checkpoint at which the source resumes.
    later_rules: Vec<Rule>,
    /// The source repeats changes that it may have read under another name, with other rules.
    has_unknown_rules: bool,
    own: Own,
    /// The tables whose repeated changes may get other numbers than they had, so that readers would
    /// drop some and apply others twice. A `sequence` counts only the changes of selected tables.
    renumbered: BTreeSet<String>,
    /// What followed the checkpoint at which the source has resumed.
    pub(crate) tail: Tail,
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

/// The histories for a checkpoint that has none.
fn upgrade(recipes: &Recipes) -> Histories {
    Histories::of_matched(recipes.values().map(|it| &it.rule))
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
            recipes: Attachment::default(),
            histories: Attachment::default(),
            later_rules: Vec::new(),
            has_unknown_rules: false,
            own: Own::default(),
            renumbered: BTreeSet::new(),
            tail: Tail::default(),
            due: Instant::now() + FIRST_INTERVAL,
        })
    }

    /// Decides where the source starts, and whether it resumes there. Fails if changes are missing and
    /// starting over is not allowed. `topics` has that of each table. `fit` is also told whether the volume was
    /// rebuilt right after the checkpoint. If it finds no gap, it is asked again with the records that followed.
    pub(crate) async fn start(
        &mut self,
        topics: BTreeMap<String, String>,
        traces: Traces,
        publisher: &mut Publisher,
        fit: impl Fn(&Checkpoint<T>, bool, &Tail) -> Option<Gap>,
    ) -> Result<Start<T>> {
        self.own = Own {
            tables: topics,
            databases: vec![publisher.database.clone()],
        };
        let bounds = self.broker.bounds(&self.partition).await?;
        let Search {
            found,
            is_start_over_allowed,
            other_records,
        } = self.search(bounds.clone(), fit).await?;
        self.context.status.set_changes_missing(None);
        self.has_unknown_rules |= self.saved.is_none();
        // Without a slot, a source that does not resume begins at the end of the log.
        self.has_unknown_rules &= traces != Traces::None;
        // The user can make requests before the first start.
        let has_run = bounds.end > other_records || self.generation().is_some();
        let loss = match found {
            Ok(checkpoint) => {
                publisher.marks = Some(checkpoint.marks.clone());
                return Ok(Start::Resume(checkpoint));
            }
            Err(Gap::NoCheckpoint) if !has_run => {
                // After a rename of the source or with a new broker, consumers may still have older
                // rows.
                let has_records = self.has_records().await?;
                if traces == Traces::None && !has_records {
                    return Ok(Start::Fresh(Checkpoint::first(Generation::default())));
                }
                // With `never`, no `truncate` follows.
                if has_records && !is_start_over_allowed && self.source.mode != SnapshotMode::Never
                {
                    self.check_overlap().await?;
                }
                if traces == Traces::Certain {
                    self.context.status.error(&anyhow!(
                        "the slot was used before, but the broker has no checkpoint; unless the source was renamed, changes may be missing. It continues from the database's current state"
                    ));
                }
                None
            }
            Err(Gap::NoCheckpoint) => Some("the broker has lost all checkpoints".to_owned()),
            Err(Gap::StartingOver) => None,
            Err(Gap::Loss(reason)) => Some(reason),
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
        let generation = newest.max(self.tail.generation).next();
        Ok(Start::Fresh(Checkpoint::first(generation)))
    }

    fn generation(&self) -> Option<Generation> {
        *self.source.memory.generation.lock()
    }

    async fn check_overlap(&mut self) -> Result<()> {
        let overlap = match self.source.memory.overlap.get() {
            Some(known) => Some(known.clone()),
            None => overlap::search(&mut self.broker, &self.own).await?,
        };
        let Some(overlap) = overlap else {
            return Ok(());
        };
        bail!(
            "{}. If the database has moved, run `{}` to replace them",
            self.source.memory.overlap.get_or_init(|| overlap),
            command::start_over(self.context)
        )
    }

    /// Searches backwards from the newest checkpoint. Also returns whether the user allowed starting
    /// over, and how many requests and attachments were skipped.
    async fn search(
        &mut self,
        mut offsets: Range<u64>,
        fit: impl Fn(&Checkpoint<T>, bool, &Tail) -> Option<Gap>,
    ) -> Result<Search<T>> {
        let mut other_records = 0;
        let (mut is_start_over_allowed, mut is_rebuilt, mut lost) = (false, false, None);
        let found = loop {
            let Some(record) = self.last_record(offsets.clone()).await? else {
                break Err(lost.map_or(Gap::NoCheckpoint, Gap::Loss));
            };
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
            if Some(checkpoint.generation) < self.generation() {
                break Err(Gap::Loss("the broker has lost the last copy".to_owned()));
            }
            match (fit(&checkpoint, is_rebuilt, &Tail::default()), &lost) {
                (None, _) => {}
                (Some(Gap::Loss(reason)), Some(lost)) => {
                    break Err(Gap::Loss(format!("{lost}, and {reason}")));
                }
                (Some(gap), _) => break Err(gap),
            }
            checkpoint.marks.retain(&self.own.topics());
            let marks = &mut checkpoint.marks;
            if let Some(partition) = marks.find_loss(&mut self.broker, Check::Saved).await? {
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
            let mut tail = Tail::read(
                &mut self.broker,
                &self.own,
                &checkpoint.marks,
                record.timestamp,
            )
            .await?;
            // Readers would drop all further changes, because they sort before those records.
            if Some(tail.generation)
                > self
                    .saved
                    .as_ref()
                    .map(|newest| newest.checkpoint.generation)
            {
                self.tail.generation = tail.generation;
                self.has_unknown_rules = true;
                self.context.status.error(&anyhow!(
                    "the source discards its position, because its tables were copied after its checkpoint, as when it had another name, topic, slot_name or server_id for some time"
                ));
                break Err(Gap::StartingOver);
            }
            for table in &checkpoint.unfinished {
                if self.own.tables.contains_key(table) {
                    tail.positions.entry(table.clone()).or_default();
                }
            }
            if let Some(gap) = fit(&checkpoint, is_rebuilt, &tail) {
                break Err(gap);
            }
            if written_by.is_some_and(|it| it.selection != self.source.selection) {
                self.renumbered = tail.positions.keys().cloned().collect();
            }
            self.tail = tail;
            self.tail
                .copies
                .extend(self.source.memory.copies.after(checkpoint.last_copy));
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

    /// Attaches the recipes and the histories of a roster to the next checkpoints.
    pub(crate) fn attach_roster(&mut self, roster: &Roster<'_>) -> Result<()> {
        if !roster.histories.is_empty() || self.histories.json.is_some() {
            self.histories.set(&roster.histories)?;
        }
        let recipes = &roster.recipes;
        if self.recipes.set(recipes)? {
            let selected = recipes.iter().filter(|(_, it)| !it.is_deselected);
            self.own.tables = selected
                .map(|(table, it)| (table.clone(), it.topic.clone()))
                .collect();
        }
        Ok(())
    }

    /// A roster with the recipes of the checkpoint at which the source starts, but without states.
    pub(crate) async fn roster(&mut self, start: &Checkpoint<T>) -> Result<Roster<'a>> {
        let mut roster = Roster::new(self.context, self.source);
        // A source that starts over still has to report the tables that it does not copy.
        if let Some(Saved {
            checkpoint: newest, ..
        }) = self.saved.clone()
        {
            roster.last_copy = newest.last_copy;
            let record = self.attached(start.recipes.or(newest.recipes)).await?;
            let recipes = self.recipes.load(record);
            roster.is_upgraded = recipes.is_none();
            roster.recipes = recipes.unwrap_or_default();
            let origin = if start.recipes.is_some() {
                start
            } else {
                &newest
            };
            let record = self.attached(origin.histories).await?;
            let histories = self.histories.load(record);
            // A checkpoint that refers to no history had no rules, or has them in its recipes.
            self.has_unknown_rules |= origin.histories.is_some() && histories.is_none();
            roster.histories = histories.unwrap_or_else(|| upgrade(&roster.recipes));
            if start.recipes.is_none() {
                roster.histories.rewind();
            }
        }
        if self.has_unknown_rules {
            roster.histories.note_loss();
        }
        for rule in &self.later_rules {
            if rule.table == WILDCARD {
                let tables = roster.recipes.keys().chain(self.own.tables.keys());
                for (schema, table) in tables.filter_map(|it| it.split_once('.')) {
                    roster.histories.note_rule(&rule.for_table(schema, table));
                }
            } else {
                roster.histories.note_rule(rule);
            }
        }
        Ok(roster)
    }

    /// The histories of the newest checkpoint, against which the catalog is checked without a roster.
    pub(crate) async fn newest_histories(&mut self) -> Result<Histories> {
        let newest = self.newest().await?.unwrap_or_default();
        if let Some(histories) = Attachment::default().load(self.attached(newest.histories).await?)
        {
            return Ok(histories);
        }
        let recipes = Attachment::default().load(self.attached(newest.recipes).await?);
        Ok(upgrade(&recipes.unwrap_or_default()))
    }

    /// Stores the rules before they are checked. One whose column is already gone can stop the source before
    /// its next checkpoint, and must still hide the waiting changes when the user has removed it.
    pub(crate) async fn store_rules(&mut self, selection: &Selection) -> Result<()> {
        let rules = selection.rules.iter().chain([&selection.wildcard]);
        let rules: Vec<_> = rules.filter(|it| it.names_columns()).collect();
        if rules.is_empty() || self.source.memory.has_started.load(Ordering::Relaxed) {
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

    /// Plans the copies that what followed the checkpoint calls for. The first checkpoint must include them.
    pub(crate) fn repair(&self, roster: &mut Roster<'_>, is_captured: impl Fn(&str) -> bool) {
        for table in &self.renumbered {
            roster.invalidate(
                table,
                "its changes were repeated while other tables were selected",
            );
        }
        for table in &self.tail.copies {
            if is_captured(table) && !roster.is_hidden(table) {
                roster.request(table);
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
        history::last_record(&mut self.broker, &self.partition, offsets).await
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
        let saved = self.saved.as_ref().map(|saved| &saved.checkpoint.marks);
        saved != publisher.marks.as_ref()
    }

    /// Checks that the broker has every record so far. Then writes the checkpoint, unless it is
    /// the last record of the topic already, and returns whether it did.
    pub(crate) async fn save(
        &mut self,
        checkpoint: &mut Checkpoint<T>,
        publisher: &mut Publisher,
    ) -> Result<bool> {
        publisher.check(Check::Routine).await?;
        if let Some(shared) = publisher.marks.as_mut().map(Marks::take_shared) {
            let (status, memory) = (&self.context.status, &self.source.memory);
            overlap::watch(&mut self.broker, status, memory, &self.own, shared).await?;
        }
        checkpoint.source = Some(SourceId {
            selection: self.source.selection,
            database: publisher.database.clone(),
        });
        checkpoint.marks = publisher.marks.clone().unwrap_or_default();
        checkpoint.last_copy = checkpoint.last_copy.max(self.source.memory.copies.last());
        let end = self.broker.bounds(&self.partition).await?.end;
        let last = self.saved.as_ref().filter(|saved| saved.offset + 1 == end);
        for (attachment, reference) in [
            (&mut self.attachment, &mut checkpoint.attachment),
            (&mut self.recipes, &mut checkpoint.recipes),
            (&mut self.histories, &mut checkpoint.histories),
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
                && saved.marks != checkpoint.marks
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
        *self.source.memory.generation.lock() = Some(checkpoint.generation);
        Ok(!is_saved)
    }

    /// Records that the source is starting over, before it changes anything in the database.
    pub(crate) async fn abandon(&mut self, publisher: &mut Publisher) -> Result<()> {
        let Some(Saved {
            checkpoint: saved, ..
        }) = &self.saved
        else {
            return Ok(());
        };
        let generation = self.generation().unwrap_or_default().max(saved.generation);
        let mut checkpoint = Checkpoint::first(generation);
        checkpoint.recipes = saved.recipes;
        checkpoint.histories = saved.histories;
        self.save(&mut checkpoint, publisher).await.map(drop)
    }
}
