//! Publishes the records of concurrent requests together, and reports the result to each request.

use std::time::Duration;

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use rivven_protocol::BatchRecord;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::broker::RECONNECT_INTERVAL;
use crate::context::Context;
use crate::source::publisher::{Order, Publisher, Route, Target};
use crate::status::State;

const BATCH_RECORDS: usize = 256;

struct Entry {
    record: BatchRecord,
    /// Signalled when the broker has the record, and dropped otherwise.
    confirm: oneshot::Sender<()>,
    /// This permit limits the queue's length, so the record keeps it even if the request times out.
    _memory: OwnedSemaphorePermit,
}

pub(super) struct Queue {
    /// Closed while nothing can be published, so that requests do not wait then.
    sender: Mutex<mpsc::UnboundedSender<Entry>>,
    limit: Duration,
}

impl Queue {
    pub(super) fn new(limit: Duration) -> Self {
        // Without a receiver, the queue is closed until the source has connected.
        let (sender, _) = mpsc::unbounded_channel();
        Self {
            sender: Mutex::new(sender),
            limit,
        }
    }

    /// Returns true if the broker has the record. Otherwise it may or may not have it.
    pub(super) async fn publish(&self, record: BatchRecord, memory: OwnedSemaphorePermit) -> bool {
        let (confirm, confirmed) = oneshot::channel();
        let entry = Entry {
            record,
            confirm,
            _memory: memory,
        };
        let is_queued = self.sender.lock().send(entry).is_ok();
        is_queued && timeout(self.limit, confirmed).await == Ok(Ok(()))
    }

    /// Runs until the worker stops. It handles errors itself, because the port must stay open.
    pub(super) async fn run(&self, context: &Context, target: &Target) {
        let mut failures = 0;
        while let Err(error) = self.connect(context, target, &mut failures).await {
            context.status.error(&error);
            context.status.set(State::Unhealthy);
            let backoff = context.config.settings.retry.backoff(failures);
            // Every pause is short, because senders get 503 meanwhile.
            if !context.pause(backoff.min(RECONNECT_INTERVAL)).await {
                return;
            }
            failures = failures.saturating_add(1);
        }
    }

    /// Connects to the broker, and publishes until the worker stops or the broker fails.
    async fn connect(&self, context: &Context, target: &Target, failures: &mut u32) -> Result<()> {
        // A cancelled context turns off the broker client's retries. The HTTP sender retries instead.
        let without_retries = Context {
            stop: CancellationToken::new(),
            ..context.clone()
        };
        without_retries.stop.cancel();
        let open = self.in_time(Box::pin(Publisher::open(&without_retries, target)));
        let Some(publisher) = context.stop.run_until_cancelled(open).await else {
            return Ok(());
        };
        let mut publisher = publisher?;
        // Concurrent requests have no order.
        publisher.set_order(Order::Any);
        let (sender, mut receiver) = mpsc::unbounded_channel();
        *self.sender.lock() = sender;
        context.status.set(State::Running);

        let mut batch = Vec::new();
        let mut turn = 0;
        loop {
            tokio::select! {
                biased;
                () = context.stop.cancelled(), if !receiver.is_closed() => {
                    receiver.close();
                    tracing::info!("source {} accepts no more requests", context.status.name);
                }
                count = receiver.recv_many(&mut batch, BATCH_RECORDS) => if count == 0 {
                    return Ok(());
                },
            }
            // Drop the records of abandoned requests: their senders got no confirmation and will retry.
            batch.retain(|entry| !entry.confirm.is_closed());
            let publish = async {
                for Entry { record, .. } in &batch {
                    turn += 1;
                    let key = record.key.as_deref();
                    let route = Route::Hash(key.map_or(turn, |key| crc32fast::hash(key).into()));
                    publisher.push(&target.topic, route, record.clone()).await?;
                }
                publisher.flush().await
            };
            self.in_time(publish).await?;
            *failures = 0;
            for entry in batch.drain(..) {
                let _ = entry.confirm.send(());
            }
        }
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        timeout(self.limit, work).await.ok().context(
            "the broker did not answer within publish_timeout_ms: check the broker, or raise that setting",
        )?
    }
}
