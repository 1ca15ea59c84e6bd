//! Continues after a failed request, without hiding a loss and without reordering a row.
//!
//! The broker finishes a request even if its connection is gone, and nothing can cancel it. An old
//! change could then arrive after a newer one. So a CDC source waits until the partition stops growing.
//!
//! A partition has stopped growing after 250 ms without a record, and the wait lasts at most 5 seconds. The
//! source then resends the failed records, followed by the newer ones.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rivven_broker_client::Refused;

use super::pool::Flow;
use super::pool::Pool;
use crate::broker::{Partition, is_closed, pause_after};
use crate::context::Context;
use crate::source::last_records::{self, Check, LastRecords};

/// A partition has stopped growing if it gets no record for this long, which is about a hundred times what
/// the broker needs to store one.
const QUIET: Duration = Duration::from_millis(250);
/// Limits the wait, because other producers can keep a partition growing.
const MAX_POLLS: u32 = 20;
/// After this time, no request of an earlier run is expected to be running in the broker.
const EARLIER_RUN_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Recovery {
    context: Context,
    /// The number of failures since the last success.
    failures: u32,
    /// The partitions of failed requests.
    failed_partitions: HashSet<Partition>,
    /// The polls left for waiting on an earlier run. All topics share them, because its requests all end at
    /// about the same time.
    polls_at_start: u32,
    started: Instant,
}

impl Recovery {
    pub(super) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            failures: 0,
            failed_partitions: HashSet::new(),
            polls_at_start: MAX_POLLS,
            started: Instant::now(),
        }
    }

    /// Waits for requests that a failed or killed run of the source may have left in the broker.
    pub(super) async fn wait_for_earlier_run(
        &mut self,
        pool: &Pool,
        last_records: &LastRecords,
        partitions: &[Partition],
    ) {
        if self.started.elapsed() > EARLIER_RUN_LIMIT {
            return;
        }
        let partitions: HashSet<_> = partitions.iter().cloned().collect();
        let expected = partitions.iter().map(|it| last_records.end(it)).collect();
        // Ignore an error here, because the first batch gets the same error and is retried.
        let _ = wait_until_quiet(pool, &partitions, expected, &mut self.polls_at_start).await;
    }

    /// Call this when a recovering pool has no request in flight. It lets the pool send the failed batches
    /// again, or continue if the broker has them.
    pub(super) async fn step(
        &mut self,
        pool: &Pool,
        mut last_records: Option<&mut LastRecords>,
    ) -> Result<()> {
        let mut error = {
            let mut state = pool.lock();
            let failed = state.failed.iter().map(|batch| batch.partition.clone());
            self.failed_partitions.extend(failed);
            if state.error.is_some() {
                state.close_idle();
            }
            state.error.take()
        };
        loop {
            if let Some(error) = error {
                self.back_off(error).await?;
            }
            // Also check after a retry, because a stalled broker may start both requests only then.
            match self.check_broker(pool, last_records.as_deref_mut()).await {
                Ok(None) => break,
                Ok(Some(partition)) => bail!(last_records::lost(&partition)),
                Err(next) => error = Some(next),
            }
        }
        let mut state = pool.lock();
        state.retries = std::mem::take(&mut state.failed);
        if state.retries.is_empty() {
            state.flow = if state.queue.waiting > 0 {
                Flow::Sending
            } else {
                Flow::Lingering
            };
            self.failures = 0;
            self.failed_partitions.clear();
        }
        Ok(())
    }

    /// Retries while the broker is unavailable, so that its restart does not restart a copy.
    async fn back_off(&mut self, error: anyhow::Error) -> Result<()> {
        let retry = &self.context.config.settings.retry;
        let failures = self.failures;
        self.failures += 1;
        // The broker closes idle connections, so the first such failure is no error.
        if failures == 0 && is_closed(&error) {
            return Ok(());
        }
        let limit = if error.is::<Refused>() {
            retry.max_retries.min(1)
        } else {
            retry.max_retries
        };
        if failures < limit {
            self.context.status.error(&error);
            if pause_after(&error, &self.context, retry.backoff(failures)).await {
                return Ok(());
            }
        }
        self.failures = 0;
        Err(error)
    }

    /// Fails while the broker is unavailable. Returns a partition that has lost records, if there is one.
    async fn check_broker(
        &self,
        pool: &Pool,
        last_records: Option<&mut LastRecords>,
    ) -> Result<Option<Partition>> {
        let mut broker = pool.broker.lock().await;
        let Some(last_records) = last_records else {
            if let Some(partition) = self.failed_partitions.iter().next() {
                broker.partitions(&partition.topic).await?;
            }
            return Ok(None);
        };
        let lost = last_records.find_loss(&mut broker, Check::Full).await?;
        drop(broker);
        if lost.is_none() {
            let mut polls = MAX_POLLS;
            wait_until_quiet(pool, &self.failed_partitions, Vec::new(), &mut polls).await?;
        }
        Ok(lost)
    }
}

/// Waits until the partitions end at `expected`, or stop growing.
async fn wait_until_quiet(
    pool: &Pool,
    partitions: &HashSet<Partition>,
    mut expected: Vec<u64>,
    polls: &mut u32,
) -> Result<()> {
    while *polls > 0 {
        let mut ends = Vec::new();
        for partition in partitions {
            ends.push(pool.broker.lock().await.bounds(partition).await?.end);
        }
        if ends == expected {
            break;
        }
        expected = ends;
        *polls -= 1;
        tokio::time::sleep(QUIET).await;
    }
    Ok(())
}
