//! How urgently a cluster needs attention.

use rivven_fsm::status::Reason;
use serde_json::Value;

use crate::server::condition;

/// Ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    TakesNoRecords,
    LostRecords,
    Refused,
    Degraded,
    /// The cluster is changing, or a dependent resource is unhealthy.
    Unsettled,
    Paused,
    Stopped,
    Well,
}

impl Severity {
    /// `is_settled`: the status reflects the newest spec, and all dependent resources are healthy.
    pub fn of(cluster: &Value, is_settled: bool) -> Self {
        let status = &cluster["status"];
        let blocked = status["blockedBy"].as_array().into_iter().flatten();
        let reports = |reason: Reason| {
            blocked
                .clone()
                .chain([status])
                .any(|why| why["reason"] == reason.as_str())
        };
        let is_stopped = status["reason"] == Reason::Stopped.as_str();
        let is_down = status["ready"]
            .as_str()
            .is_some_and(|ready| ready.starts_with("0/"));
        if !is_stopped && (is_down || reports(Reason::WritesRefused)) {
            Self::TakesNoRecords
        } else if reports(Reason::RecordsGone) || loss(cluster).is_some() {
            Self::LostRecords
        } else if refusal(cluster).is_some() {
            Self::Refused
        } else if status["phase"] == "Degraded" {
            Self::Degraded
        } else if !is_settled || !is_stopped && status["phase"] != "Ready" {
            Self::Unsettled
        } else if is_stopped {
            Self::Stopped
        } else if reports(Reason::Paused) {
            Self::Paused
        } else {
            Self::Well
        }
    }

    /// Whether the cluster is in the state that the user requested.
    pub fn is_intended(self) -> bool {
        self >= Self::Paused
    }
}

/// The condition that reports why the newest spec was not accepted.
pub fn refusal(cluster: &Value) -> Option<&Value> {
    condition(cluster, "SpecAccepted", "False").or(condition(cluster, "SpecAccepted", "Unknown"))
}

/// The condition that reports which records a rebuild has lost.
pub fn loss(cluster: &Value) -> Option<&Value> {
    condition(cluster, "RecordsLost", "True")
}
