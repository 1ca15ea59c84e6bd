//! Compares the tables of a source in the background, and tells the source what it finds.
//!
//! The first comparison follows each start of the worker. So restarts cannot postpone it, and no time
//! or verdict needs to be stored.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::FutureExt;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::pass::{Comparison, DEFAULT_MEMORY_KIB, MIN_MEMORY_KIB};
use super::running::RunningSource;
use super::tables;
use crate::config::parse;
use crate::connector::Connector;
use crate::context::Context;
use crate::redact::Redactor;
use crate::status::{Comparisons, Role, State, Status, Verdict, Verified};

/// The delay of the first comparison, so that a worker that keeps crashing does not also read all tables.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// The delay before unequal tables are compared again. It is twice the time that a source needs to begin a
/// copy.
const SECOND_TRY_DELAY: Duration = Duration::from_secs(10);
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const NAMED_TABLES: usize = 5;

/// The sources of a worker take turns, so that their memory does not add up.
static TURN: Mutex<()> = Mutex::const_new(());

/// The setting `verify` of a CDC source.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Schedule {
    interval_secs: NonZeroU32,
    memory_kib: Option<u32>,
}

#[derive(Default)]
struct Findings {
    /// The tables that were not found equal.
    tables: BTreeMap<String, Verdict>,
    has_failed: bool,
}

impl Schedule {
    pub(crate) fn new(settings: &Value, connector: &dyn Connector) -> Result<Self> {
        connector.verifiable_database()?;
        let schedule: Self = parse(settings).context("verify")?;
        ensure!(
            schedule.memory_kib.is_none_or(|kib| kib >= MIN_MEMORY_KIB),
            "verify.memory_kib is too small: set at least {MIN_MEMORY_KIB}"
        );
        Ok(schedule)
    }

    /// Runs on a thread of its own, so that hashing rows does not delay the connectors.
    pub(crate) fn start(self, connector: Arc<dyn Connector>, context: Context) {
        let runtime = tokio::runtime::Handle::current();
        std::thread::spawn(move || {
            let run = self.run(&*connector, &context);
            runtime.block_on(context.stop.run_until_cancelled(run))
        });
    }

    async fn run(&self, connector: &dyn Connector, context: &Context) -> Result<()> {
        let status = &*context.status;
        let database = connector.verifiable_database()?;
        let redactor = Redactor::new(&context.config.sources[&status.name]);
        let comparison = Comparison {
            // With the source's status, a failed read of a topic would make the source unhealthy.
            context: &Context {
                status: Arc::new(Status::new(Role::Source, &status.name, redactor)),
                ..context.clone()
            },
            database,
            source: RunningSource::new(status, database, CATCH_UP_TIMEOUT),
            memory_bytes: usize::try_from(self.memory_kib.unwrap_or(DEFAULT_MEMORY_KIB))? << 10,
            is_throttled: true,
        };
        let interval = Duration::from_secs(self.interval_secs.get().into());
        status.lock().comparisons = Some(Comparisons {
            interval,
            last_end: Instant::now(),
            differences: 0,
        });
        sleep(interval.min(FIRST_DELAY)).await;
        loop {
            let mut findings = Findings::default();
            findings.update(&comparison, status).await;
            if findings.verdict() == Verdict::Differs {
                findings.publish(status);
            }
            // Otherwise a repaired table or a short outage would be reported for a whole interval.
            if findings.verdict() != Verdict::Equal {
                sleep(SECOND_TRY_DELAY).await;
                findings.update(&comparison, status).await;
            }
            findings.publish(status);
            sleep(interval).await;
        }
    }
}

impl Findings {
    /// Compares the tables that are not known to be equal.
    async fn update(&mut self, comparison: &Comparison<'_>, status: &Status) {
        while !is_streaming(status) {
            sleep(POLL_INTERVAL).await;
        }
        let _turn = TURN.lock().await;
        let names = if self.has_failed {
            Vec::new()
        } else {
            self.tables.keys().cloned().collect()
        };
        let source = &status.name;
        let began = Instant::now();
        let note = |table: &str, verdict, text: &str| {
            // The other lines have values of rows, which do not belong in a log.
            let text = text.lines().next().unwrap_or_default();
            tracing::info!("source {source}: verify {table}: {text}");
            if verdict == Verdict::Unknown {
                self.tables.entry(table.to_owned()).or_insert(verdict);
                return;
            }
            let is_equal = verdict == Verdict::Equal;
            comparison
                .database
                .report_comparison(table, is_equal, began);
            if is_equal {
                self.tables.remove(table);
            } else if self.tables.insert(table.to_owned(), verdict) != Some(verdict)
                && let Some(comparisons) = &mut status.lock().comparisons
            {
                comparisons.differences += 1;
            }
        };
        let compare = AssertUnwindSafe(Box::pin(tables::compare(comparison, names, note)));
        let result = compare.catch_unwind().await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("it panicked: report this bug")));
        self.has_failed = result.is_err();
        if let Err(error) = result {
            let message = status.redactor.full_message(&error);
            tracing::warn!("source {source}: verify failed: {message}");
        }
    }

    fn verdict(&self) -> Verdict {
        let failure = self.has_failed.then_some(Verdict::Unknown);
        let worst = self.tables.values().copied().chain(failure).max();
        worst.unwrap_or(Verdict::Equal)
    }

    fn publish(&self, status: &Status) {
        let verdict = self.verdict();
        let tables = self.tables.iter().filter(|(_, it)| **it == verdict);
        let mut names: Vec<_> = tables.map(|(name, _)| name.as_str()).collect();
        if names.len() > NAMED_TABLES {
            names.truncate(NAMED_TABLES);
            names.push("and others");
        }
        let names = names.join(", ");
        let message = match verdict {
            Verdict::Equal => "all tables equal their topics".to_owned(),
            Verdict::Differs => format!(
                "the topic differs from {names}; a table is copied again or listed as stale"
            ),
            Verdict::Unknown if self.has_failed => {
                "the comparison failed; the worker's log says why".to_owned()
            }
            Verdict::Unknown => format!("could not compare {names}; the worker's log says why"),
        };
        let mut report = status.lock();
        report.health.verify = Some(Verified { verdict, message });
        if let Some(comparisons) = &mut report.comparisons {
            comparisons.last_end = Instant::now();
        }
    }
}

/// Whether a comparison can begin. It waits for the end of a copy or an outage, which can take hours and is
/// reported already.
fn is_streaming(status: &Status) -> bool {
    let report = status.report();
    report.health.status == State::Running
        && report.health.copy.is_none()
        && report.health.log_position.is_some()
}
