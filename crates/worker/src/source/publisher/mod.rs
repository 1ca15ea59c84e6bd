//! Publishes the records of a source in the background, and holds the source back while too many wait.
//!
//! [`queue`] keeps the order, [`pool`] sends the requests, and [`recovery`] continues after one has failed. A
//! *pack* is one record of the broker that holds many changes (`pack_changes`).
//!
//! The buffer of unacknowledged records is full at 4 MiB or at a number of records, whichever comes first.
//! That number is 128 for each request in flight, but at least 500, and eight times as high with packs.

mod encoder;
mod pool;
mod queue;
mod recovery;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use chrono::{DateTime, Utc};
use rivven_broker_client::pack;
use rivven_protocol::BatchRecord;
use serde::Deserialize;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) use self::encoder::{Encoder, MAX_RECORD_BYTES};
use self::pool::{Pool, State};
use self::queue::MAX_CHAIN;
use self::recovery::Recovery;
use super::last_records::{self, Check, LastRecords};
use super::selection::SinkGroups;
use crate::broker::{Broker, Partition, check_topic_name, partition_list};
use crate::context::Context;

/// Less than the largest record, so that only one of those is in memory.
const BUFFER_BYTES: usize = 4 << 20;
/// The buffer grows with the requests in flight, so that a flush takes about a second at any rate.
const BUFFER_RECORDS: usize = 500;
const RECORDS_PER_REQUEST: usize = 128;
/// With packs, the buffer holds this many times more records, so that a full request waits behind each one in
/// flight.
const PACKED_BUFFER: usize = 8;
const COMPACTED: &str = "TopicCompacted";
/// With fewer records than this, sending waits for a flush, so that records share requests.
const LINGER_RECORDS: usize = 100;
const LINGER_BYTES: usize = 256 << 10;
/// A flush lets the connections run empty, so a busy source flushes only as often as it saves checkpoints.
const BUSY_FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// A source that writes no checkpoints checks for lost records when this many connections' last records are
/// unchecked.
const MAX_UNCHECKED: usize = 2000;

/// Where a source publishes, from its settings.
pub(crate) struct Target {
    pub(crate) topic: String,
    pub(crate) config: TopicConfig,
    pub(crate) ordering: Order,
    /// The sinks that build tables from its topics.
    pub(crate) sink_groups: SinkGroups,
}

/// Which records reach the broker in the order in which they were pushed.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    /// Records of the same partition stay in order.
    #[default]
    Partition,
    /// Records with the same [`Route::Hash`] stay in order.
    Row,
    /// Records may arrive in any order.
    #[serde(skip)]
    Any,
    /// Like [`Self::Partition`], with many changes in a record. That is faster than any other order, so
    /// it also applies to copies.
    #[serde(skip)]
    Packed,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicConfig {
    partitions: Option<u32>,
    replication_factor: Option<u32>,
    auto_create: Option<bool>,
}

#[derive(Clone, Copy)]
pub(crate) enum Route {
    /// The partition is this number modulo the partition count.
    Hash(u64),
    EveryPartition,
}

pub(crate) struct Publisher {
    pub(crate) encoder: Encoder,
    /// `metadata.database` in the records of a CDC source.
    pub(crate) database: String,
    context: Context,
    config: TopicConfig,
    /// The configured order, which applies to changes from the log.
    configured_order: Order,
    /// The order of the next records. Copies need less order than changes.
    current_order: Order,
    /// The next record must wait for all earlier ones.
    is_at_barrier: bool,
    pool: Arc<Pool>,
    _closes_pool: DropGuard,
    recovery: Recovery,
    partitions: HashMap<String, u32>,
    /// The topics that this publisher has written to, and their partitions.
    used: HashMap<String, Arc<[Partition]>>,
    /// When the database logged the last change in the buffer.
    logged_at: Option<DateTime<Utc>>,
    flushed_at: Instant,
    /// Detects lost records, and is set only for a source that can publish them again. It may go into a
    /// checkpoint only right after [`Self::check`].
    pub(crate) last_records: Option<LastRecords>,
}

impl Publisher {
    pub(crate) async fn open(context: &Context, target: &Target) -> Result<Self> {
        let closed = CancellationToken::new();
        let mut publisher = Self {
            encoder: Encoder::default(),
            database: String::new(),
            context: context.clone(),
            config: target.config,
            configured_order: target.ordering,
            current_order: target.ordering,
            is_at_barrier: false,
            pool: Pool::start(context, Broker::new(context), closed.clone()),
            _closes_pool: closed.drop_guard(),
            recovery: Recovery::new(context),
            partitions: HashMap::new(),
            used: HashMap::new(),
            logged_at: None,
            flushed_at: Instant::now(),
            last_records: None,
        };
        context.status.set_warning(COMPACTED, None);
        publisher.partitions(&target.topic).await?;
        publisher.pool.broker.lock().await.stop_retrying();
        Ok(publisher)
    }

