//! The records of a checkpoint topic, as they are stored. The operator's retention reads them too.

use std::collections::BTreeSet;

use rivven_protocol::MessageData;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::json_array::serialize_as_array;
use crate::source::event::Generation;
use crate::source::hidden_by_table::HiddenByTable;
use crate::source::last_records::LastRecords;

/// The key of a checkpoint.
pub(super) const CHECKPOINT: &str = "checkpoint";
/// The key of the record with which the user accepts that changes are missing.
pub(super) const START_OVER: &str = "start-over";
/// The key of the record with which the user requests a copy. Its value is the table name, in JSON.
pub(super) const COPY: &str = "copy";
/// The key of a record with state that is large and rarely changes. Checkpoints refer to it.
pub(super) const ATTACHMENT: &str = "attachment";
/// The key of a record with the rules for columns with which a worker has started.
pub(super) const RULES: &str = "rules";
/// The key of a record with topics that the source has found missing.
pub(super) const MISSING_TOPICS: &str = "missing-topics";

/// The stored form of a checkpoint. `T` is the part that depends on the database, such as the position in its
/// log. A stored checkpoint may have only that part, so every other field has a default.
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
    /// For a source that has lost that history. The rule for all tables does not tell which of them had a column.
    ///
    /// Under the name `hidden_columns`, it lists the columns by the name of each table.
    #[serde(rename = "hidden_sets", alias = "hidden_columns")]
    #[serde(default, skip_serializing_if = "HiddenByTable::is_empty")]
    pub(super) hidden_columns: HiddenByTable,
    /// The CRC-32 of the three attachments. A stored checkpoint may lack them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksums: Option<[u32; 3]>,
    /// The offset that the source expected this record to get. A request can have taken it first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    /// How far the record is from that offset. A restore into a running broker renumbers all records.
    #[serde(skip)]
    shift: i64,
    /// Tells the operator to keep older checkpoints for at least this long.
    #[serde(default)]
    pub(super) replay_window_secs: u64,
    /// Whether records have types. In a checkpoint without this field, only the capture settings say so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) has_types: Option<bool>,
    /// What the source captured when it wrote the checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<SourceId>,
    /// The tables that have records of a transaction that is only partly published.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unfinished: BTreeSet<String>,
    /// `state` includes the copies that were planned or begun up to this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_copy: Option<i64>,
    /// The consumer groups of `copy_for_groups` whose copies `state` includes. For a checkpoint without this field
    /// no group is new, so that an upgrade causes no copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sink_groups: Option<BTreeSet<String>>,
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

impl<T> Checkpoint<T> {
    pub(super) fn parse(record: &MessageData) -> Option<Self>
    where
        T: DeserializeOwned,
    {
        let mut checkpoint: Self = serde_json::from_slice(&record.value).ok()?;
        // A checkpoint may lack `offset`, but its `requests_end` is never after the record.
        let lowest = checkpoint.requests_end.unwrap_or(0).max(record.offset);
        let expected = checkpoint.offset.unwrap_or(lowest);
        checkpoint.shift = record.offset.wrapping_sub(expected).cast_signed();
        Some(checkpoint)
    }

    /// Prepares the checkpoint for being written at `offset`.
    pub(super) fn place(&mut self, offset: u64, requests_end: u64) {
        self.offset = Some(offset);
        self.shift = 0;
        self.requests_end = Some(requests_end);
    }

    /// The offset from which requests are unanswered. It never moves forward, which could skip a request.
    pub(super) fn requests_end(&self) -> Option<u64> {
        Some(self.requests_end?.saturating_add_signed(self.shift.min(0)))
    }

    pub(super) fn reference(&self, kind: Kind) -> Option<Reference> {
        let offset = match kind {
            Kind::Database => self.attachment,
            Kind::CaptureSettings => self.capture_settings,
            Kind::SchemaHistory => self.schema_history,
        };
        Some(Reference {
            offset: offset?,
            checksum: self.checksums.map(|all| all[kind as usize]),
            shift: self.shift,
        })
    }

    pub(super) fn refer_to(&mut self, kind: Kind, offset: u64, checksum: u32) {
        let field = match kind {
            Kind::Database => &mut self.attachment,
            Kind::CaptureSettings => &mut self.capture_settings,
            Kind::SchemaHistory => &mut self.schema_history,
        };
        *field = Some(offset);
        self.checksums.get_or_insert_default()[kind as usize] = checksum;
    }
}

/// A checkpoint that the broker has.
#[derive(Clone)]
pub(super) struct Saved<T> {
    pub(super) checkpoint: Checkpoint<T>,
    pub(super) offset: u64,
}

/// The attachments that a checkpoint can have, in the order of its checksums.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Database,
    CaptureSettings,
    SchemaHistory,
}

/// What a checkpoint says about one of its attachments.
#[derive(Clone, Copy)]
pub(super) struct Reference {
    pub(super) offset: u64,
    pub(super) checksum: Option<u32>,
    shift: i64,
}

impl Reference {
    /// The attachment is where it was written, or has moved as far as its checkpoint.
    pub(super) fn possible_offsets(self) -> BTreeSet<u64> {
        [self.offset, self.offset.saturating_add_signed(self.shift)].into()
    }

    pub(super) fn matches(self, record: &MessageData) -> bool {
        let is_same = match self.checksum {
            Some(checksum) => checksum == crc32fast::hash(&record.value),
            None => self.shift == 0,
        };
        is_same && record.key.as_deref() == Some(ATTACHMENT.as_bytes())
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
