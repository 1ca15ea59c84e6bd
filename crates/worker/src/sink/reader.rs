//! Reads batches from the partitions of a sink in turn. Records wait in the broker until a batch is
//! due, so memory does not grow with the number of partitions. Only small batches are fetched ahead.
//!
//! A *pack* is one record of the broker that holds many changes. The reader unpacks it, so a batch can end in
//! the middle of a pack, while a committed offset cannot.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use rivven_broker_client::pack::{Id, unpack};
use rivven_protocol::MessageData;
use tokio::sync::Mutex;

use super::delivery::Delivery;
use super::destination::{Batch, Batching, Committer, Destination};
use super::entry::{Entry, StartOffset};
use super::last_delivered::LastDelivered;
use super::rate::Limiter;
use super::subscription;
use super::truncate_order::TruncateOrder;
use crate::broker::{Broker, Partition};
use crate::context::Context;
use crate::status::State;

const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Keeps idle polling far below the broker's limit on requests.
const POLL_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(2);
/// A sink with smaller batches fetches this many records at once. The broker ends such a page at about 400
/// KiB.
const PAGE: usize = 100;
/// Nothing more is prefetched while the other partitions hold this many prefetched bytes.
const MAX_PREFETCHED_BYTES: usize = 4 << 20;
/// How long a stopping sink goes on with its packs. The rest of the worker's time is for the last commit.
const FINISH_TIMEOUT: Duration = Duration::from_secs(6);

/// The number of unread changes before the offset `end`. It shows when a batch is full.
#[derive(Default)]
struct Backlog {
    end: u64,
    changes: u64,
}

/// The reader's position in one partition.
struct Cursor {
    partition: Partition,
    /// The offset to commit. It stays at a pack until the last change of that is read.
    next: u64,
    /// The first change that is still to be read, if a batch has ended within the pack at `next`.
    next_in_pack: Option<Id>,
    /// The time of the last record that was read.
    timestamp: Option<i64>,
    /// When the partition was first seen to have unread records.
    waiting_since: Option<Instant>,
    /// The records that follow, if they are fetched already.
    prefetched: VecDeque<MessageData>,
    /// Their size when they were fetched.
    prefetched_bytes: usize,
    backlog: Backlog,
}

impl Cursor {
    fn is_unread(&self, change: &MessageData) -> bool {
        self.next_in_pack.is_none_or(|id| id <= Id::of(change))
    }

    /// Goes back to the beginning of a batch that is not delivered. `next_in_pack` is the value from before
    /// that batch was read.
    fn rewind(&mut self, batch: &Batch, next_in_pack: Option<Id>) {
        self.next = batch.start;
        self.next_in_pack = next_in_pack;
        self.timestamp = None;
        self.prefetched.clear();
    }

    /// Ends a batch that was just read before the offset `end`. The rest is fetched again.
    fn cut(&mut self, batch: &mut Batch, end: u64) {
        batch.records.retain(|it| it.offset < end);
        batch.too_large.retain(|offset| *offset < end);
        batch.bytes = batch.records.iter().map(size).sum::<usize>() as u64;
        batch.next = end;
        self.next = end;
        self.next_in_pack = None;
        self.timestamp = None;
        self.prefetched = VecDeque::new();
        self.prefetched_bytes = 0;
    }

    /// Moves the cursor behind `last`, which ends a batch. The prefetched records follow.
    fn stop_after(&mut self, last: &MessageData) {
        let following = self.prefetched.front().map(Id::of);
        self.next_in_pack = following.filter(|it| it.offset == last.offset);
        self.next = match self.next_in_pack {
            Some(_) => last.offset,
            None => last.offset + 1,
        };
        self.timestamp = Some(last.timestamp);
    }

    /// The next `count` records that were fetched ahead, if there are this many.
    fn take_prefetched(&mut self, count: usize) -> Option<Batch> {
        if count == 0 || self.prefetched.len() < count {
            return None;
        }
        let start = self.next;
        let records: Vec<_> = self.prefetched.drain(..count).collect();
        self.stop_after(records.last()?);
        Some(Batch {
            partition: self.partition.clone(),
            bytes: records.iter().map(size).sum::<usize>() as u64,
            records,
            too_large: Vec::new(),
            start,
            next: self.next,
            expired: BTreeSet::new(),
            delivery: Delivery::default(),
        })
    }
}

/// The state that is kept when a reader is recreated.
#[derive(Default)]
pub(crate) struct Progress {
    /// Keeps `latest` from applying again after an error.
    has_started: AtomicBool,
    pub(crate) delivered: LastDelivered,
}

