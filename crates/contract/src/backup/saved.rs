//! The termination message of `rivven-backup create`.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::missed::Missed;
use super::owner::Owner;
use super::read_back::ReadBack;
use super::times::{LossTimes, in_milliseconds};

/// The result of a successful run.
#[derive(Default, Serialize, Deserialize)]
pub struct Saved {
    /// The restore point, named after the time up to which it has all records.
    pub point: String,
    /// The earlier time up to which it has them, if an open transaction held records back.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "in_milliseconds"
    )]
    pub until: Option<DateTime<Utc>>,
    pub records: u64,
    pub bytes: u64,
    pub gaps: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub protected: Vec<String>,
    #[serde(flatten)]
    pub shortfalls: Shortfalls,
}

/// What a successful run could not do, and why. The annotation `rivven.io/last-backup` stores it.
#[serde_with::skip_serializing_none]
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Shortfalls {
    pub incomplete: Option<String>,
    pub not_pruned: Option<String>,
    pub superseded: Option<String>,
    pub read_back: Option<ReadBack>,
    /// A follower updates the remaining fields between runs.
    #[serde(skip_serializing_if = "LossTimes::is_empty")]
    pub noticed_times: LossTimes,
    #[serde(skip_serializing_if = "LossTimes::is_empty")]
    pub loss_times: LossTimes,
    pub missed: Option<Missed>,
    /// The topics that the broker has and the archive does not.
    pub left_out: Option<String>,
}

/// The first line of the message of a run that the archive has refused.
#[derive(Serialize, Deserialize)]
pub struct Refusal {
    pub owner: Owner,
    #[serde(flatten)]
    pub times: Times,
}

/// The times of an archive's unconfirmed losses, by their protected restore points.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Times {
    /// That of the last state before each loss.
    pub loss_times: LossTimes,
    /// When each was noticed.
    #[serde(default)]
    pub noticed_times: LossTimes,
}
