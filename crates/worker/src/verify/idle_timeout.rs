//! Gives up on a database that hangs with its connections open, which would end the schedule for ever.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, ensure};

const MINUTES: u64 = 10;

/// Waits for `query` as long as `progress` keeps changing.
pub(super) async fn with_idle_timeout<T>(
    query: impl Future<Output = Result<T>>,
    progress: impl Fn() -> u64,
) -> Result<T> {
    let mut query = pin!(query);
    loop {
        let before = progress();
        if let Ok(result) = tokio::time::timeout(Duration::from_mins(MINUTES), &mut query).await {
            return result;
        }
        ensure!(
            progress() != before,
            "the database has sent nothing for {MINUTES} minutes: check the server"
        );
    }
}
