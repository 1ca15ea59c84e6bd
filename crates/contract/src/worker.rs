//! What a Connect worker reports. The format is that of the released `rivven-connect`, which `rivven-worker` extends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `/health`.
#[derive(Serialize, Deserialize)]
pub struct WorkerHealth {
    pub status: Option<String>,
    pub broker_connected: Option<bool>,
    pub sources: Vec<ConnectorHealth>,
    pub sinks: Vec<ConnectorHealth>,
    pub uptime_secs: Option<u64>,
}

/// A connector's entry in `/health`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ConnectorHealth {
    pub name: String,
    #[serde(default)]
    pub status: State,
    pub events_processed: Option<u64>,
    pub errors_count: u64,
    pub last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The age of a CDC source's last published change when the broker acknowledged it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_wal_bytes: Option<u64>,
    /// WAL that the slot holds back on purpose, besides `retained_wal_bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay_wal_bytes: Option<u64>,
    /// Why a CDC source waits for the user to let it start over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes_missing: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyProgress>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale_tables: Vec<StaleTable>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<Verified>,
    /// Sorted by reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The broker has every change that the database's log holds before this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_position: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The released worker stays in this state.
    Starting,
    Running,
    /// The connector had an error and is retrying.
    Unhealthy,
    /// The connector had an error and is not retried.
    Failed,
    Stopped,
    /// The worker names no state, or one of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl State {
    /// The states that `rivven-worker` reports.
    pub const ALL: [Self; 5] = [
        Self::Starting,
        Self::Running,
        Self::Unhealthy,
        Self::Failed,
        Self::Stopped,
    ];
}

impl From<State> for &str {
    fn from(state: State) -> Self {
        match state {
            State::Starting => "starting",
            State::Running => "running",
            State::Unhealthy => "unhealthy",
            State::Failed => "failed",
            State::Stopped => "stopped",
            State::Unknown => "unknown",
        }
    }
}

/// The copy that a CDC source works on.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopyProgress {
    pub table: String,
    pub rows: u64,
    pub estimated_rows: Option<u64>,
    /// The number of tables still to copy, including `table`.
    pub tables_left: usize,
    pub waiting_for: Option<String>,
}

/// A table that may differ from its records, or that the source cannot capture.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StaleTable {
    pub table: String,
    pub cause: String,
}

/// What the comparison of a table with its topic has shown. Among several tables, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Equal = 0,
    Differs = 2,
    #[serde(other)]
    Unknown = 1,
}

/// The result of the last scheduled comparison. It has no count or time, so it rarely changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Verified {
    pub verdict: Verdict,
    pub message: String,
}

/// A problem that lasts while the connector keeps running.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Warning {
    #[serde(default)]
    pub reason: String,
    pub message: String,
}

/// The termination message of `validate`: the errors of the invalid connectors, by name.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ValidationErrors {
    pub sources: BTreeMap<String, String>,
    pub sinks: BTreeMap<String, String>,
    /// Why the whole file is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
