//! Keeps the connections of a source busy, also while the source reads from its database.
//!
//! The broker syncs the records of a request one by one, but those of several requests together.
//! So the rate grows with the number of requests in flight.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rivven_broker_client::pack::pack;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::queue::{Batch, Queue};
use crate::broker::Published;
use crate::broker::{Broker, Share};
use crate::context::Context;
use crate::source::last_records::Receipt;

const MIN_BATCH: usize = 8;
const MAX_BATCH: usize = 64;
/// Opening more connections at once could exceed a low limit in the broker, or its proxy's handshake
/// limit.
const MAX_CONNECTING: usize = 8;
const IDLE_LIMIT: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(500);
/// An extra connection is closed after a larger request, because the broker keeps a buffer of that size for
/// as long as the connection is open.
const LARGE_REQUEST: usize = 512 << 10;

/// Whether queued records are sent.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Flow {
    /// Records wait for more, so that they share requests.
    #[default]
    Lingering,
    Sending,
    /// A request has failed, and only `retries` are sent. A failed batch blocks its chains, so nothing
    /// overtakes it.
    Recovering,
}

struct IdleConnection {
    broker: Box<Broker>,
    since: Instant,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) queue: Queue,
    pub(super) flow: Flow,
    /// The batches whose request has failed. Recovery moves them to `retries` when that is safe.
    pub(super) failed: Vec<Batch>,
    pub(super) retries: Vec<Batch>,
    /// The first error among `failed`.
    pub(super) error: Option<anyhow::Error>,
    pub(super) receipts: Vec<Receipt>,
    pub(super) in_flight: usize,
    /// Records wait, and no connection is free or may be opened. Another record changes nothing then: the
    /// next response, connection or tick dispatches it.
    pub(super) is_saturated: bool,
    /// [`Pool::broker`] has a batch in flight.
    is_own_busy: bool,
    /// Idle connections. The most recent is reused first, so that unneeded ones time out.
    idle: Vec<IdleConnection>,
    /// Connections besides the source's own: idle, in use or connecting.
    extra: usize,
    connecting: usize,
    /// No connection is opened until the next tick.
    has_failed_to_connect: bool,
}

impl State {
    pub(super) fn is_recovering(&self) -> bool {
        self.flow == Flow::Recovering
    }

    pub(super) fn stop_lingering(&mut self) {
        if self.flow == Flow::Lingering {
            self.flow = Flow::Sending;
        }
    }

    fn has_work(&self) -> bool {
        !self.retries.is_empty() || (self.flow == Flow::Sending && self.queue.has_ready())
    }

    /// Closes idle connections after a failure. They are probably broken too, and each would cost a
    /// retry.
    pub(super) fn close_idle(&mut self) {
        self.extra -= self.idle.len();
        self.idle.clear();
    }
}

pub(super) struct Pool {
    context: Context,
    /// The source's own connection, which exists regardless of the connection budget. It also carries
    /// the source's other requests.
    pub(super) broker: tokio::sync::Mutex<Broker>,
    /// Notified when a request ends.
    pub(super) changed: Notify,
    state: Mutex<State>,
    share: Share,
    closed: CancellationToken,
}

