//! Moves batches to a destination, and commits each when the destination has it.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::RemoteHandle;
use rivven_broker_client::pack::Id;
use rivven_protocol::Request;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit, mpsc};

use super::dead_letters::{self, RejectionStreak};
use super::destination::{Batch, Destination};
use super::entry::Entry;
use super::missing_rows::MissingRows;
use super::poison_record::PoisonDetector;
use super::reader::{Progress, Reader};
use super::subscription;
use crate::broker::Broker;
use crate::connector::{Connector, MONITOR_INTERVAL};
use crate::context::Context;
use crate::error::Failure;
use crate::retry::Backoff;
use crate::status::State;

/// The broker closes a connection that is idle for two minutes, as during a slow write.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// A connection that breaks after this time is replaced at once, without a backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// A batch on its way to the destination. Its permits limit the concurrent batches, until it is committed.
struct Write<'a> {
    batch: Arc<Batch>,
    /// Dropping it cancels the write, so that the write cannot overtake its own retry.
    result: RemoteHandle<Result<()>>,
    _slots: SemaphorePermit<'a>,
}

pub(crate) struct Sink {
    entry: Entry,
    pub(super) destination: Arc<dyn Destination>,
    progress: Progress,
    streak: RejectionStreak,
    missing_rows: Mutex<MissingRows>,
}

#[async_trait]
impl Connector for Sink {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        // This gets the sink's context and not the reader's, which is cancelled when a commit fails.
        if let Some(committer) = self.destination.committer() {
            committer.start(context);
        }
        loop {
            // Reads and commits share one connection. On a new one the broker may have other records
            // at the same offsets, and a position or a late commit from before would skip them.
            let broker = Mutex::new(Broker::pinned(context));
            let started = Instant::now();
            let result = tokio::select! {
                result = self.deliver(context, &broker) => result,
                never = keep_alive(&broker) => match never {},
            };
            match result {
                Err(Failure::Retriable(error))
                    if broker.into_inner().is_broken() && started.elapsed() > STABLE_AFTER =>
                {
                    context.status.error(&error);
                }
                result => return result,
            }
        }
    }

    async fn monitor(&self, context: &Context) -> Result<()> {
        let Some(row_lookup) = self.destination.row_lookup() else {
            return self.measure_lag(context).await;
        };
        let mut missing_rows = self.missing_rows.lock().await;
        tokio::select! {
            result = self.measure_lag(context) => result,
            () = missing_rows.run(context, &self.entry, row_lookup) => Ok(()),
        }
    }

    fn warnings(&self, context: &Context) -> Vec<String> {
        let mut warnings = self.destination.warnings();
        warnings.extend(self.entry.warnings(&context.status.name, &context.config));
        warnings
    }
}

async fn keep_alive(broker: &Mutex<Broker>) -> Infallible {
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        // The next read or commit notices a broken connection.
        let _ = broker.lock().await.request(None, Request::Ping).await;
    }
}

impl Sink {
    pub(crate) fn new(entry: Entry, destination: Arc<dyn Destination>) -> Self {
        Self {
            entry,
            destination,
            progress: Progress::default(),
            streak: RejectionStreak::default(),
            missing_rows: Mutex::default(),
        }
    }

    async fn measure_lag(&self, context: &Context) -> Result<()> {
        let mut broker = Broker::without_retries(context);
        loop {
            if let Some(topic) = &self.entry.dead_letter_topic {
                dead_letters::warn_of_recent(&context.status, topic);
            }
            let lag = subscription::lag(&mut broker, &self.entry).await?;
            context.status.lock().health.lag = Some(lag);
            tokio::time::sleep(MONITOR_INTERVAL).await;
        }
    }

