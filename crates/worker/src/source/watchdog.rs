//! Measures the progress of a CDC source against the server that its address leads to now.
//!
//! The source's own connections cannot tell: an old primary keeps answering them, or keeps them open
//! without an answer. So each probe opens a new one.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::{Instant, sleep_until, timeout};

use super::cdc::Cdc;
use super::publisher::Order;
use crate::connector::Context;
use crate::database::Goal;
use crate::error::Failure;
use crate::status::{Report, State};

const INTERVAL: Duration = Duration::from_secs(10);
/// How many probes in a row must agree. PostgreSQL can take 15 seconds to flush the rest of a record.
const PATIENCE: u32 = 2;
/// With fewer records between two probes, something else than their order holds the source back.
const BUSY_RECORDS: u64 = 200;

const UNREACHABLE: &str = "DatabaseUnreachable";
const STANDBY: &str = "WaitsForStandby";
const STALLED: &str = "StreamStalled";
const ORDERING: &str = "SlowOrdering";

/// The source's connections are of no more use.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Reconnect {
    #[error(
        "the database server was replaced; the source connects again, and checks whether changes are missing"
    )]
    Replaced,
    #[error(
        "the database has ended the stream, but its connection has stayed open; the source connects again"
    )]
    Dropped,
}

/// What a probe has found at the database's address.
pub(crate) enum Observation {
    /// The server that the source reads has answered.
    SameServer {
        /// Tests whether the source has reached what is now the end of the log.
        end: Goal,
        obstacle: Option<Obstacle>,
    },
    /// Another server has answered, as after a failover.
    OtherServer,
}

/// The explanation of a stall, should there be one.
pub(crate) enum Obstacle {
    /// The server waits for the standby with this slot.
    Standby(String),
    NoStream,
}

#[derive(Default)]
struct History {
    report: Report,
    /// The oldest end of the log that the source has not reached.
    goal: Option<Goal>,
    /// The goal is older than the last probe.
    is_late: bool,
    /// For how many probes the source has missed a goal, has not moved, and the server has not answered.
    behind: u32,
    idle: u32,
    failures: u32,
}

struct Warning {
    reason: &'static str,
    message: String,
}

/// Runs `work` until it ends, or until the source must [`Reconnect`], which `probe` can also decide.
pub(crate) async fn guard<T, P: Future<Output = Result<Observation>>>(
    context: &Context,
    source: &Cdc,
    work: impl Future<Output = Result<T, Failure>>,
    probe: impl Fn() -> P,
) -> Result<T, Failure> {
    let limit = Duration::from_secs(source.connect_timeout_secs).max(INTERVAL);
    let watch = async {
        let (mut history, mut due) = (History::default(), Instant::now() + INTERVAL);
        loop {
            sleep_until(due).await;
            due = Instant::now() + INTERVAL;
            let found = timeout(limit, probe()).await.context("timed out").flatten();
            let warning = history.judge(found, context.status.report(), source.target.ordering)?;
            warn(context, warning.as_ref());
        }
    };
    let result = tokio::select! {
        result = work => result,
        error = Box::pin(watch) => error,
    };
    warn(context, None);
    result
}

fn warn(context: &Context, warning: Option<&Warning>) {
    for reason in [UNREACHABLE, STANDBY, STALLED, ORDERING] {
        let message = warning
            .filter(|it| it.reason == reason)
            .map(|it| it.message.as_str());
        context.status.set_warning(reason, message);
    }
}

impl History {
    fn judge(
        &mut self,
        found: Result<Observation>,
        report: Report,
        ordering: Order,
    ) -> Result<Option<Warning>, Reconnect> {
        let before = std::mem::replace(&mut self.report, report);
        let report = &self.report;
        let records = report.events_processed - before.events_processed;
        let has_moved = records > 0 || report.log_position != before.log_position;
        self.idle = if has_moved { 0 } else { self.idle + 1 };
        let (end, obstacle) = match found {
            Ok(Observation::SameServer { end, obstacle }) => (end, obstacle),
            Ok(Observation::OtherServer) => return Err(Reconnect::Replaced),
            // The stream may still work, as when the server has no free connection, so it is kept.
            Err(_) => {
                self.failures += 1;
                return Ok((self.failures >= PATIENCE).then(unreachable));
            }
        };
        self.failures = 0;
        let is_reached = |goal: &Goal| report.log_position.as_deref().is_some_and(goal);
        self.goal.take_if(|goal| is_reached(goal));
        // A source with a lasting backlog reaches each goal late, which does not end the count.
        let was_late = std::mem::replace(&mut self.is_late, self.goal.is_some());
        let is_at_end = is_reached(&end);
        self.behind = if self.is_late {
            self.behind + 1
        } else if was_late && !is_at_end {
            self.behind
        } else {
            0
        };
        self.goal.get_or_insert(end);
        // In any other state, an error says what is wrong.
        if self.behind < PATIENCE || report.status != State::Running {
            return Ok(None);
        }
        if self.idle >= PATIENCE {
            return stalled(obstacle).map(Some);
        }
        let is_slow = ordering == Order::Partition
            && records >= BUSY_RECORDS
            && report.copy.is_none()
            && before.copy.is_none();
        Ok(is_slow.then(slow_ordering))
    }
}

fn stalled(obstacle: Option<Obstacle>) -> Result<Warning, Reconnect> {
    Ok(match obstacle {
        Some(Obstacle::NoStream) => return Err(Reconnect::Dropped),
        Some(Obstacle::Standby(slot)) => Warning {
            reason: STANDBY,
            message: format!(
            "PostgreSQL holds back changes until the standby with the slot {slot} has them: repair that standby, or remove its slot from synchronized_standby_slots"
        ),
        },
        None => Warning {
            reason: STALLED,
            message: "the database's log has grown, but the source does not advance: check for a very large transaction, a locked table, and a connection that hangs".to_owned(),
        },
    })
}

fn unreachable() -> Warning {
    let message = "new connections to the database fail, so the source cannot tell whether it gets all changes: check the server, its address, its limit of connections and the password";
    Warning {
        reason: UNREACHABLE,
        message: message.to_owned(),
    }
}

fn slow_ordering() -> Warning {
    let message = "the source falls behind with `ordering: partition`; `pack_changes: true` is many times faster in the same order, if every consumer can unpack; `ordering: row` is faster too, and is safe unless a consumer needs the changes of different rows in their order";
    Warning {
        reason: ORDERING,
        message: message.to_owned(),
    }
}
