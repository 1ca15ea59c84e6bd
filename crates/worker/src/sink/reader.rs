//! Reads batches from the partitions of a sink in turn. Records wait in the broker until a batch is
//! due, so memory does not grow with the number of partitions. Only small batches are fetched ahead.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use rivven_broker_client::pack::{Id, unpack};
use rivven_protocol::MessageData;
use tokio::sync::Mutex;

use super::delivered::Delivered;
use super::delivery::Delivery;
use super::destination::{Batch, Batching, Destination, Replica};
use super::entry::{Entry, StartOffset};
use super::rate::Limiter;
use super::subscription;
use crate::broker::{Broker, Partition};
use crate::connector::Context;
use crate::status::State;

const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Keeps idle polling far below the broker's limit on requests.
const POLL_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(2);
/// A smaller batch is cut from a page of so many records, which the broker ends at about 400 KiB.
const PAGE: usize = 100;
/// No page is fetched ahead while the sink holds so many bytes of others.
const MAX_BYTES_AHEAD: usize = 4 << 20;
/// How long a stopping sink goes on with its packs. The rest of the worker's time is for the last commit.
const FINISH_TIMEOUT: Duration = Duration::from_secs(6);

/// The unread changes before an offset.
#[derive(Default)]
struct Counted {
    end: u64,
    changes: u64,
}

struct Cursor {
    partition: Partition,
    /// The offset to commit. It stays at a pack until the last change of that is read.
    next: u64,
    /// The first change that is still to be read, if a batch has ended within the pack at `next`.
    within: Option<Id>,
    /// The time of the last record that was read.
    timestamp: Option<i64>,
    /// When the partition was first seen to have unread records.
    waiting_since: Option<Instant>,
    /// The records that follow, if they are fetched already.
    ahead: VecDeque<MessageData>,
    /// Their size when they were fetched.
    bytes_ahead: usize,
    counted: Counted,
}

impl Cursor {
    fn is_unread(&self, change: &MessageData) -> bool {
        self.within.is_none_or(|id| id <= Id::of(change))
    }

    /// Goes back to the beginning of a batch that is not delivered. `within` is that from before it.
    fn rewind(&mut self, batch: &Batch, within: Option<Id>) {
        self.next = batch.start;
        self.within = within;
        self.timestamp = None;
        self.ahead.clear();
    }

    /// Continues with what is ahead of `last`.
    fn stop_after(&mut self, last: &MessageData) {
        let following = self.ahead.front().map(Id::of);
        self.within = following.filter(|it| it.offset == last.offset);
        self.next = last.offset + u64::from(self.within.is_none());
        self.timestamp = Some(last.timestamp);
    }

    /// The next `count` records that were fetched ahead, if there are so many.
    fn take_ahead(&mut self, count: usize) -> Option<Batch> {
        self.ahead.get(count.checked_sub(1)?)?;
        let (start, records): (_, Vec<_>) = (self.next, self.ahead.drain(..count).collect());
        self.stop_after(records.last()?);
        Some(Batch {
            partition: self.partition.clone(),
            bytes: records.iter().map(size).sum::<usize>() as u64,
            records,
            too_large: Vec::new(),
            start,
            next: self.next,
            delivery: Delivery::default(),
        })
    }
}

/// The state that is kept when a reader is recreated.
#[derive(Default)]
pub(crate) struct Progress {
    /// Keeps `latest` from applying again after an error.
    has_started: AtomicBool,
    pub(crate) delivered: Delivered,
}