    /// Opens a publisher that fails when the broker has lost its records.
    pub(crate) async fn open_checked(context: &Context, target: &Target) -> Result<Self> {
        let mut publisher = Self::open(context, target).await?;
        publisher.last_records = Some(LastRecords::default());
        Ok(publisher)
    }

    /// Flushes. Fails if the broker is unavailable, or has lost records. The source then restarts at an
    /// earlier checkpoint.
    pub(crate) async fn check(&mut self, check: Check) -> Result<()> {
        self.flush().await?;
        let broker = &mut *self.pool.broker.lock().await;
        let Some(last_records) = &mut self.last_records else {
            return Ok(());
        };
        if let Some(partition) = last_records.find_loss(broker, check).await? {
            bail!(last_records::lost(&partition));
        }
        // If a table returns, its topic must be created again with the configured partitions.
        for topic in last_records.take_deleted() {
            self.used.remove(&topic);
            self.partitions.remove(&topic);
            self.pool.lock().queue.pack_bytes.remove(&topic);
        }
        Ok(())
    }

    /// Notes the topics of the captured tables. If any other topic is deleted, that is no loss.
    pub(crate) fn set_topics_in_use(&mut self, topics: &BTreeSet<String>) {
        if let Some(last_records) = &mut self.last_records {
            last_records.set_topics_in_use(topics);
        }
    }

    /// Sets the order for the next records. If it changes, they wait for all earlier records.
    pub(crate) fn set_order(&mut self, order: Order) {
        if self.current_order != Order::Packed {
            self.is_at_barrier |= std::mem::replace(&mut self.current_order, order) != order;
        }
    }

    /// Prepares for a change from the database's log. The next [`Self::flush`] reports its age as the lag.
    pub(crate) fn follow_log(&mut self, logged_at: DateTime<Utc>) {
        self.set_order(self.configured_order);
        self.logged_at = Some(logged_at);
    }

    /// Queues a record, and waits if the buffer is full. The broker is only known to have the record after
    /// the next [`Self::flush`].
    pub(crate) async fn push(
        &mut self,
        topic: &str,
        route: Route,
        record: BatchRecord,
    ) -> Result<()> {
        // The rare steps are boxed, because this future is built and moved for every record.
        let partitions = match self.used.get(topic) {
            Some(partitions) => partitions.clone(),
            None => Box::pin(self.begin(topic)).await?,
        };
        let (targets, chain) = match route {
            Route::Hash(hash) => {
                let index = usize::try_from(hash % partitions.len() as u64)?;
                let chain = match self.current_order {
                    Order::Partition | Order::Packed => Some(0),
                    Order::Row => Some(hash),
                    Order::Any => None,
                };
                (&partitions[index..=index], chain)
            }
            Route::EveryPartition => (&partitions[..], Some(0)),
        };
        let is_barrier = matches!(route, Route::EveryPartition);
        if self.is_at_barrier || is_barrier {
            self.wait(is_empty).await?;
        }
        self.is_at_barrier = is_barrier;
        let has_room = {
            let mut state = self.pool.lock();
            let mut longest = 0;
            let records = std::iter::repeat_n(record, targets.len());
            for (partition, record) in targets.iter().zip(records) {
                longest = state.queue.push(partition, chain, record);
            }
            // A row that changes all the time must not fill a buffer that is meant for many connections.
            self.is_at_barrier |= longest >= MAX_CHAIN && self.current_order != Order::Packed;
            if state.queue.waiting >= LINGER_RECORDS || state.queue.bytes >= LINGER_BYTES {
                state.stop_lingering();
            }
            if !state.is_saturated {
                self.pool.dispatch(&mut state);
            }
            note_receipts(&mut state, self.last_records.as_mut());
            has_room(&state) && !state.is_recovering()
        };
        if !has_room {
            self.wait(should_refill).await?;
        }
        if self
            .last_records
            .as_ref()
            .is_some_and(|last_records| last_records.unchecked() > MAX_UNCHECKED)
        {
            Box::pin(self.check(Check::Routine)).await?;
        }
        Ok(())
    }

    /// Whether a stream should postpone its flush, which would leave connections idle. True while
    /// records are being sent and the last flush was recent.
    pub(crate) fn is_busy(&self) -> bool {
        let state = self.pool.lock();
        state.in_flight > 0
            && state.queue.records >= LINGER_RECORDS
            && !state.is_recovering()
            && self.flushed_at.elapsed() < BUSY_FLUSH_INTERVAL
    }