    /// Runs until the worker stops or something fails. If the broker fails, the writes in flight
    /// still finish, so that they are not repeated.
    async fn deliver(&self, context: &Context, broker: &Mutex<Broker>) -> Result<(), Failure> {
        let batching = self.destination.batching();
        let slots = &Semaphore::new(batching.concurrency);
        let reading = &Context {
            stop: context.stop.child_token(),
            ..context.clone()
        };
        let (sender, mut writes) = mpsc::unbounded_channel();
        let mut reader = Reader::new(
            reading,
            &self.entry,
            &*self.destination,
            broker,
            &self.progress,
        );
        let read = async move {
            loop {
                // Reads nothing while no batch could be written.
                drop(slots.acquire().await?);
                let Some(batch) = reader.next().await? else {
                    return anyhow::Ok(());
                };
                // Large records overfill a batch. It then counts as several, which bounds memory.
                let weight = (batch.bytes / batching.bytes).clamp(1, batching.concurrency as u64);
                let permit = slots.acquire_many(weight.try_into()?).await?;
                // The rest of a pack must not overtake a batch that the stopping sink has given up.
                if sender.is_closed() {
                    return Ok(());
                }
                let _ = sender.send(self.write(Arc::new(batch), permit));
            }
        };
        let commit = async {
            let mut result = Ok(());
            // Writes come in the order of reading, so no commit passes a batch in flight.
            while let Some(mut write) = writes.recv().await {
                if self
                    .retry_until_written(context, broker, &mut write)
                    .await
                    .is_break()
                {
                    // Frees the slots for which the reader may wait.
                    drop(writes);
                    break;
                }
                let batch = &write.batch;
                let rejections = batch.rejections();
                let delivered = batch.records.len() - rejections.len();
                let alarm = self.streak.add(delivered, &rejections);
                let broker = &mut *broker.lock().await;
                dead_letters::publish(context, &self.entry, broker, batch, rejections).await?;
                let committed = self.commit(context, broker, batch, delivered, alarm).await;
                if committed.is_err() {
                    reading.stop.cancel();
                }
                result = result.and(committed);
            }
            Ok::<_, Failure>(result)
        };
        let (read, committed) = tokio::try_join!(read.map(Ok), commit)?;
        // A read that was waiting for the broker fails when the worker stops.
        if !context.stop.is_cancelled() {
            read?;
        }
        Ok(committed?)
    }

    /// Writes in a task of its own, so that reading goes on meanwhile.
    fn write<'a>(&self, batch: Arc<Batch>, slots: SemaphorePermit<'a>) -> Write<'a> {
        let destination = self.destination.clone();
        let records = batch.clone();
        let write = async move {
            if records.records.is_empty() {
                return Ok(());
            }
            destination.write(records).await
        };
        let (task, result) = write.remote_handle();
        tokio::spawn(task);
        Write {
            batch,
            result,
            _slots: slots,
        }
    }

    /// Retries a write until it succeeds, or returns `Break` when the worker stops. A new start of the
    /// sink would repeat the delivered part of the batch, and the writes after it.
    async fn retry_until_written(
        &self,
        context: &Context,
        broker: &Mutex<Broker>,
        write: &mut Write<'_>,
    ) -> ControlFlow<()> {
        let mut backoff = Backoff::default();
        let mut settled = 0;
        let batch = &write.batch;
        let mut detector = PoisonDetector::default();
        let mut result = (&mut write.result).await;
        loop {
            if let (Ok(()), Some(committer)) = (&result, self.destination.committer()) {
                result = committer.commit(context, batch).await;
            }
            let Err(mut error) = result else {
                return ControlFlow::Continue(());
            };
            if let Some(record) = batch.delivery.take_suspect() {
                let mut problem = format!(
                    "{} of {} is not delivered",
                    Id::of(&record),
                    batch.partition
                );
                // Without dead letters, a rejection would only stop the retries.
                if self.entry.dead_letter_topic.is_none() {
                    problem += " (if only this record fails, set a dead-letter topic)";
                } else if detector
                    .is_poison(
                        &*self.destination,
                        broker,
                        self.entry.start_offset,
                        batch,
                        &record,
                    )
                    .await
                {
                    batch
                        .delivery
                        .reject(&record, &"it got status 500 while other requests succeeded");
                }
                error = error.context(problem);
            }
            context.status.error(&error);
            context.status.set(State::Unhealthy);
            if batch.delivery.settled() > settled {
                settled = batch.delivery.settled();
                backoff.reset();
            }
            if !backoff.pause(&error, context).await {
                return ControlFlow::Break(());
            }
            result = self.destination.write(batch.clone()).await;
        }
    }

    /// Commits the offset after a written batch, and updates the status. `delivered` counts the records that
    /// were not rejected, and `alarm` reports a long run of rejections.
    async fn commit(
        &self,
        context: &Context,
        broker: &mut Broker,
        batch: &Batch,
        delivered: usize,
        alarm: Option<anyhow::Error>,
    ) -> Result<()> {
        let Batch {
            partition, next, ..
        } = batch;
        self.progress.delivered.add(batch).await;
        let committed = broker
            .commit(&self.entry.consumer_group, partition, *next)
            .await;
        context.status.add_records(delivered);
        committed?;
        context.status.add_progress();
        if let Some(alarm) = &alarm {
            context.status.error(alarm);
        }
        let state = if self.streak.is_long() {
            State::Unhealthy
        } else {
            State::Running
        };
        context.status.set(state);
        tracing::debug!(
            "sink {} committed offset {next} of {partition}",
            context.status.name
        );
        Ok(())
    }
}
