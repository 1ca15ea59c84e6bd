//! Tells the records that the operator has written from those that a deployment tool has removed or brought.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use crate::annotations::{self, Annotation, Annotations, Json};
use crate::k8s::metadata;

pub(super) const INDEX: Annotation<Json<Index>> = annotations::ANNOTATIONS.holding();

/// The records that an object should have. It is written together with each of them, and has a copy in the status.
#[serde_with::skip_serializing_none]
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Index {
    /// An index that came with another object's export does not count.
    pub uid: String,
    /// When it last changed, in milliseconds since 1970. So an old export of the same object does not count either.
    pub at: i64,
    /// By key, the checksum of a record and the time at which the record got that value.
    pub records: BTreeMap<String, (String, i64)>,
    /// The checksum of the foreign values that the operator has last overwritten.
    pub overwritten: Option<String>,
    /// Set only in memory, between a read of the object and the next [`Self::updated`].
    pub repair: Option<Repair>,
}

/// How the stored annotations differ from the records.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Repair {
    /// The keys to write back.
    pub keys: Vec<String>,
    /// The checksum of the foreign values among them.
    pub foreign: Option<String>,
}

pub(super) fn checksum(text: &str) -> String {
    format!("{:.10}", metadata::hash(&[text.as_bytes()]))
}

impl Index {
    pub(super) fn of(annotations: &impl Annotations, uid: &str) -> Option<Self> {
        annotations.load(INDEX).filter(|it| it.uid == uid)
    }

    /// Returns since when a record has had this value, in milliseconds since 1970.
    pub(super) fn since(&self, key: &str, value: &str) -> Option<i64> {
        let (recorded, since) = self.records.get(key)?;
        (*recorded == checksum(value)).then_some(*since)
    }

    /// Returns the index of these records. It is unchanged if they are, so that no write follows.
    pub(super) fn updated<'a>(
        mut self,
        records: impl Iterator<Item = (&'a str, &'a String)>,
        now: DateTime<Utc>,
    ) -> Self {
        // The clock of an earlier operator may have been ahead.
        let at = now.timestamp_millis().max(self.at.saturating_add(1));
        let entry = |(key, value): (&str, &String)| {
            let since = self.since(key, value).unwrap_or(at);
            (key.to_owned(), (checksum(value), since))
        };
        let records = records.map(entry).collect();
        let foreign = self.repair.take().and_then(|it| it.foreign);
        if records == self.records && foreign.is_none() && self.at > 0 {
            return self;
        }
        Self {
            at,
            records,
            overwritten: foreign.or(self.overwritten),
            ..self
        }
    }
}
