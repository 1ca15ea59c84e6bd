//! Measures the progress of a CDC source against the server that its address leads to now.
//!
//! The source's own connections cannot tell: an old primary keeps answering them, or keeps them open
//! without an answer. So each probe opens a new one.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::{Instant, sleep_until, timeout};

use super::cdc::Cdc;
use super::publisher::Order;
use crate::backlog::{Backlog, Bottleneck, INTERVAL, LogOffset, Sample};
use crate::context::Context;
use crate::database::ReachedTest;
use crate::error::Failure;
use crate::status::{Report, State};

/// How many probes in a row must agree. PostgreSQL can take 15 seconds to flush the rest of a record.
const PROBES_IN_A_ROW: u32 = 2;

const UNREACHABLE: &str = "DatabaseUnreachable";
const STANDBY: &str = "WaitsForStandby";
const STALLED: &str = "StreamStalled";
const ORDERING: &str = "SlowOrdering";

/// Why a source must close its connections and start again.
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
        end: ReachedTest,
        end_offset: LogOffset,
        stall_cause: Option<StallCause>,
    },
    /// Another server has answered, as after a failover.
    OtherServer,
}

/// The explanation of a stall, should there be one.
pub(crate) enum StallCause {
    /// The server waits for the standby with this slot.
    Standby(String),
    NoStream,
}

#[derive(Default)]
struct ProbeHistory {
    /// The source's status at the last probe.
    report: Report,
    /// The oldest end of the log that the source has not reached.
    target: Option<ReachedTest>,
    /// The target was set before the last probe, and is still not reached.
    is_late: bool,
    /// At how many probes the source was late since it last kept up.
    probes_behind: u32,
    /// At how many probes in a row the source had not advanced.
    probes_idle: u32,
    /// How many probes in a row got no answer.
    probes_failed: u32,
    backlog: Backlog,
}

struct Warning {
    reason: &'static str,
    message: String,
}

/// Runs `work` until it ends, or until the source must [`Reconnect`], which `probe` can also decide.
pub(crate) async fn run_watched<T, P: Future<Output = Result<Observation>>>(
    context: &Context,
    source: &Cdc,
    work: impl Future<Output = Result<T, Failure>>,
    probe: impl Fn() -> P,
) -> Result<T, Failure> {
    let limit = Duration::from_secs(source.connect_timeout_secs).max(INTERVAL);
    let watch = async {
        let mut history = ProbeHistory::default();
        let mut due = Instant::now() + INTERVAL;
        loop {
            sleep_until(due).await;
            due = Instant::now() + INTERVAL;
            let found = timeout(limit, probe()).await.context("timed out").flatten();
            let warning =
                history.evaluate(found, context.status.report(), source.target.ordering)?;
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

impl ProbeHistory {
    /// Adds the result of a probe, and returns the warning that the status should have now.
    fn evaluate(
        &mut self,
        found: Result<Observation>,
        report: Report,
        ordering: Order,
    ) -> Result<Option<Warning>, Reconnect> {
        let before = std::mem::replace(&mut self.report, report);
        let report = &self.report;
        let records = report.records() - before.records();
        // After a start, a source has no position until it has caught up, and only its offset moves.
        let has_advanced = records > 0
            || report.health.log_position != before.health.log_position
            || report.log_offset != before.log_offset;
        self.probes_idle = if has_advanced {
            0
        } else {
            self.probes_idle + 1
        };
        let (end, end_offset, stall_cause) = match found {
            Ok(Observation::SameServer {
                end,
                end_offset,
                stall_cause,
            }) => (end, end_offset, stall_cause),
            Ok(Observation::OtherServer) => return Err(Reconnect::Replaced),
            // The stream may still work, as when the server has no free connection, so it is kept.
            Err(_) => {
                self.probes_failed += 1;
                return Ok((self.probes_failed >= PROBES_IN_A_ROW).then(unreachable));
            }
        };
        self.probes_failed = 0;
        let is_reached =
            |target: &ReachedTest| report.health.log_position.as_deref().is_some_and(target);
        self.target.take_if(|target| is_reached(target));
        // A source with a lasting backlog reaches each target late, which does not end the count.
        let was_late = std::mem::replace(&mut self.is_late, self.target.is_some());
        let is_at_end = is_reached(&end);
        self.probes_behind = if self.is_late {
            self.probes_behind + 1
        } else if was_late && !is_at_end {
            self.probes_behind
        } else {
            0
        };
        self.target.get_or_insert(end);
        if self.probes_behind == 0 {
            self.backlog = Backlog::default();
        } else {
            self.backlog.add(Sample {
                records: report.records(),
                delay_seconds: report.health.lag_seconds,
                position: report.log_offset.clone(),
                end: end_offset,
                is_copying: report.health.copy.is_some(),
                broker_wait: report.broker_wait,
            });
        }
        // In any other state, an error says what is wrong.
        if self.probes_behind < PROBES_IN_A_ROW || report.health.status != State::Running {
            return Ok(None);
        }
        if self.probes_idle >= PROBES_IN_A_ROW {
            return stalled(stall_cause).map(Some);
        }
        let Some(bottleneck) = self.backlog.bottleneck() else {
            return Ok(None);
        };
        match stall_cause {
            // No setting of the source helps against a slow standby.
            Some(StallCause::Standby(_)) => stalled(stall_cause).map(Some),
            _ => Ok(Some(falls_behind(
                bottleneck,
                ordering,
                report.health.copy.is_some(),
            ))),
        }
    }
}

fn stalled(stall_cause: Option<StallCause>) -> Result<Warning, Reconnect> {
    Ok(match stall_cause {
        Some(StallCause::NoStream) => return Err(Reconnect::Dropped),
        Some(StallCause::Standby(slot)) => Warning {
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

fn falls_behind(bottleneck: Bottleneck, ordering: Order, is_copying: bool) -> Warning {
    let advice = match ordering {
        _ if bottleneck == Bottleneck::Reading => {
            "because it reads the database's log more slowly than that grows, and the log has the changes of all other tables too; check the network to the database and the CPU of both sides, or reduce what the server logs, for example by moving busy tables to another server"
        }
        Order::Partition => {
            "with `ordering: partition`; `pack_changes: true` is many times faster in the same order, if every consumer can unpack; `ordering: row` is faster too, and is safe unless a consumer needs the changes of different rows in their order"
        }
        Order::Row | Order::Any => {
            "with `ordering: row`; `pack_changes: true` is several times faster, if every consumer can unpack"
        }
        Order::Packed => {
            "although it packs its changes; give the worker and the broker more CPU, give the topic more partitions and restart the worker, or divide the tables among several sources"
        }
    };
    let copy = if is_copying {
        ". The copy of a table with a key waits for the stream, and that of a table without a key pauses the stream until it ends"
    } else {
        ""
    };
    Warning {
        reason: ORDERING,
        message: format!("the source falls behind {advice}{copy}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_has_no_position_yet_stalls_only_if_its_offset_stands_still() {
        for (step, is_stalled) in [(0, true), (1000, false)] {
            let (mut history, mut warning) = (ProbeHistory::default(), None);
            for probe in 0..10 {
                let found = Observation::SameServer {
                    end: Box::new(|_| false),
                    end_offset: LogOffset::new("", 1 << 20),
                    stall_cause: None,
                };
                let mut report = Report::default();
                report.health.status = State::Running;
                report.log_offset = Some(LogOffset::new("", probe * step));
                warning = history
                    .evaluate(Ok(found), report, Order::Partition)
                    .unwrap();
            }
            assert_eq!(warning.is_some_and(|it| it.reason == STALLED), is_stalled);
        }
    }
}
