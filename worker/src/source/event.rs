//! The JSON value of a record, as `rivven-connect` writes it.

use chrono::{DateTime, Utc};
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Event<'a, Data, Metadata> {
    #[serde(rename = "event_type")]
    pub(crate) kind: &'a str,
    pub(crate) stream: &'a str,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) timestamp: DateTime<Utc>,
    pub(crate) data: Data,
    pub(crate) metadata: Metadata,
}

/// Where a change is in the database's log. `position` and `sequence` order changes, and are the
/// same when a change is delivered again.
#[derive(Serialize)]
pub(crate) struct Origin {
    pub(crate) position: String,
    pub(crate) sequence: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transaction_id: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) snapshot: bool,
    #[serde(skip)]
    pub(crate) timestamp: DateTime<Utc>,
}

impl Origin {
    pub(crate) fn log(position: String, timestamp: DateTime<Utc>) -> Self {
        Self {
            position,
            sequence: 0,
            transaction_id: None,
            snapshot: false,
            timestamp,
        }
    }

    /// Starts at 1 to sort after a `TRUNCATE` that ends at the same position.
    pub(crate) fn snapshot(position: String) -> Self {
        Self {
            snapshot: true,
            sequence: 1,
            ..Self::log(position, Utc::now())
        }
    }
}
