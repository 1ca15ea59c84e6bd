//! Keeps a long query from holding up the application.

use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::config::Config;
use super::connection::{Connection, Purpose};

const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Ends a session as soon as DDL waits for it, also while the source waits for the broker.
pub(crate) struct DdlGuard {
    has_terminated_reader: CancellationToken,
    _task: JoinSet<()>,
}

impl DdlGuard {
    pub(crate) async fn start(reader: &mut Connection, config: &Config) -> Result<Self> {
        let process = reader.execute("SELECT pg_backend_pid()").await?;
        let process: u32 = process.concat().parse()?;
        let mut watcher = Connection::open(config, Purpose::Queries).await?;
        let has_terminated_reader = CancellationToken::new();
        let mut task = JoinSet::new();
        let token = has_terminated_reader.clone();
        task.spawn(async move {
            let watch = async {
                wait_for_ddl(&mut watcher, process).await?;
                token.cancel();
                // A query that waits for its client cannot be cancelled.
                let sql = format!("SELECT pg_terminate_backend({process})");
                watcher.execute(&sql).await
            };
            if let Err(error) = watch.await {
                tracing::warn!("a copy cannot give way to DDL that waits for it: {error:#}");
            }
        });
        Ok(Self {
            has_terminated_reader,
            _task: task,
        })
    }

    pub(crate) fn has_terminated_reader(&self) -> bool {
        self.has_terminated_reader.is_cancelled()
    }
}

/// Returns when DDL waits for the reader. All other statements on the table wait behind that.
pub(crate) async fn wait_for_ddl(watcher: &mut Connection, reader: u32) -> Result<()> {
    let sql = format!(
        "SELECT 1 FROM pg_locks WHERE CASE WHEN NOT granted AND locktype = 'relation'
            THEN {reader} = ANY(pg_blocking_pids(pid)) END"
    );
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        if !watcher.execute(&sql).await?.is_empty() {
            return Ok(());
        }
    }
}
