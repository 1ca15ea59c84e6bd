//! The termination messages of `rivven-backup restore` and `rivven-backup compare`.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::missed::Missed;
use super::times::in_milliseconds;

/// The result of a restore onto a new volume.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoredVolume {
    pub point: String,
    pub records: u64,
    #[serde(serialize_with = "in_milliseconds")]
    pub until: Option<DateTime<Utc>>,
    /// Only a rebuild has this field and the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Vec<Lost>>,
    /// The number of partitions that did not fit into the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub more: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<Missed>,
    /// The topics that the broker had and the volume does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_out: Option<String>,
}

/// Offsets whose records, if there were any, are lost.
#[derive(Clone, Serialize, Deserialize)]
pub struct Lost {
    pub topic: String,
    pub partition: u32,
    pub from: u64,
    pub to: u64,
}

/// The result of a restore into a running broker.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoredRecords {
    pub written: u64,
    pub there: u64,
    pub headers_lost: u64,
    /// The written records that the broker had deleted. Releases before 0.3.0 do not count them.
    pub deleted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<Missed>,
}

/// The result of a comparison that found no difference.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Compared {
    pub topics: usize,
    /// Records that are equal on both brokers.
    pub records: u64,
    /// Live records after the restored end.
    pub newer: u64,
    /// Keys of compacted topics that only the restored broker has. A result without this field has none.
    #[serde(default)]
    pub extra_keys: usize,
}
