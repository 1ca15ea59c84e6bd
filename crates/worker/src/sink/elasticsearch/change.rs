//! Converts a record into a change of the document that has the record's key.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use chrono::DateTime;
use rivven_protocol::MessageData;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use super::index::Template;
use super::stamps::{Address, STAMP, Stamp, deleted_index};
use crate::change_record::{CopyField, Kind};
use crate::sink::envelope;

/// Elasticsearch's limit for an ID. It also limits the text that a stamp copies from a record.
const MAX_ID_BYTES: usize = 512;
const HASHED: &str = "sha256:";

pub(super) type Fields = BTreeMap<String, Box<RawValue>>;

pub(super) enum Effect {
    Upsert(Fields),
    Delete,
    Truncate,
}

pub(super) struct Change<'a> {
    pub(super) record: &'a MessageData,
    pub(super) index: String,
    /// Empty for a truncate.
    pub(super) id: String,
    /// `stamp.missing` lists the unchanged columns whose values the record omits.
    pub(super) stamp: Stamp,
    pub(super) effect: Effect,
    /// The names and types of the columns, if the record has them.
    pub(super) columns: Option<Box<RawValue>>,
}

/// A table in one index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Table {
    pub(super) index: String,
    pub(super) name: String,
}

/// A document in which the sink remembers something about a whole table.
#[derive(Clone, Copy)]
pub(super) enum Note {
    LastTruncate,
    /// The truncate that waits for the end of its snapshot.
    DeferredTruncate,
    /// The beginning of the last snapshot whose end marker was read.
    EndedSnapshot,
    /// The index has changes of the table as a log, because they have no key.
    Keyless,
    /// What the sink still has to do or to report.
    Unfinished,
}

impl Note {
    pub(super) const ALL: [Self; 5] = [
        Self::LastTruncate,
        Self::DeferredTruncate,
        Self::EndedSnapshot,
        Self::Keyless,
        Self::Unfinished,
    ];
}

impl Table {
    /// No record's key gives the ID of a note.
    pub(super) fn address(&self, note: Note) -> Address {
        let kind = match note {
            Note::LastTruncate => "truncate",
            Note::DeferredTruncate => "deferred",
            Note::EndedSnapshot => "ended",
            Note::Keyless => "keyless",
            Note::Unfinished => "unfinished",
        };
        Address {
            index: deleted_index(&self.index),
            id: format!("{HASHED}{kind}:{:x}", Sha256::digest(&self.name)),
        }
    }

    /// The name in the stamps of the table's logged changes. It differs from that of its rows, because a truncate
    /// must leave the log.
    pub(super) fn log_name(&self) -> String {
        format!("log:{}", self.name)
    }

    pub(super) fn stamp(&self, order: &str) -> Stamp {
        Stamp {
            table: self.name.clone(),
            order: order.to_owned(),
            ..Stamp::default()
        }
    }
}

/// What a CDC record says about its table, whether or not it has a key.
pub(super) struct TableEvent {
    pub(super) table: Table,
    pub(super) order: String,
    pub(super) is_truncate: bool,
    pub(super) has_key: bool,
    pub(super) database: Option<String>,
    /// When the broker stored the record, in milliseconds.
    pub(super) published_at: i64,
    pub(super) snapshot: Option<SnapshotMarker>,
}

#[expect(clippy::struct_excessive_bools, reason = "the fields of a record")]
pub(super) struct SnapshotMarker {
    /// The order at which the snapshot began.
    pub(super) begin: String,
    /// The record is the snapshot's first.
    pub(super) is_first: bool,
    pub(super) is_end: bool,
    /// Only the end marker has these two.
    pub(super) is_keyed: bool,
    pub(super) replaces: bool,
    /// When the source read the record's row, in milliseconds.
    pub(super) read_at: i64,
}

impl TableEvent {
    /// Returns `None` unless the record is a valid change of a table.
    pub(super) fn new(template: &Template, topic: &str, record: &MessageData) -> Option<Self> {
        let json = envelope::as_json(&record.value)?;
        let event: Event = serde_json::from_str(json.get()).ok()?;
        event.check().ok()?;
        let marker = |copy: CopyField| {
            let time = DateTime::parse_from_rfc3339(event.timestamp.as_str().unwrap_or_default());
            SnapshotMarker {
                begin: order(&copy.position, copy.sequence.cast_unsigned()),
                is_first: copy.sequence.cast_unsigned() == event.metadata.sequence,
                is_end: copy.end,
                is_keyed: copy.keyed,
                replaces: copy.replaces,
                read_at: time.map_or(record.timestamp, |it| it.timestamp_millis()),
            }
        };
        Some(Self {
            table: Table {
                index: template.name(topic, record).ok()?,
                name: event.stream,
            },
            order: order(&event.metadata.position, event.metadata.sequence),
            is_truncate: event.kind == Kind::Truncate,
            has_key: record.key.as_ref().is_some_and(|key| !key.is_empty()),
            snapshot: event.metadata.copy.map(marker),
            database: event.metadata.database,
            published_at: record.timestamp,
        })
    }

