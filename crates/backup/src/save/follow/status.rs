//! What the follower reports on itself.

use std::time::Duration;

use anyhow::Result;
use chrono::{DateTime, Utc};
use rivven_contract::backup::Owner;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::archive::Archive;
use crate::archive::missed::{Findings, Summary};
use crate::archive::superseded::Superseded;
use crate::failure::Times;
use crate::format::point::rfc3339;
use crate::state::loss;

pub(crate) struct Status {
    pub(super) recoverable_until: Option<DateTime<Utc>>,
    /// When the last successful round began, on both clocks,
    pub(super) caught_up: (Instant, DateTime<Utc>),
    /// and how old the oldest record was by then that it has not saved.
    pub(super) lag: Duration,
    pub(super) held_back: Option<String>,
    pub(super) error: Option<String>,
    pub(super) diverged: Option<String>,
    pub(super) times: Option<Times>,
    /// Set while the archive refuses the broker.
    pub(super) owner: Option<Owner>,
    /// When the connection of the last successful round was opened.
    pub(super) saving_since: Option<DateTime<Utc>>,
    pub(super) superseded: Option<String>,
    pub(super) missed: Option<Summary>,
    /// The topics that the broker has and the archive does not.
    pub(super) left_out: Option<String>,
}

impl Status {
    pub fn new() -> Self {
        Self {
            recoverable_until: None,
            caught_up: (Instant::now(), Utc::now()),
            lag: Duration::ZERO,
            held_back: None,
            error: None,
            diverged: None,
            times: None,
            owner: None,
            saving_since: None,
            superseded: None,
            missed: None,
            left_out: None,
        }
    }

    /// The delay is computed here, so that it also grows while the follower is stalled.
    pub fn json(&self) -> Value {
        // The monotonic clock stops while a machine is suspended, and the wall clock can be set back. Too
        // short a delay would let retention delete unsaved records.
        let (instant, time) = self.caught_up;
        let by_wall_clock = (Utc::now() - time).to_std().unwrap_or_default();
        let elapsed = instant.elapsed().max(by_wall_clock);
        json!({
            "percent": 0,
            "recoverableUntil": self.recoverable_until.map(rfc3339),
            "behindSeconds": (elapsed + self.lag).as_secs(),
            "heldBack": self.held_back,
            "error": self.error,
            "diverged": self.diverged,
            "lossTimes": self.times.as_ref().map(|it| &it.loss_times),
            "noticedTimes": self.times.as_ref().map(|it| &it.noticed_times),
            "owner": self.owner,
            "savingSince": self.saving_since.map(rfc3339),
            "superseded": self.superseded,
            "missed": self.missed,
            "leftOut": self.left_out,
        })
    }
}

/// Puts into the status what the archive notes, except for the losses that a person has confirmed.
pub(super) struct Reporter<'a> {
    pub archive: &'a Archive,
    pub status: &'a watch::Sender<Status>,
    pub confirm_loss: &'a [String],
}

impl Reporter<'_> {
    pub async fn all(&self) -> Result<()> {
        loss::confirm_all(self.archive, self.confirm_loss).await?;
        let loss = loss::unconfirmed(self.archive).await?;
        let times = match loss {
            Some(_) => loss::times(self.archive, &loss::protected(self.archive).await?).await?,
            None => Times::default(),
        };
        let late = Superseded::report(self.archive).await?;
        self.status.send_modify(|status| {
            report("diverged", &mut status.diverged, loss);
            status.times = Some(times);
            report("superseded", &mut status.superseded, late);
        });
        self.missed().await
    }

    pub async fn missed(&self) -> Result<()> {
        let mut findings = Findings::list(self.archive).await?;
        findings.confirm_all(self.confirm_loss).await?;
        let missed = findings.summary().await?;
        self.status.send_modify(|status| {
            if let Some(new) = missed.as_ref().filter(|it| it.records > 0)
                && status.missed != missed
            {
                eprintln!(
                    "missed: the archive lacks {}",
                    new.report().describe_with_cause()
                );
            }
            status.missed = missed;
        });
        Ok(())
    }
}

/// Sets a message of the status, and logs it if it has changed.
pub(super) fn report(what: &str, field: &mut Option<String>, message: Option<String>) {
    if *field != message {
        eprintln!("{what}: {}", message.as_deref().unwrap_or("resolved"));
        *field = message;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_includes_the_time_for_which_the_machine_was_suspended() {
        let mut status = Status::new();
        status.caught_up.1 -= Duration::from_hours(1);
        assert!(status.json()["behindSeconds"].as_u64().unwrap() >= 3600);
    }
}
