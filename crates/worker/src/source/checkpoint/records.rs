//! The records of a checkpoint topic, as they are stored.

use std::collections::BTreeSet;

use anyhow::Result;
use bytes::Bytes;
use rivven_protocol::{BatchRecord, MessageData};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::json_array::serialize_as_array;
use crate::source::event::Generation;
use crate::source::last_records::LastRecords;

/// The key of the record with which the user accepts that changes are missing.
pub(super) const START_OVER: &str = "start-over";
/// The key of the record with which the user requests a copy. Its value is the table name, in JSON.
pub(super) const COPY: &str = "copy";
/// The key of a record with state that is large and rarely changes. Checkpoints refer to it.
pub(super) const ATTACHMENT: &str = "attachment";
/// The key of a record with the rules for columns with which a worker has started.
pub(super) const RULES: &str = "rules";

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
    pub(super) last_records: LastRecords,
    /// `state` includes the requests for copies before this offset.
    #[serde(default)]
    pub(super) requests_end: Option<u64>,
    /// The offset of the database's own attachment. PostgreSQL keeps the baselines of its tables there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) attachment: Option<u64>,
    /// The offset of the attachment with the settings under which each table is captured.
    #[serde(rename = "recipes", default, skip_serializing_if = "Option::is_none")]
    pub(super) capture_settings: Option<u64>,
    /// The offset of the attachment with the history of masked and excluded columns.
    #[serde(rename = "histories", default, skip_serializing_if = "Option::is_none")]
    pub(super) schema_history: Option<u64>,
    /// What the source captured when it wrote the checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<SourceId>,
    /// The tables that have records of a transaction that is only partly published.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unfinished: BTreeSet<String>,
    /// `state` includes the copies that were planned or begun up to this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_copy: Option<i64>,
}

impl<T: Default> Checkpoint<T> {
    pub(super) fn first(generation: Generation) -> Self {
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

/// Shows at a restart whether the source has other tables or another database server than before.
#[derive(Clone, PartialEq, Deserialize)]
pub(super) struct SourceId {
    /// The fingerprint of the selected tables.
    pub(super) selection: u32,
    /// The `metadata.database` of the records.
    pub(super) database: String,
}

serialize_as_array!(SourceId {
    selection,
    database
});

/// A large value that rarely changes. It is a record of its own, to which checkpoints refer by offset.
#[derive(Default)]
pub(super) struct Attachment {
    pub(super) json: Option<Bytes>,
    /// `None` until the broker has this value.
    pub(super) offset: Option<u64>,
}

impl Attachment {
    /// Sets the value for the next checkpoints, and returns whether it has changed.
    pub(super) fn set(&mut self, value: &impl Serialize) -> Result<bool> {
        // Wrapped in a list, so that an older worker version does not parse it as a checkpoint.
        let value = Bytes::from(serde_json::to_vec(&[value])?);
        let is_new = self.json.as_ref() != Some(&value);
        if is_new {
            self.json = Some(value);
            self.offset = None;
        }
        Ok(is_new)
    }

    pub(super) fn load<A: DeserializeOwned>(&mut self, record: Option<MessageData>) -> Option<A> {
        let record = record?;
        let [value] = serde_json::from_slice(&record.value).ok()?;
        self.json = Some(record.value);
        self.offset = Some(record.offset);
        Some(value)
    }
}

pub(super) fn batch(key: &'static str, value: impl Into<Bytes>) -> Vec<BatchRecord> {
    vec![BatchRecord {
        key: Some(key.into()),
        value: value.into(),
    }]
}