    /// Waits until the broker has every record pushed so far. After an error, unsent records stay queued.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.wait(is_empty).await?;
        self.flushed_at = Instant::now();
        if let Some(logged_at) = self.logged_at.take() {
            // Negative if the database's clock is ahead.
            let seconds = Utc::now().signed_duration_since(logged_at).num_seconds();
            self.context.status.lock().health.lag_seconds =
                Some(u64::try_from(seconds).unwrap_or(0));
        }
        Ok(())
    }

    /// Sends until `is_done`, and recovers from failures on the way. Safe to cancel.
    async fn wait(&mut self, is_done: fn(&State) -> bool) -> Result<()> {
        loop {
            let must_recover = {
                let mut state = self.pool.lock();
                note_receipts(&mut state, self.last_records.as_mut());
                if !state.is_recovering() && is_done(&state) {
                    return Ok(());
                }
                state.stop_lingering();
                self.pool.dispatch(&mut state);
                state.is_recovering() && state.in_flight == 0
            };
            let began = Instant::now();
            if must_recover {
                Box::pin(self.recovery.step(&self.pool, self.last_records.as_mut())).await?;
            } else {
                self.pool.changed.notified().await;
            }
            self.context.status.lock().broker_wait += began.elapsed();
        }
    }

    /// Prepares the first record of a topic, and returns its partitions.
    async fn begin(&mut self, topic: &str) -> Result<Arc<[Partition]>> {
        let partitions: Arc<[_]> = partition_list(topic, self.partitions(topic).await?).collect();
        if self.current_order == Order::Packed {
            self.allow_packs(topic).await?;
        }
        if let Some(last_records) = &self.last_records {
            self.recovery
                .wait_for_earlier_run(&self.pool, last_records, &partitions)
                .await;
        }
        self.used.insert(topic.to_owned(), partitions.clone());
        Ok(partitions)
    }

    async fn allow_packs(&self, topic: &str) -> Result<()> {
        let settings = self.pool.broker.lock().await.settings(topic).await?;
        let policy = settings.get("cleanup.policy");
        // Compaction goes by the keys of records, and cannot see those in a pack.
        if policy.is_some_and(|it| it.contains("compact")) {
            let message = format!(
                "the topic {topic} is compacted, so it gets single changes, which is slow: turn pack_changes off, or end the compaction and restart the worker"
            );
            self.context.status.set_warning(COMPACTED, Some(&message));
        } else {
            let limit = settings.get("max.message.bytes");
            let limit = limit.and_then(|it| it.parse().ok()).unwrap_or(usize::MAX);
            let limits = &mut self.pool.lock().queue.pack_bytes;
            limits.insert(topic.to_owned(), limit.min(pack::MAX_BYTES));
        }
        Ok(())
    }

    /// The number of partitions over which this publisher spreads records, if the topic exists.
    pub(crate) async fn existing_partitions(&mut self, topic: &str) -> Result<Option<u32>> {
        if !self.partitions.contains_key(topic)
            && check_topic_name(topic).is_ok()
            && let Some(count) = self.pool.broker.lock().await.partitions(topic).await?
        {
            self.partitions.insert(topic.to_owned(), count);
        }
        Ok(self.partitions.get(topic).copied())
    }

    async fn partitions(&mut self, topic: &str) -> Result<u32> {
        check_topic_name(topic)?;
        let count = match self.existing_partitions(topic).await? {
            Some(count) => count,
            None => self.create_topic(topic).await?,
        };
        self.partitions.insert(topic.to_owned(), count);
        Ok(count)
    }

    async fn create_topic(&self, topic: &str) -> Result<u32> {
        let defaults = &self.context.config.settings.topic;
        ensure!(
            self.config.auto_create.unwrap_or(defaults.auto_create),
            "the topic {topic} does not exist: create it, or set auto_create"
        );
        if self
            .config
            .replication_factor
            .unwrap_or(defaults.default_replication_factor)
            > 1
        {
            tracing::warn!(
                "{topic} gets the broker's default replication factor, because clients cannot set one"
            );
        }
        let partitions = self
            .config
            .partitions
            .unwrap_or(defaults.default_partitions);
        let mut broker = self.pool.broker.lock().await;
        broker.ensure_topic(topic, partitions).await
    }
}

fn is_empty(state: &State) -> bool {
    state.queue.records == 0
}

fn has_room(state: &State) -> bool {
    is_below_percent(state, 100)
}

/// While every connection has work, the source reads in bursts. A few rows after each response would
/// cost more processor time, also in the database.
fn should_refill(state: &State) -> bool {
    is_below_percent(state, if state.is_saturated { 80 } else { 100 })
}

fn is_below_percent(state: &State, percent: usize) -> bool {
    let mut records = BUFFER_RECORDS.max(RECORDS_PER_REQUEST * state.in_flight);
    if !state.queue.pack_bytes.is_empty() {
        records *= PACKED_BUFFER;
    }
    state.queue.records < records * percent / 100
        && state.queue.bytes < BUFFER_BYTES * percent / 100
}

fn note_receipts(state: &mut State, last_records: Option<&mut LastRecords>) {
    let receipts = state.receipts.drain(..);
    if let Some(last_records) = last_records {
        receipts.for_each(|receipt| last_records.note(receipt));
    }
}
