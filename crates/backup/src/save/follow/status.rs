//! What the follower reports on itself.

use chrono::{DateTime, Utc};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::archive::missed::Summary;
use crate::format::point::rfc3339;

pub(crate) struct Status {
    pub(super) recoverable_until: Option<DateTime<Utc>>,
    /// When the last round began that saved everything.
    pub(super) caught_up: Instant,
    pub(super) error: Option<String>,
    pub(super) diverged: Option<String>,
    pub(super) missed: Option<Summary>,
    /// The topics that the broker has and the archive does not.
    pub(super) left_out: Option<String>,
}

impl Status {
    pub fn new() -> Self {
        Self {
            recoverable_until: None,
            caught_up: Instant::now(),
            error: None,
            diverged: None,
            missed: None,
            left_out: None,
        }
    }

    /// The delay is computed here, so that it also grows while the follower is stalled.
    pub fn json(&self) -> Value {
        json!({
            "percent": 0,
            "recoverableUntil": self.recoverable_until.map(rfc3339),
            "behindSeconds": self.caught_up.elapsed().as_secs(),
            "error": self.error,
            "diverged": self.diverged,
            "missed": self.missed,
            "leftOut": self.left_out,
        })
    }
}

/// Sets a message of the status, and logs it if it has changed.
pub(super) fn report(what: &str, field: &mut Option<String>, message: Option<String>) {
    if *field != message {
        eprintln!("{what}: {}", message.as_deref().unwrap_or("resolved"));
        *field = message;
    }
}
