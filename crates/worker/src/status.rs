//! The state and counters of one connector.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rivven_contract::worker::{ConnectorHealth, Warning};
pub(crate) use rivven_contract::worker::{CopyProgress, StaleTable, State, Verdict, Verified};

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

/// The metrics of scheduled comparisons.
#[derive(Clone)]
pub(crate) struct Comparisons {
    pub(crate) interval: Duration,
    /// When the last comparison ended. Before the first one, this is when the worker started.
    pub(crate) last_end: Instant,
    pub(crate) differences: u64,
}

/// A connector's entry in `/health`, and what only the worker itself and its metrics need.
#[derive(Clone, Default)]
pub(crate) struct Report {
    pub(crate) health: ConnectorHealth,
    pub(crate) last_dead_letter: Option<Instant>,
    pub(crate) comparisons: Option<Comparisons>,
    /// How far a CDC source has published. Unlike `log_position`, it is known while the source catches up.
    pub(crate) log_offset: Option<LogOffset>,
    /// All the time that a source has waited for the broker to take its records.
    pub(crate) broker_wait: Duration,
    /// The requests of a webhook source, by outcome.
    pub(crate) requests: std::collections::BTreeMap<&'static str, u64>,
    /// Whether the last request reached the broker.
    pub(crate) broker_connected: Option<bool>,
}

impl Report {
    pub(crate) fn records(&self) -> u64 {
        self.health.events_processed.unwrap_or(0)
    }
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
        let health = ConnectorHealth {
            name: name.to_owned(),
            status: State::Starting,
            events_processed: Some(0),
            dead_letters: (role == Role::Sink).then_some(0),
            ..ConnectorHealth::default()
        };
        Self {
            role,
            name: name.to_owned(),
            redactor,
            report: Mutex::new(Report {
                health,
                ..Report::default()
            }),
            has_progressed: AtomicBool::new(false),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Report> {
        self.report.lock()
    }

    pub(crate) fn report(&self) -> Report {
        let mut report = self.lock().clone();
        if report.broker_connected == Some(false)
            && matches!(report.health.status, State::Starting | State::Running)
        {
            report.health.status = State::Unhealthy;
        }
        report
    }

    pub(crate) fn set(&self, state: State) {
        if std::mem::replace(&mut self.lock().health.status, state) != state {
            tracing::info!(
                "{} {} is {}",
                self.role.as_str(),
                self.name,
                <&str>::from(state)
            );
        }
    }

    pub(crate) fn add_records(&self, count: usize) {
        *self.lock().health.events_processed.get_or_insert(0) += count as u64;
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
        self.lock().health.last_error = Some(self.redactor.message(&warning));
    }

    /// Reports a lasting problem, or withdraws it with `None`. The operator copies the message into a
    /// status, so it must hold no counter or time. Only a change is logged.
    pub(crate) fn set_warning(&self, reason: &'static str, message: Option<&str>) {
        let new = message.map(|message| Warning {
            reason: reason.to_owned(),
            message: self.redactor.message(&anyhow::anyhow!("{message}")),
        });
        {
            let warnings = &mut self.lock().health.warnings;
            if warnings.iter().find(|it| it.reason == reason) == new.as_ref() {
                return;
            }
            warnings.retain(|it| it.reason != reason);
            warnings.extend(new);
            warnings.sort_by(|one, other| one.reason.cmp(&other.reason));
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
        report.health.errors_count += 1;
        report.health.last_error = Some(message);
    }

    pub(crate) fn set_changes_missing(&self, cause: Option<&str>) {
        let redact = |cause: &str| self.redactor.message(&anyhow::anyhow!("{cause}"));
        self.lock().health.changes_missing = cause.map(redact);
    }

    pub(crate) fn fail(&self, error: &anyhow::Error) {
        self.error(error);
        self.set(State::Failed);
    }
}
