//! Tracks the PostgreSQL replication slots that a connect has used. An unread slot fills its database's disk.

use serde::{Deserialize, Serialize};

/// The record is an annotation, and all annotations of an object share 256 KiB.
const MAX_RECORDED: usize = 400;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Slot {
    /// A hash of its server, database and name.
    pub location: String,
    pub name: String,
    /// The source that read it last.
    pub source: String,
    pub is_read: bool,
    /// The generation at which it was recorded, so that a confirmation does not cover a later use.
    since: i64,
}

impl Slot {
    pub const fn new(location: String, name: String, source: String, generation: i64) -> Self {
        Self {
            location,
            name,
            source,
            is_read: true,
            since: generation,
        }
    }

    /// The id that confirms it.
    pub fn id(&self) -> String {
        format!("{}-{}", self.location, self.since)
    }

    /// Returns the next record: the slots that are `read`, and the others until their ids are `confirmed`.
    pub fn record(recorded: &[Self], mut read: Vec<Self>, confirmed: &str) -> Vec<Self> {
        for slot in recorded {
            if let Some(same) = read.iter_mut().find(|it| it.location == slot.location) {
                same.since = slot.since;
            } else if !confirmed.split(',').any(|id| id.trim() == slot.id()) {
                read.push(Self {
                    is_read: false,
                    ..slot.clone()
                });
            }
        }
        read.truncate(MAX_RECORDED);
        read
    }

    /// Whether a connect must leave a slot to another one that reads it. `own` is its own record of the slot.
    ///
    /// A newcomer never takes a slot. If both have used it, the older keeps it. But a connect of another
    /// namespace never stops a source, because anybody can claim any slot.
    pub const fn yields(own: Option<&Self>, shares_namespace: bool, is_younger: bool) -> bool {
        match own {
            None => true,
            Some(_) if shares_namespace => is_younger,
            Some(own) => !own.is_read,
        }
    }
}