pub(crate) struct Reader<'a> {
    context: &'a Context,
    entry: &'a Entry,
    batching: Batching,
    replica: Option<&'a dyn Replica>,
    limiter: Limiter,
    broker: &'a Mutex<Broker>,
    cursors: VecDeque<Cursor>,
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
        let (limiter, mut batching) = (Limiter::new(entry.rate_limit), destination.batching());
        batching.records = batching.records.clamp(1, limiter.burst());
        Self {
            context,
            entry,
            batching,
            replica: destination.replica(),
            limiter,
            broker,
            cursors: VecDeque::new(),
            discovered: None,
            has_found_records: false,
            stopped_at: None,
            progress,
        }
    }

    /// Waits for the next batch, or until the context stops. It must not be cancelled, because that
    /// would cost the connection for the last commits. The reader must be dropped after an error.
    pub(crate) async fn next(&mut self) -> Result<Option<Batch>> {
        while !self.context.stop.is_cancelled() {
            if self
                .discovered
                .is_none_or(|time| time.elapsed() > DISCOVERY_INTERVAL)
            {
                self.discover().await?;
            }
            for _ in 0..self.cursors.len() {
                let Some(mut cursor) = self.cursors.pop_front() else {
                    break;
                };
                let within = cursor.within;
                let Some(batch) = self.poll(&mut cursor).await? else {
                    self.cursors.push_back(cursor);
                    continue;
                };
                if !self.wait_for_rate(&batch).await {
                    cursor.rewind(&batch, within);
                    self.cursors.push_front(cursor);
                    return self.finish_packs().await;
                }
                cursor.counted.changes = cursor
                    .counted
                    .changes
                    .saturating_sub(batch.records.len() as u64);
                // A partition keeps its turn within a pack, so that a stop has few packs to finish.
                if cursor.within.is_some() && batch.start == batch.next {
                    self.cursors.push_front(cursor);
                } else {
                    self.cursors.push_back(cursor);
                }
                return Ok(Some(batch));
            }
            // After an error, a sink with pending records is healthy again only once it writes them.
            let status = &self.context.status;
            if (!self.cursors.is_empty() || self.entry.has_only_patterns())
                && (!self.has_found_records || status.report().status == State::Starting)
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
        self.cursors.retain(|it| it.within.is_some());
        let Some(mut cursor) = self.cursors.pop_front() else {
            return Ok(None);
        };
        let pack = cursor.next;
        cursor.ahead.retain(|it| it.offset == pack);
        let count = cursor.ahead.len().min(self.batching.records.try_into()?);
        let batch = match cursor.take_ahead(count) {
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
            // The offsets that a replica has noted may be those of an earlier topic with this name.
            _ if self.replica.is_some() => StartOffset::Earliest,
            // Everything in a partition that appears now was written after the sink started.
            StartOffset::Latest if self.progress.has_started.load(Ordering::Relaxed) => {
                StartOffset::Earliest
            }
            start => start,
        };
        let (group, new) = (&self.entry.consumer_group, found.into_iter().collect());
        let delivered = &self.progress.delivered;
        let status = &self.context.status;
        for (partition, committed) in
            subscription::offsets(broker, self.entry, new, start, delivered, status).await?
        {
            let next = match self.replica {
                Some(replica) => replica.resume(&partition, committed).await?,
                None => committed,
            };
            if next < committed {
                tracing::info!(
                    "sink {} reads {partition} from offset {next}, because its tables need all changes",
                    self.context.status.name
                );
                broker.commit(group, &partition, next).await?;
            }
            self.cursors.push_back(Cursor {
                partition,
                next,
                within: None,
                timestamp: None,
                waiting_since: None,
                ahead: VecDeque::new(),
                bytes_ahead: 0,
                counted: Counted::default(),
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

    async fn poll(&mut self, cursor: &mut Cursor) -> Result<Option<Batch>> {
        if let Some(batch) = cursor.take_ahead(self.batching.records.try_into()?) {
            return Ok(Some(batch));
        }
        // What is too little for a batch is fetched again with the records that follow.
        (cursor.ahead, cursor.bytes_ahead) = (VecDeque::new(), 0);
        let bounds = self.broker.lock().await.bounds(&cursor.partition).await?;
        if !(bounds.start..=bounds.end).contains(&cursor.next) {
            self.context.status.error(&anyhow!(
                "offset {} is no longer in {}, so the sink continues at {}: check the topic's retention, and whether it was restored",
                cursor.next, cursor.partition, bounds.start
            ));
            (cursor.next, cursor.within, cursor.timestamp) = (bounds.start, None, None);
            cursor.counted = Counted::default();
            // A batch without records shows the gap even if the partition is idle.
            if self.replica.is_some() {
                return self.read(cursor, bounds.start).await.map(Some);
            }
        }
        if cursor.next == bounds.end {
            (cursor.waiting_since, cursor.within) = (None, None);
            return Ok(None);
        }
        self.has_found_records = true;
        let waited = cursor
            .waiting_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        if waited < self.batching.wait && !self.has_full_batch(cursor, bounds.end).await? {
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
        if cursor.counted.end <= cursor.next {
            cursor.counted = Counted {
                end: cursor.next,
                changes: 0,
            };
        }
        let mut pages = rivven_broker_client::Reader::new(
            cursor.partition.clone(),
            cursor.counted.end..end,
            cursor.timestamp,
        );
        while cursor.counted.changes + end.saturating_sub(cursor.counted.end)
            < self.batching.records
        {
            if pages.rest.is_empty() {
                return Ok(false);
            }
            let broker = &mut *self.broker.lock().await;
            let changes = pages.next(broker, PAGE).await?.into_iter().flat_map(unpack);
            cursor.counted.changes += changes.filter(|it| cursor.is_unread(it)).count() as u64;
            cursor.counted.end = pages.rest.start;
        }
        Ok(true)
    }

    async fn read(&self, cursor: &mut Cursor, end: u64) -> Result<Batch> {
        let (partition, start) = (cursor.partition.clone(), cursor.next);
        let limit = usize::try_from(self.batching.records)?;
        let mut pages = rivven_broker_client::Reader::new(partition, start..end, cursor.timestamp);
        let (mut records, mut bytes) = (Vec::new(), 0);
        let bytes_ahead: usize = self.cursors.iter().map(|it| it.bytes_ahead).sum();
        let least = if bytes_ahead < MAX_BYTES_AHEAD {
            PAGE
        } else {
            1
        };
        while !pages.rest.is_empty() && records.len() < limit && bytes < self.batching.bytes {
            let broker = &mut *self.broker.lock().await;
            let wanted = limit - records.len();
            let count = if limit < least { least } else { wanted };
            let page = pages
                .next(broker, count)
                .await?
                .into_iter()
                .flat_map(unpack);
            let mut page: Vec<_> = page.filter(|it| cursor.is_unread(it)).collect();
            if page.len() > wanted {
                cursor.bytes_ahead = page.iter().map(size).sum();
                cursor.ahead = page.split_off(wanted).into();
            }
            bytes += page.iter().map(size).sum::<usize>() as u64;
            records.extend(page);
        }
        if let Some(last) = records.last().filter(|_| !cursor.ahead.is_empty()) {
            cursor.stop_after(last);
        } else {
            (cursor.next, cursor.within, cursor.timestamp) =
                (pages.rest.start, None, pages.timestamp);
        }
        // Packs overfill a page of any size, and the broker can send them again.
        if bytes_ahead >= MAX_BYTES_AHEAD || cursor.ahead.len() < limit {
            (cursor.ahead, cursor.bytes_ahead) = (VecDeque::new(), 0);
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