    /// The stamp of the change as a document of its own.
    pub(super) fn log_stamp(&self) -> Stamp {
        Stamp {
            table: self.table.log_name(),
            order: self.order.clone(),
            database: self.database.clone(),
            ..Stamp::default()
        }
    }
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "event_type")]
    kind: Kind,
    stream: String,
    #[serde(default)]
    timestamp: Value,
    #[serde(borrow)]
    data: &'a RawValue,
    #[serde(borrow)]
    metadata: Metadata<'a>,
}

impl Event<'_> {
    fn check(&self) -> Result<()> {
        ensure!(
            (1..=MAX_ID_BYTES).contains(&self.stream.len())
                && self.metadata.position.len() <= MAX_ID_BYTES
                && (self.metadata.database.as_ref()).is_none_or(|it| it.len() <= MAX_ID_BYTES),
            "its stream or position is not from a database"
        );
        Ok(())
    }
}

#[derive(Deserialize)]
struct Metadata<'a> {
    position: String,
    sequence: u64,
    #[serde(default)]
    unchanged: BTreeSet<String>,
    copy: Option<CopyField>,
    database: Option<String>,
    #[serde(borrow)]
    columns: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Update<'a> {
    #[serde(borrow)]
    after: &'a RawValue,
}

impl<'a> Change<'a> {
    /// Fails only if the record is invalid.
    pub(super) fn new(topic: &str, record: &'a MessageData, index: String) -> Result<Self> {
        let json = envelope::encode_value(topic, record)?;
        let event: Option<Event> = serde_json::from_str(&json).ok();
        let columns = event.as_ref().and_then(|it| it.metadata.columns);
        let (stamp, effect) = match event {
            Some(event) => from_change_event(event, record)?,
            None => from_plain_value(record, &json)?,
        };
        let id = match (&effect, &record.key) {
            (Effect::Truncate, _) => String::new(),
            (_, key) => id(key.as_ref().filter(|key| !key.is_empty()).context(
                "it has no key, which document_id: key needs: a table must have a primary key that is neither masked nor excluded",
            )?),
        };
        Ok(Self {
            record,
            index,
            id,
            stamp,
            effect,
            columns: columns.map(RawValue::to_owned),
        })
    }
}

/// The space sorts before every character of a longer position.
fn order(position: &str, sequence: u64) -> String {
    format!("{position} {sequence:020}")
}

fn from_change_event(event: Event, record: &MessageData) -> Result<(Stamp, Effect)> {
    event.check()?;
    let Metadata {
        position,
        sequence,
        unchanged,
        database,
        ..
    } = event.metadata;
    let effect = match event.kind {
        Kind::Insert => Effect::Upsert(fields(event.data.get())?),
        Kind::Update => {
            let update: Option<Update> = serde_json::from_str(event.data.get()).ok();
            let update = update.context("it is an update without data.after")?;
            Effect::Upsert(fields(update.after.get())?)
        }
        Kind::Delete => Effect::Delete,
        Kind::Truncate => Effect::Truncate,
    };
    let stamp = Stamp {
        table: event.stream,
        order: order(&position, sequence),
        missing: match effect {
            Effect::Upsert(_) => unchanged,
            Effect::Delete | Effect::Truncate => BTreeSet::new(),
        },
        database,
        published_at: Some(record.timestamp),
        ..Stamp::default()
    };
    Ok((stamp, effect))
}

/// Uses the value of a non-CDC record as the document. Such records are ordered by timestamp first,
/// because a restored broker reuses offsets.
fn from_plain_value(record: &MessageData, json: &str) -> Result<(Stamp, Effect)> {
    let stamp = Stamp {
        order: format!("{:020} {:020}", record.timestamp, record.offset),
        ..Stamp::default()
    };
    if record.value.is_empty() {
        return Ok((stamp, Effect::Delete));
    }
    Ok((stamp, Effect::Upsert(fields(json)?)))
}

fn fields(json: &str) -> Result<Fields> {
    let fields: Option<Fields> = serde_json::from_str(json).ok();
    let fields = fields.context("its value is not a JSON object")?;
    ensure!(
        !fields.contains_key(STAMP),
        "it has a field {STAMP}, which the sink needs for itself"
    );
    Ok(fields)
}

/// The text of a document.
pub(super) fn document(fields: &Fields, stamp: &Stamp) -> Result<String> {
    #[derive(Serialize)]
    struct Document<'a> {
        #[serde(flatten)]
        fields: &'a Fields,
        #[serde(rename = "_rivven")]
        stamp: &'a Stamp,
    }
    Ok(serde_json::to_string(&Document { fields, stamp })?)
}

/// The document ID: the key if possible, else its hash. Keys that look like a hash are hashed too, to
/// avoid collisions.
fn id(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if text.len() <= MAX_ID_BYTES && !text.starts_with(HASHED) => text.to_owned(),
        _ => format!("{HASHED}{:x}", Sha256::digest(key)),
    }
}
