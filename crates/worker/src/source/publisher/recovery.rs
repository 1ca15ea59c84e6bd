//! Continues after a failed request, without hiding a loss and without reordering a row.
//!
//! The broker finishes a request even if its connection is gone, and nothing can cancel it. An old
//! change could then arrive after a newer one. So a CDC source waits until the partition stops growing.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rivven_broker_client::Refused;

use super::pool::Flow;
use super::pool::Pool;
use crate::broker::{Partition, is_closed};
use crate::connector::Context;
use crate::source::marks::{self, Check, Marks};

/// About a hundred times as long as the broker needs for a record.
const QUIET: Duration = Duration::from_millis(250);
/// Other producers can keep a partition growing.
const MAX_POLLS: u32 = 20;
const EARLIER_RUN_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Recovery {
    context: Context,
    /// The number of failures since the last success.
    failures: u32,
    /// The partitions of failed requests.
    doubtful: HashSet<Partition>,
    /// One poll count for all topics, because the requests of an earlier run all end at the same time.
    polls_at_start: u32,
    started: Instant,
}

impl Recovery {
    pub(super) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            failures: 0,
            doubtful: HashSet::new(),
            polls_at_start: MAX_POLLS,
            started: Instant::now(),
        }
    }

    /// Waits for requests that a failed or killed run of the source may have left in the broker.
    pub(super) async fn outwait_earlier_run(
        &mut self,
        pool: &Pool,
        marks: &Marks,
        partitions: &[Partition],
    ) {
        if self.started.elapsed() > EARLIER_RUN_LIMIT {
            return;
        }
        let partitions: HashSet<_> = partitions.iter().cloned().collect();
        let expected = partitions.iter().map(|it| marks.end(it)).collect();
        // Ignore an error here, because the first batch gets the same error and is retried.
        let _ = settle(pool, &partitions, expected, &mut self.polls_at_start).await;
    }

    /// Call this when a recovering pool has no request in flight. It lets the pool send the failed batches
    /// again, or continue if the broker has them.
    pub(super) async fn step(&mut self, pool: &Pool, mut marks: Option<&mut Marks>) -> Result<()> {
        let mut error = {
            let mut state = pool.lock();
            let failed = state.failed.iter().map(|batch| batch.partition.clone());
            self.doubtful.extend(failed);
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
            match self.examine(pool, marks.as_deref_mut()).await {
                Ok(None) => break,
                Ok(Some(partition)) => bail!(marks::lost(&partition)),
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
            self.doubtful.clear();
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
            if self.context.pause(retry.backoff(failures)).await {
                return Ok(());
            }
        }
        self.failures = 0;
        Err(error)
    }

    /// Fails while the broker is unavailable. Returns a partition that has lost records, if there is one.
    async fn examine(&self, pool: &Pool, marks: Option<&mut Marks>) -> Result<Option<Partition>> {
        let mut broker = pool.broker.lock().await;
        let Some(marks) = marks else {
            if let Some(partition) = self.doubtful.iter().next() {
                broker.partitions(&partition.topic).await?;
            }
            return Ok(None);
        };
        let lost = marks.find_loss(&mut broker, Check::Full).await?;
        drop(broker);
        if lost.is_none() {
            let mut polls = MAX_POLLS;
            settle(pool, &self.doubtful, Vec::new(), &mut polls).await?;
        }
        Ok(lost)
    }
}

/// Waits until the partitions end at `expected`, or stop growing.
async fn settle(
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
