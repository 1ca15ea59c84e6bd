//! Stores and loads the large values that many checkpoints share. Each is a record of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use chrono::Utc;
use rivven_protocol::MessageData;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::records::{ATTACHMENT, Checkpoint, Kind, Reference};
use super::topic::Topic;

/// The attachments of the next checkpoints.
#[derive(Default)]
pub(super) struct Attachments {
    values: BTreeMap<Kind, Attachment>,
    has_missed_one: bool,
}

struct Attachment {
    json: Bytes,
    /// `None` if the value must be written before the next checkpoint.
    stored: Option<Stored>,
}

#[derive(Clone, Copy)]
struct Stored {
    offset: u64,
    timestamp: i64,
}

impl Attachments {
    pub(super) fn has(&self, kind: Kind) -> bool {
        self.values.contains_key(&kind)
    }

    /// Whether a checkpoint has referred to an attachment that could not be loaded.
    pub(super) fn has_missed_one(&self) -> bool {
        self.has_missed_one
    }

    /// Sets a value, and returns whether it has changed.
    pub(super) fn set(&mut self, kind: Kind, value: &impl Serialize) -> Result<bool> {
        // Wrapped in a list, so that it never parses as a checkpoint, which is an object.
        let json = Bytes::from(serde_json::to_vec(&[value])?);
        let is_new = self.values.get(&kind).is_none_or(|it| it.json != json);
        if is_new {
            self.values.insert(kind, Attachment { json, stored: None });
        }
        Ok(is_new)
    }

    /// Reads an attachment of a checkpoint, and keeps it for the next ones.
    pub(super) async fn load<A: DeserializeOwned, T>(
        &mut self,
        topic: &mut Topic,
        checkpoint: &Checkpoint<T>,
        kind: Kind,
    ) -> Result<Option<A>> {
        let Some(reference) = checkpoint.reference(kind) else {
            return Ok(None);
        };
        if let Some(record) = find(topic, reference).await?
            && let Ok([value]) = serde_json::from_slice::<[A; 1]>(&record.value)
        {
            let stored = Some(Stored {
                offset: record.offset,
                timestamp: record.timestamp,
            });
            let json = record.value;
            self.values.insert(kind, Attachment { json, stored });
            return Ok(Some(value));
        }
        self.has_missed_one = true;
        Ok(None)
    }

    /// Marks the values for writing to which `last`, the checkpoint that ends the topic, does not refer. Without
    /// such a checkpoint, a restore may have removed them. And retention may be deleting those of an older one.
    pub(super) fn renew_unless_in<T>(&mut self, last: Option<&Checkpoint<T>>) {
        for (kind, attachment) in &mut self.values {
            let offset = last.and_then(|it| it.reference(*kind)).map(|it| it.offset);
            attachment.stored.take_if(|it| Some(it.offset) != offset);
        }
    }

    /// Marks the values of this age for writing. A timestamp that is as far ahead counts too.
    pub(super) fn renew_at(&mut self, age: Duration) {
        let now = Utc::now().timestamp_millis();
        for Attachment { stored, .. } in self.values.values_mut() {
            stored.take_if(|it| Duration::from_millis(now.abs_diff(it.timestamp)) >= age);
        }
    }

    pub(super) fn are_stored(&self) -> bool {
        self.values.values().all(|it| it.stored.is_some())
    }

    /// Writes the marked values, and makes `checkpoint` refer to all. Returns the last offset that it wrote.
    pub(super) async fn store<T>(
        &mut self,
        topic: &mut Topic,
        checkpoint: &mut Checkpoint<T>,
    ) -> Result<Option<u64>> {
        let mut last = None;
        for (kind, Attachment { json, stored }) in &mut self.values {
            let offset = if let Some(stored) = stored {
                stored.offset
            } else {
                let offset = topic.append(ATTACHMENT, json.clone()).await?;
                let timestamp = Utc::now().timestamp_millis();
                *stored = Some(Stored { offset, timestamp });
                last = Some(offset);
                offset
            };
            checkpoint.refer_to(*kind, offset, crc32fast::hash(json));
        }
        Ok(last)
    }
}

async fn find(topic: &mut Topic, reference: Reference) -> Result<Option<MessageData>> {
    for offset in reference.possible_offsets() {
        if let Some(record) = topic.record_at(offset).await?
            && reference.matches(&record)
        {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