impl Pool {
    /// Works until `closed` is cancelled. No request begins afterwards, because it could arrive
    /// after the records of the restarted source.
    pub(super) fn start(context: &Context, broker: Broker, closed: CancellationToken) -> Arc<Self> {
        let pool = Arc::new(Self {
            context: context.clone(),
            broker: broker.into(),
            changed: Notify::new(),
            state: Mutex::default(),
            share: Share::new(context.config.broker.max_connections),
            closed,
        });
        pool.spawn(pool.clone().tick());
        pool
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let closed = self.closed.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = closed.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Closes idle connections, and uses the budget that other sources have freed.
    async fn tick(self: Arc<Self>) {
        loop {
            tokio::time::sleep(TICK).await;
            let mut state = self.lock();
            while let Some(IdleConnection { since, .. }) = state.idle.first()
                && (since.elapsed() > IDLE_LIMIT || self.share.must_shrink(state.extra))
            {
                state.idle.remove(0);
                state.extra -= 1;
            }
            state.has_failed_to_connect = false;
            self.dispatch(&mut state);
        }
    }

    /// Gives a batch to each free connection, and opens one more if records still wait.
    pub(super) fn dispatch(self: &Arc<Self>, state: &mut State) {
        while state.has_work() && (!state.is_own_busy || !state.idle.is_empty()) {
            // Batches shrink with the queue, so that all connections finish a flush together.
            let wanted = state.queue.waiting / self.share.limit().max(1);
            let wanted = wanted.clamp(MIN_BATCH, MAX_BATCH);
            let Some(batch) = state.retries.pop().or_else(|| state.queue.take(wanted)) else {
                break;
            };
            let extra = if state.is_own_busy {
                state.idle.pop().map(|idle| idle.broker)
            } else {
                state.is_own_busy = true;
                None
            };
            state.in_flight += 1;
            self.spawn(self.clone().send(extra, batch));
        }
        if state.flow == Flow::Sending && state.queue.waiting == 0 {
            state.flow = Flow::Lingering;
        }
        let wants_more = state.has_work();
        let grows = wants_more
            && !state.has_failed_to_connect
            && state.connecting < MAX_CONNECTING
            && self.share.may_grow(state.extra);
        state.is_saturated = wants_more && !grows;
        if grows {
            state.extra += 1;
            state.connecting += 1;
            // Created here, so that the budget counts it before the next decision.
            let broker = Box::new(Broker::without_retries(&self.context));
            self.spawn(self.clone().connect(broker));
        }
        self.share.report(state.extra, wants_more);
    }

    /// Opens an extra connection. A failure is not reported: the source's own connection detects
    /// outages.
    async fn connect(self: Arc<Self>, mut broker: Box<Broker>) {
        let result = broker.transport.connect().await;
        let mut state = self.lock();
        state.connecting -= 1;
        if let Err(error) = result {
            tracing::debug!("cannot open another connection: {error:#}");
            state.has_failed_to_connect = true;
            state.extra -= 1;
            drop(broker);
        } else {
            self.release(&mut state, broker);
        }
        self.dispatch(&mut state);
    }

    /// Sends a batch on the `extra` connection, or on the source's own if that is `None`.
    async fn send(self: Arc<Self>, mut extra: Option<Box<Broker>>, batch: Batch) {
        let result = match &mut extra {
            Some(broker) => publish(broker, &batch).await,
            None => publish(&mut *self.broker.lock().await, &batch).await,
        };
        let mut state = self.lock();
        state.in_flight -= 1;
        match extra {
            None => state.is_own_busy = false,
            Some(broker) if result.is_ok() && batch.bytes <= LARGE_REQUEST => {
                self.release(&mut state, broker);
            }
            Some(broker) => {
                state.extra -= 1;
                drop(broker);
            }
        }
        match result {
            Ok(receipt) => {
                state.receipts.push(receipt);
                let before = state.queue.acknowledged;
                state.queue.acknowledge(batch);
                // Only records without a gap before them count, because datagen resumes there.
                let acknowledged = state.queue.acknowledged - before;
                *self
                    .context
                    .status
                    .lock()
                    .health
                    .events_processed
                    .get_or_insert(0) += acknowledged;
            }
            Err(error) => {
                let mut failed = std::mem::take(&mut state.retries);
                failed.push(batch);
                state.failed.append(&mut failed);
                state.error.get_or_insert(error);
                state.flow = Flow::Recovering;
            }
        }
        // The task that is woken last runs first, and the broker must not wait while the source reads.
        self.changed.notify_one();
        self.dispatch(&mut state);
    }

    fn release(&self, state: &mut State, broker: Box<Broker>) {
        if self.share.must_shrink(state.extra) {
            state.extra -= 1;
        } else {
            state.idle.push(IdleConnection {
                broker,
                since: Instant::now(),
            });
        }
    }
}

async fn publish(broker: &mut Broker, batch: &Batch) -> anyhow::Result<Receipt> {
    let packed = batch.pack_bytes.map(|limit| pack(&batch.records, limit));
    let records = packed.as_ref().unwrap_or(&batch.records);
    let Published {
        connection,
        first_offset,
    } = broker
        .publish_once(&batch.partition, records.clone())
        .await?;
    Ok(Receipt {
        partition: batch.partition.clone(),
        connection,
        offsets: first_offset..first_offset + records.len() as u64,
        crc: records.last().map_or(0, |it| crc32fast::hash(&it.value)),
    })
}