pub(crate) struct Reader<'a> {
    context: &'a Context,
    entry: &'a Entry,
    batching: Batching,
    committer: Option<&'a dyn Committer>,
    limiter: Limiter,
    broker: &'a Mutex<Broker>,
    cursors: VecDeque<Cursor>,
    needs_truncates_in_order: bool,
    truncates: TruncateOrder,
    /// [`Batch::expired`] by topic, if the destination needs that.
    expired: Option<HashMap<String, BTreeSet<u32>>>,
    discovered: Option<Instant>,
    has_found_records: bool,
    /// When the reader noticed that the sink stops.
    stopped_at: Option<Instant>,
    progress: &'a Progress,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        context: &'a Context,
        entry: &'a Entry,
        destination: &'a dyn Destination,
        broker: &'a Mutex<Broker>,
        progress: &'a Progress,
    ) -> Self {
        let limiter = Limiter::new(entry.rate_limit);
        let mut batching = destination.batching();
        batching.records = batching.records.clamp(1, limiter.burst());
        Self {
            context,
            entry,
            batching,
            committer: destination.committer(),
            limiter,
            broker,
            cursors: VecDeque::new(),
            needs_truncates_in_order: destination.needs_truncates_in_order(),
            truncates: TruncateOrder::default(),
            expired: destination.row_lookup().map(|_| HashMap::new()),
            discovered: None,
            has_found_records: false,
            stopped_at: None,
            progress,
        }
    }

    /// Waits for the next batch, or until the context stops. It must not be cancelled, because that
    /// would cost the connection for the last commits. The reader must be dropped after an error.
    pub(crate) async fn next(&mut self) -> Result<Option<Batch>> {
        let mut batch = self.wait_for_batch().await?;
        if let Some((batch, expired)) = batch.as_mut().zip(self.expired.as_ref())
            && let Some(partitions) = expired.get(&batch.partition.topic)
        {
            batch.expired.clone_from(partitions);
        }
        Ok(batch)
    }

    async fn wait_for_batch(&mut self) -> Result<Option<Batch>> {
        while !self.context.stop.is_cancelled() {
            if self
                .discovered
                .is_none_or(|time| time.elapsed() > DISCOVERY_INTERVAL)
            {
                self.discover().await?;
            }
            for _ in 0..self.cursors.len() {
                let positions = self.cursors.iter().map(|it| (&it.partition, it.next));
                self.truncates.release(&positions);
                let Some(mut cursor) = self.cursors.pop_front() else {
                    break;
                };
                let next_in_pack = cursor.next_in_pack;
                let Some(mut batch) = self.poll(&mut cursor).await? else {
                    self.cursors.push_back(cursor);
                    continue;
                };
                if self.needs_truncates_in_order
                    && let Some(end) = self.truncates.limit(&batch.partition, &batch.records)
                {
                    cursor.cut(&mut batch, end);
                }
                if !self.wait_for_rate(&batch).await {
                    cursor.rewind(&batch, next_in_pack);
                    self.cursors.push_front(cursor);
                    return self.finish_packs().await;
                }
                cursor.backlog.changes = cursor
                    .backlog
                    .changes
                    .saturating_sub(batch.records.len() as u64);
                // A partition keeps its turn within a pack, so that a stop has few packs to finish.
                if cursor.next_in_pack.is_some() && batch.start == batch.next {
                    self.cursors.push_front(cursor);
                } else {
                    self.cursors.push_back(cursor);
                }
                return Ok(Some(batch));
            }
            // After an error, a sink with pending records is healthy again only once it writes them.
            let status = &self.context.status;
            if (!self.cursors.is_empty() || self.entry.has_only_patterns())
                && (!self.has_found_records || status.report().health.status == State::Starting)
            {
                status.set(State::Running);
            }
            let count = self.cursors.len().try_into()?;
            self.context
                .pause(POLL_INTERVAL + POLL_INTERVAL_PER_PARTITION * count)
                .await;
        }
        self.finish_packs().await
    }

    /// Returns false if the sink stops first. The batch then does not count against the limit.
    async fn wait_for_rate(&mut self, batch: &Batch) -> bool {
        let mut limiter = self.limiter.clone();
        let wait = limiter.reserve(batch.records.len());
        let is_due = wait.is_zero() || self.context.pause(wait).await;
        if is_due {
            self.limiter = limiter;
        }
        is_due
    }

    /// The next batch of a sink that stops. An offset cannot point into a pack, so the next start would
    /// repeat the delivered part of one.
    async fn finish_packs(&mut self) -> Result<Option<Batch>> {
        let stopped_at = *self.stopped_at.get_or_insert_with(Instant::now);
        self.cursors.retain(|it| it.next_in_pack.is_some());
        let Some(mut cursor) = self.cursors.pop_front() else {
            return Ok(None);
        };
        let pack = cursor.next;
        cursor.prefetched.retain(|it| it.offset == pack);
        let count = cursor
            .prefetched
            .len()
            .min(self.batching.records.try_into()?);
        let batch = match cursor.take_prefetched(count) {
            Some(batch) => batch,
            None => self.read(&mut cursor, pack + 1).await?,
        };
        self.cursors.push_front(cursor);
        let wait = self.limiter.reserve(batch.records.len());
        if stopped_at.elapsed() + wait > FINISH_TIMEOUT {
            tracing::warn!(
                "sink {} has no time to finish the pack at offset {pack} of {}, so its next start repeats a part of it",
                self.context.status.name,
                batch.partition
            );
            return Ok(None);
        }
        tokio::time::sleep(wait).await;
        Ok(Some(batch))
    }

    /// Updates the list of partitions, and finds the starting offset of each new one.
    async fn discover(&mut self) -> Result<()> {
        let broker = &mut *self.broker.lock().await;
        let mut found: HashSet<_> = subscription::partitions(broker, self.entry)
            .await?
            .into_iter()
            .collect();
        if self.discovered.is_none() {
            for topic in self
                .entry
                .topics
                .iter()
                .filter(|topic| !topic.contains('*'))
            {
                if !found.iter().any(|partition| partition.topic == *topic) {
                    tracing::warn!(
                        "sink {} waits for the topic {topic} to be created",
                        self.context.status.name
                    );
                }
            }
        }
        self.cursors.retain(|Cursor { partition, .. }| {
            let is_listed = found.remove(partition);
            if !is_listed {
                tracing::warn!(
                    "sink {} no longer reads {partition}: it was deleted, or the login lost its right to it",
                    self.context.status.name
                );
            }
            is_listed
        });
        let start = match self.entry.start_offset {
            // The offsets that a destination has noted may be those of an earlier topic with this name.
            _ if self.committer.is_some() => StartOffset::Earliest,
            // Everything in a partition that appears now was written after the sink started.
            StartOffset::Latest if self.progress.has_started.load(Ordering::Relaxed) => {
                StartOffset::Earliest
            }
            start => start,
        };
        let group = &self.entry.consumer_group;
        let new = found.into_iter().collect();
        let delivered = &self.progress.delivered;
        let status = &self.context.status;
        for (partition, committed) in
            subscription::offsets(broker, self.entry, new, start, delivered, status).await?
        {
            let next = match self.committer {
                Some(committer) => committer.resume(&partition, committed).await?,
                None => committed,
            };
            if next < committed {
                tracing::info!(
                    "sink {} reads {partition} from offset {next}, because its tables need all changes",
                    self.context.status.name
                );
                broker.commit(group, &partition, next).await?;
            }
            if let Some(expired) = &mut self.expired
                && broker.bounds(&partition).await?.start > 0
            {
                let topic = expired.entry(partition.topic.clone()).or_default();
                topic.insert(partition.index);
            }
            self.cursors.push_back(Cursor {
                partition,
                next,
                next_in_pack: None,
                timestamp: None,
                waiting_since: None,
                prefetched: VecDeque::new(),
                prefetched_bytes: 0,
                backlog: Backlog::default(),
            });
        }
        let is_unmatched = self.cursors.is_empty() && self.entry.has_only_patterns();
        let warning = is_unmatched.then(|| {
            format!(
                "no topic matches {} yet: create one, or correct the sink's topics",
                self.entry.topics.join(" or ")
            )
        });
        self.context
            .status
            .set_warning("NoTopicMatches", warning.as_deref());
        self.discovered = Some(Instant::now());
        self.progress.has_started.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns a batch of the partition, if one is full or has waited long enough.
    async fn poll(&mut self, cursor: &mut Cursor) -> Result<Option<Batch>> {
        if self.truncates.holds(&cursor.partition) {
            return Ok(None);
        }
        if let Some(batch) = cursor.take_prefetched(self.batching.records.try_into()?) {
            return Ok(Some(batch));
        }
        // What is too little for a batch is fetched again with the records that follow.
        cursor.prefetched = VecDeque::new();
        cursor.prefetched_bytes = 0;
        let bounds = self.broker.lock().await.bounds(&cursor.partition).await?;
        self.truncates.note_end(&cursor.partition, bounds.end);
        if !(bounds.start..=bounds.end).contains(&cursor.next) {
            self.context.status.error(&anyhow!(
                "offset {} is no longer in {}, so the sink continues at {}: check the topic's retention, and whether it was restored",
                cursor.next, cursor.partition, bounds.start
            ));
            cursor.next = bounds.start;
            cursor.next_in_pack = None;
            cursor.timestamp = None;
            cursor.backlog = Backlog::default();
            // A batch without records shows the gap even if the partition is idle.
            if self.committer.is_some() {
                return self.read(cursor, bounds.start).await.map(Some);
            }
        }
        if cursor.next == bounds.end {
            cursor.waiting_since = None;
            cursor.next_in_pack = None;
            return Ok(None);
        }
        self.has_found_records = true;
        let waited = cursor
            .waiting_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        let may_wait = waited < self.batching.wait && !self.truncates.is_urgent(&cursor.partition);
        if may_wait && !self.has_full_batch(cursor, bounds.end).await? {
            return Ok(None);
        }
        let batch = self.read(cursor, bounds.end).await?;
        if cursor.next >= bounds.end {
            cursor.waiting_since = None;
        }
        Ok(Some(batch))
    }

    /// Whether enough changes wait before `end`. Any record may be a pack, so each is read once to count them.
    async fn has_full_batch(&self, cursor: &mut Cursor, end: u64) -> Result<bool> {
        if cursor.backlog.end <= cursor.next {
            cursor.backlog = Backlog {
                end: cursor.next,
                changes: 0,
            };
        }
        let mut pages = rivven_broker_client::Reader::new(
            cursor.partition.clone(),
            cursor.backlog.end..end,
            cursor.timestamp,
        );
        while cursor.backlog.changes + end.saturating_sub(cursor.backlog.end)
            < self.batching.records
        {
            if pages.rest.is_empty() {
                return Ok(false);
            }
            let broker = &mut *self.broker.lock().await;
            let changes = pages.next(broker, PAGE).await?.into_iter().flat_map(unpack);
            cursor.backlog.changes += changes.filter(|it| cursor.is_unread(it)).count() as u64;
            cursor.backlog.end = pages.rest.start;
        }
        Ok(true)
    }

    /// Reads one batch from the offsets before `end`, and advances the cursor.
    async fn read(&self, cursor: &mut Cursor, end: u64) -> Result<Batch> {
        let partition = cursor.partition.clone();
        let start = cursor.next;
        let limit = usize::try_from(self.batching.records)?;
        let mut pages = rivven_broker_client::Reader::new(partition, start..end, cursor.timestamp);
        let mut records = Vec::new();
        let mut bytes = 0;
        let prefetched_bytes: usize = self.cursors.iter().map(|it| it.prefetched_bytes).sum();
        let min_page = if prefetched_bytes < MAX_PREFETCHED_BYTES {
            PAGE
        } else {
            1
        };
        while !pages.rest.is_empty() && records.len() < limit && bytes < self.batching.bytes {
            let broker = &mut *self.broker.lock().await;
            let wanted = limit - records.len();
            let count = if limit < min_page { min_page } else { wanted };
            let page = pages
                .next(broker, count)
                .await?
                .into_iter()
                .flat_map(unpack);
            let mut page: Vec<_> = page.filter(|it| cursor.is_unread(it)).collect();
            if page.len() > wanted {
                cursor.prefetched_bytes = page.iter().map(size).sum();
                cursor.prefetched = page.split_off(wanted).into();
            }
            bytes += page.iter().map(size).sum::<usize>() as u64;
            records.extend(page);
        }
        if !cursor.prefetched.is_empty()
            && let Some(last) = records.last()
        {
            cursor.stop_after(last);
        } else {
            cursor.next = pages.rest.start;
            cursor.next_in_pack = None;
            cursor.timestamp = pages.timestamp;
        }
        // Unpacking can exceed the memory limit with a page of any size. The surplus is then dropped, as is
        // one too small for a batch, and fetched again later.
        if prefetched_bytes >= MAX_PREFETCHED_BYTES || cursor.prefetched.len() < limit {
            cursor.prefetched = VecDeque::new();
            cursor.prefetched_bytes = 0;
        }
        // The broker also skips a record with a wrong checksum, so a gap may mean corruption.
        if pages.unreadable > 0 {
            tracing::warn!(
                "sink {} found no record at {} of the offsets {start}..{} of {}: that is normal after a rebuild, transactions and compaction; otherwise see the broker's log",
                self.context.status.name,
                pages.unreadable,
                cursor.next,
                cursor.partition
            );
        }
        Ok(Batch {
            partition: pages.partition,
            records,
            too_large: pages.too_large,
            bytes,
            start,
            next: cursor.next,
            expired: BTreeSet::new(),
            delivery: Delivery::default(),
        })
    }
}

fn size(record: &MessageData) -> usize {
    let headers: usize = record
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    size_of_val(record)
        + record.key.as_ref().map_or(0, bytes::Bytes::len)
        + record.value.len()
        + headers
}
