//! What sources and sinks have in common, and the loop that restarts them.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use futures::FutureExt;

use crate::context::Context;
use crate::database::Database;
use crate::error::Failure;
use crate::retry::Backoff;
use crate::status::CopyProgress;
use crate::status::{State, Status};

/// After running this long, even an idle connector starts again with the shortest backoff.
const STABLE_AFTER: Duration = Duration::from_mins(1);
pub(crate) const MONITOR_INTERVAL: Duration = Duration::from_secs(2);

/// A source or a sink. It is created once, and [`supervise`] runs it again after each retriable failure.
#[async_trait]
pub(crate) trait Connector: Send + Sync {
    /// Resumes at the last durable position, and runs until the input ends or the worker stops.
    async fn run(&self, context: &Context) -> Result<(), Failure>;

    /// Keeps the backlog in the status up to date. It is separate from `run`, because the backlog
    /// matters most while `run` is failing.
    async fn monitor(&self, _context: &Context) -> Result<()> {
        std::future::pending().await
    }

    /// The database whose tables the connector captures.
    fn database(&self) -> Option<&dyn Database> {
        None
    }

    /// The database, if `verify` can compare its tables.
    fn verifiable_database(&self) -> Result<&dyn Database> {
        let database = self
            .database()
            .context("only postgres-cdc and mysql-cdc have tables: verify such a source")?;
        ensure!(
            !self.is_finite(),
            "a source with the snapshot mode initial_only does not follow its tables: verify another source"
        );
        Ok(database)
    }

    /// Warnings about settings that are valid but probably do not do what the user expects.
    fn warnings(&self, _context: &Context) -> Vec<String> {
        Vec::new()
    }

    /// Whether the connector ends by itself. The worker exits when all such connectors have ended.
    fn is_finite(&self) -> bool {
        false
    }
}

/// Runs a connector and its monitor, until the connector ends or the worker stops.
pub(crate) async fn supervise(connector: Arc<dyn Connector>, context: Context) {
    let monitor = async {
        loop {
            // `run` talks to the same server and reports why it is unavailable.
            let _ = connector.monitor(&context).await;
            context.status.lock().health.lag = None;
            context.status.lock().health.retained_wal_bytes = None;
            context.status.lock().health.replay_wal_bytes = None;
            tokio::time::sleep(MONITOR_INTERVAL).await;
        }
    };
    tokio::select! {
        () = run_with_retries(&*connector, &context) => context.status.set(State::Stopped),
        () = monitor => {}
    }
}

async fn run_with_retries(connector: &dyn Connector, context: &Context) {
    let mut backoff = Backoff::default();
    let mut failed_copy = None;
    loop {
        let started = Instant::now();
        let result = AssertUnwindSafe(connector.run(context))
            .catch_unwind()
            .await;
        let result = result.unwrap_or_else(|_| {
            Err(Failure::Permanent(
                "the connector panicked: report this bug with the log".to_owned(),
            ))
        });
        let error = match result {
            Ok(()) | Err(Failure::Shutdown) => return,
            Err(Failure::Retriable(error)) => error,
            Err(Failure::Permanent(cause)) => {
                context.status.fail(&anyhow!(cause));
                return context.stop.cancelled().await;
            }
        };
        context.status.error(&error);
        context.status.set(State::Unhealthy);
        if has_progressed(&context.status, &mut failed_copy) || started.elapsed() > STABLE_AFTER {
            backoff.reset();
        }
        if !backoff.pause(&error, context).await {
            return;
        }
    }
}

/// Whether a failed run got further than earlier runs. `events_processed` cannot show that, because it
/// also grows while a source repeats records. `failed_copy` holds the table and the highest row count at
/// which a copy has failed: on a busy database, checkpoints advance even while a copy is stuck.
fn has_progressed(status: &Status, failed_copy: &mut Option<CopyProgress>) -> bool {
    let copy = status.report().health.copy;
    let is_stuck = match (&copy, &*failed_copy) {
        (Some(now), Some(before)) => now.table == before.table && now.rows <= before.rows,
        _ => false,
    };
    if !is_stuck {
        *failed_copy = copy;
    }
    status.take_progress() && !is_stuck
}
