//! Opens the checkpoint topic of a source, and saves checkpoints to it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Result;
use rivven_protocol::MessageData;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::records::{ATTACHMENT, Attachment, Checkpoint, SourceId, batch};
use crate::broker::{Broker, Partition, STATE_TOPIC_PREFIX};
use crate::context::Context;
use crate::source::after_checkpoint::{AfterCheckpoint, OwnTables};
use crate::source::cdc::Cdc;
use crate::source::event::Generation;
use crate::source::last_records::{Check, LastRecords};
use crate::source::publisher::Publisher;
use crate::source::rule::Rule;
use crate::source::{overlap, read_backwards};

const INTERVAL: Duration = Duration::from_secs(5);
/// The first interval is shorter, so that a worker that is killed repeatedly still makes progress.
const FIRST_INTERVAL: Duration = Duration::from_secs(1);
/// A checkpoint that the broker has.
#[derive(Clone)]
pub(super) struct Saved<T> {
    pub(super) checkpoint: Checkpoint<T>,
    pub(super) offset: u64,
}

/// Reads and writes the checkpoint topic of one source.
pub(crate) struct Checkpoints<'a, T> {
    pub(super) context: &'a Context,
    pub(super) source: &'a Cdc,
    /// This client does not retry, because the database would get no response while it waits.
    pub(super) broker: Broker,
    pub(super) partition: Partition,
    /// The newest checkpoint and its offset.
    pub(super) saved: Option<Saved<T>>,
    /// [`Self::take_requests`] has returned the requests for copies before this offset.
    pub(super) requests_end: u64,
    pub(super) attachment: Attachment,
    pub(super) capture_settings: Attachment,
    pub(super) schema_history: Attachment,
    /// The column rules with which workers have started after the checkpoint at which the source resumes.
    pub(super) later_rules: Vec<Rule>,
    /// The source will repeat changes without knowing which masks applied to them, as after it was renamed.
    pub(super) has_unknown_rules: bool,
    pub(super) own: OwnTables,
    /// The tables whose repeated changes may get other numbers than they had, so that readers would
    /// drop some and apply others twice. A `sequence` counts only the changes of selected tables.
    pub(super) renumbered: BTreeSet<String>,
    /// What followed the checkpoint at which the source has resumed.
    pub(crate) after_checkpoint: AfterCheckpoint,
    due: Instant,
}

/// Creates the partition of a source's checkpoints, unless it exists.
pub(super) async fn partition(
    broker: &mut Broker,
    context: &Context,
    identity: &str,
) -> Result<Partition> {
    let hash = crc32fast::hash(identity.as_bytes());
    let topic = format!("{STATE_TOPIC_PREFIX}{}.{hash:08x}", context.status.name);
    broker.ensure_topic(&topic, 1).await?;
    Ok(Partition { topic, index: 0 })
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

    pub(super) fn generation(&self) -> Option<Generation> {
        *self.source.process.generation.lock()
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

    pub(super) async fn last_record(&mut self, offsets: Range<u64>) -> Result<Option<MessageData>> {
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
