//! What a running `rivven-backup` reports over HTTP and in its log.

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};

use super::missed::Missed;
use super::owner::Owner;
use super::times::{LossTimes, in_milliseconds};

/// The response of a backup or restore.
#[derive(Serialize, Deserialize)]
pub struct Progress {
    pub percent: u8,
}

impl Progress {
    /// Describes a run. Without a terminal, its log has this text after a word such as `saving: `.
    pub fn describe(&self, rate: u64, seconds_left: u64) -> String {
        let percent = self.percent;
        format!("{percent} %, {rate} records a second, {seconds_left} s left")
    }

    /// Parses such a line of the log.
    pub fn of_line(line: &str) -> Option<Self> {
        let (_, rest) = line.split_once(": ")?;
        let percent = rest.split_once(" %, ")?.0.parse().ok()?;
        (percent <= 100).then_some(Self { percent })
    }
}

/// The response of `rivven-backup follow`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FollowerStatus {
    /// Always 0.
    #[serde(default)]
    pub percent: u8,
    #[serde(serialize_with = "in_milliseconds")]
    pub recoverable_until: Option<DateTime<Utc>>,
    pub behind_seconds: u32,
    /// What keeps it from saving newer records, such as an open transaction.
    pub held_back: Option<String>,
    pub error: Option<String>,
    /// The broker has lost records, or has reused their offsets for other records.
    pub diverged: Option<String>,
    /// `None` until it has read them from the archive.
    pub loss_times: Option<LossTimes>,
    pub noticed_times: Option<LossTimes>,
    /// Set while the archive refuses the broker.
    pub owner: Option<Owner>,
    /// When the connection of the last successful round was opened.
    #[serde(serialize_with = "in_milliseconds")]
    pub saving_since: Option<DateTime<Utc>>,
    pub superseded: Option<String>,
    pub missed: Option<Missed>,
    /// The topics that the broker has and the archive does not. `None` until it has compared them.
    pub left_out: Option<String>,
}
