//! What the follower reports on itself.

use std::time::Duration;

use anyhow::Result;
use chrono::{DateTime, Utc};
use rivven_contract::backup::{FollowerStatus, Times};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::archive::Archive;
use crate::archive::missed::Findings;
use crate::archive::superseded::Superseded;
use crate::state::loss;

pub(crate) struct Status {
    pub(super) report: FollowerStatus,
    /// When the last successful round began, on both clocks,
    pub(super) caught_up: (Instant, DateTime<Utc>),
    /// and how old the oldest record was by then that it has not saved.
    pub(super) lag: Duration,
}

impl Status {
    pub fn new() -> Self {
        Self {
            report: FollowerStatus::default(),
            caught_up: (Instant::now(), Utc::now()),
            lag: Duration::ZERO,
        }
    }

    pub(super) fn set_times(&mut self, times: Option<Times>) {
        let times = times.map(|it| (it.loss_times, it.noticed_times));
        (self.report.loss_times, self.report.noticed_times) = times.unzip();
    }

    /// The delay is computed here, so that it also grows while the follower is stalled.
    pub fn now(&self) -> FollowerStatus {
        // The monotonic clock stops while a machine is suspended, and the wall clock can be set back. Too
        // short a delay would let retention delete unsaved records.
        let (instant, time) = self.caught_up;
        let by_wall_clock = (Utc::now() - time).to_std().unwrap_or_default();
        let elapsed = instant.elapsed().max(by_wall_clock);
        let behind = (elapsed + self.lag).as_secs();
        FollowerStatus {
            behind_seconds: behind.try_into().unwrap_or(u32::MAX),
            ..self.report.clone()
        }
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
            report("diverged", &mut status.report.diverged, loss);
            status.set_times(Some(times));
            report("superseded", &mut status.report.superseded, late);
        });
        self.missed().await
    }

    pub async fn missed(&self) -> Result<()> {
        let mut findings = Findings::list(self.archive).await?;
        findings.confirm_all(self.confirm_loss).await?;
        let missed = findings.summary().await?;
        self.status.send_modify(|status| {
            if let Some(new) = missed.as_ref().filter(|it| it.records > 0)
                && status.report.missed != missed
            {
                eprintln!("missed: the archive lacks {}", new.describe_with_cause());
            }
            status.report.missed = missed;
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
        assert!(status.now().behind_seconds >= 3600);
    }
}
