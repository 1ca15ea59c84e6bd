//! Converts a record into a change of the document that has the record's key.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use rivven_protocol::MessageData;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use super::stamps::{STAMP, Stamp};
use crate::change_record::Kind;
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
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "event_type")]
    kind: Kind,
    stream: String,
    #[serde(borrow)]
    data: &'a RawValue,
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    position: String,
    sequence: u64,
    #[serde(default)]
    unchanged: BTreeSet<String>,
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
        let (stamp, effect) = match serde_json::from_str(&json) {
            Ok(event) => from_change_event(event)?,
            Err(_) => from_plain_value(record, &json)?,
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
        })
    }
}

fn from_change_event(event: Event) -> Result<(Stamp, Effect)> {
    let Metadata {
        position,
        sequence,
        unchanged,
    } = event.metadata;
    ensure!(
        (1..=MAX_ID_BYTES).contains(&event.stream.len()) && position.len() <= MAX_ID_BYTES,
        "its stream or position is not from a database"
    );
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
        // The space sorts before every character of a longer position.
        order: format!("{position} {sequence:020}"),
        missing: match effect {
            Effect::Upsert(_) => unchanged,
            Effect::Delete | Effect::Truncate => BTreeSet::new(),
        },
        kept: Vec::new(),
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

/// The document ID for the last truncate of a table. No record key maps to this ID.
pub(super) fn truncate_id(table: &str) -> String {
    format!("{HASHED}truncate:{:x}", Sha256::digest(table))
}
