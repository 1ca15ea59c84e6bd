//! The state and counters of one connector.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::backlog::LogOffset;
use crate::redact::Redactor;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Source,
    Sink,
}

impl Role {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Sink => "sink",
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    #[default]
    Starting,
    Running,
    /// The connector had an error and is retrying.
    Unhealthy,
    /// The connector had an error and is not retried.
    Failed,
    Stopped,
}

impl State {
    pub(crate) const ALL: [Self; 5] = [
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
        }
    }
}

/// The copy that a CDC source works on.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CopyProgress {
    pub(crate) table: String,
    pub(crate) rows: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) estimated_rows: Option<u64>,
    /// The number of tables still to copy, including `table`.
    pub(crate) tables_left: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiting_for: Option<String>,
}

/// A table that may differ from its records, or that the source cannot capture.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct StaleTable {
    pub(crate) table: String,
    pub(crate) cause: String,
}

/// What the comparison of a table with its topic has shown. Among several tables, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Equal,
    Unknown,
    Differs,
}

/// The result of the last scheduled comparison. It has no count or time, so it rarely changes.
#[derive(Clone, Serialize)]
pub(crate) struct Verified {
    pub(crate) verdict: Verdict,
    pub(crate) message: String,
}

/// The metrics of scheduled comparisons.
#[derive(Clone)]
pub(crate) struct Comparisons {
    pub(crate) interval: Duration,
    /// When the last comparison ended. Before the first one, this is when the worker started.
    pub(crate) last_end: Instant,
    pub(crate) differences: u64,
}

/// A problem that lasts while the connector keeps running.
#[derive(Clone, PartialEq, Serialize)]
pub(crate) struct Warning {
    pub(crate) reason: &'static str,
    message: String,
}

/// A connector's entry in `/health`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) name: String,
    pub(crate) status: State,
    pub(crate) events_processed: u64,
    pub(crate) errors_count: u64,
    pub(crate) last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dead_letters: Option<u64>,
    #[serde(skip)]
    pub(crate) last_dead_letter: Option<Instant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lag: Option<u64>,
    /// The age of a CDC source's last published change when the broker acknowledged it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lag_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retained_wal_bytes: Option<u64>,
    /// WAL that the slot holds back on purpose, besides `retained_wal_bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replay_wal_bytes: Option<u64>,
    /// Why a CDC source waits for the user to let it start over.
    #[serde(skip_serializing_if = "Option::is_none")]
    changes_missing: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) copy: Option<CopyProgress>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) stale_tables: Vec<StaleTable>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    pub(crate) verify: Option<Verified>,
    #[serde(skip)]
    pub(crate) comparisons: Option<Comparisons>,
    /// Sorted by reason.
    #[serde(skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    pub(crate) warnings: Vec<Warning>,
    /// The broker has every change that the database's log holds before this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) log_position: Option<String>,
    /// How far a CDC source has published. Unlike `log_position`, it is known while the source catches up.
    #[serde(skip)]
    pub(crate) log_offset: Option<LogOffset>,
    /// All the time that a source has waited for the broker to take its records.
    #[serde(skip)]
    pub(crate) broker_wait: std::time::Duration,
    /// The requests of a webhook source, by outcome.
    #[serde(skip)]
    pub(crate) requests: std::collections::BTreeMap<&'static str, u64>,
    /// Whether the last request reached the broker.
    #[serde(skip)]
    pub(crate) broker_connected: Option<bool>,
}

/// What a connector reports about itself. The health endpoint and the metrics read it.
pub(crate) struct Status {
    pub(crate) role: Role,
    pub(crate) name: String,
    pub(crate) redactor: Redactor,
    report: Mutex<Report>,
    has_progressed: AtomicBool,
}

impl Status {
    pub(crate) fn new(role: Role, name: &str, redactor: Redactor) -> Self {
        let report = Report {
            name: name.to_owned(),
            dead_letters: (role == Role::Sink).then_some(0),
            ..Report::default()
        };
        Self {
            role,
            name: name.to_owned(),
            redactor,
            report: Mutex::new(report),
            has_progressed: AtomicBool::new(false),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Report> {
        self.report.lock()
    }

    pub(crate) fn report(&self) -> Report {
        let mut report = self.lock().clone();
        if report.broker_connected == Some(false)
            && matches!(report.status, State::Starting | State::Running)
        {
            report.status = State::Unhealthy;
        }
        report
    }

    pub(crate) fn set(&self, state: State) {
        if std::mem::replace(&mut self.lock().status, state) != state {
            tracing::info!(
                "{} {} is {}",
                self.role.as_str(),
                self.name,
                <&str>::from(state)
            );
        }
    }

    pub(crate) fn add_records(&self, count: usize) {
        self.lock().events_processed += count as u64;
    }

    /// Records progress that a restart of the connector will not repeat. This resets the retry backoff.
    pub(crate) fn add_progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_progress(&self) -> bool {
        self.has_progressed.swap(false, Ordering::Relaxed)
    }

    /// Reports a doubtful setting, without counting an error.
    pub(crate) fn warn(&self, warning: &str) {
        let warning = anyhow::anyhow!("{warning}");
        let full_message = self.redactor.full_message(&warning);
        tracing::warn!("{} {}: {full_message}", self.role.as_str(), self.name);
        self.lock().last_error = Some(self.redactor.message(&warning));
    }

    /// Reports a lasting problem, or withdraws it with `None`. The operator copies the message into a
    /// status, so it must hold no counter or time. Only a change is logged.
    pub(crate) fn set_warning(&self, reason: &'static str, message: Option<&str>) {
        let new = message.map(|message| Warning {
            reason,
            message: self.redactor.message(&anyhow::anyhow!("{message}")),
        });
        {
            let warnings = &mut self.lock().warnings;
            if warnings.iter().find(|it| it.reason == reason) == new.as_ref() {
                return;
            }
            warnings.retain(|it| it.reason != reason);
            warnings.extend(new);
            warnings.sort_by_key(|it| it.reason);
        }
        let role = self.role.as_str();
        let name = &self.name;
        if let Some(message) = message {
            let full_message = self.redactor.full_message(&anyhow::anyhow!("{message}"));
            tracing::warn!("{role} {name}: {full_message}");
        } else {
            tracing::info!("{role} {name}: the warning {reason} has ended");
        }
    }

    /// Logs and counts an error. All errors pass here, so that all are redacted.
    pub(crate) fn error(&self, error: &anyhow::Error) {
        let message = self.redactor.message(error);
        // A statement that the user must run can be longer than a status allows.
        let full_message = self.redactor.full_message(error);
        tracing::error!("{} {}: {full_message}", self.role.as_str(), self.name);
        let mut report = self.lock();
        report.errors_count += 1;
        report.last_error = Some(message);
    }

    pub(crate) fn set_changes_missing(&self, cause: Option<&str>) {
        let redact = |cause: &str| self.redactor.message(&anyhow::anyhow!("{cause}"));
        self.lock().changes_missing = cause.map(redact);
    }

    pub(crate) fn fail(&self, error: &anyhow::Error) {
        self.error(error);
        self.set(State::Failed);
    }
}
