//! Answers `Consume` with the next records that the client may see, wherever they are.
//!
//! Fault: if a page exceeds 10 MiB, the broker answers with an error each time. So the proxy asks
//! again for fewer records.
//!
//! It also serves a waiting poll to its end before it stops. So it gets a long poll in short parts.
//!
//! Bound: pages stream through, except those that may have unsynced or uncommitted records, which share
//! a [`Budget`].

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use rivven_broker_client::{END_OF_GAP, Partition, Refused};
use rivven_protocol::{Request, Response};
use tokio::time::{Instant, timeout};

use super::deletions::Deletions;
use super::gaps::{Gaps, Next};
use super::peer::Peer;
use super::records::{self, Filtered};
use super::settings::Settings;
use super::transactions::Transactions;
use super::unsynced::Unsynced;
use crate::budget::{Budget, Reserved};
use crate::frames::error;
use crate::shutdown::Shutdown;
use crate::upstream::{Start, Upstream};

// The broker's own limits.
const MAX_WAIT: Duration = Duration::from_secs(30);
const MAX_RECORDS: u32 = 10_000;
const TOO_LARGE: &str = "INTERNAL_ERROR: response send failed";
/// How long a waiting poll can prolong the broker's stop.
const POLL_MILLIS: u64 = 500;
/// The records of a page that only serves to pass aborted ones.
const SEARCHED_RECORDS: u32 = 100;

pub(crate) struct Fetch {
    pub(crate) partition: Partition,
    pub(crate) offset: u64,
    pub(crate) count: u32,
    pub(crate) isolation_level: Option<u8>,
    pub(crate) wait: Duration,
    pub(crate) correlation: u32,
    pub(crate) peer: Peer,
}

pub(crate) enum Page {
    /// The broker's answer has started, and goes to the client as it is.
    Started(Reserved),
    Frame(Vec<u8>, Reserved),
    Answer(Response),
}

pub(super) struct Reads {
    pub(super) gaps: Gaps,
    pages: Budget,
    pub(super) unsynced: Unsynced,
    shutdown: Shutdown,
}

/// One `Consume` of a client, on its way through several of the broker.
pub(super) struct Reading<'a> {
    pub(super) reads: &'a Reads,
    pub(super) deletions: &'a Deletions,
    pub(super) settings: &'a Settings,
    pub(super) transactions: &'a Transactions,
    pub(super) fetch: &'a Fetch,
    pub(super) broker: &'a mut Upstream,
    /// The client may see no record between its own offset and this one.
    pub(super) offset: u64,
}

impl Reads {
    /// `folder` is in the broker's data directory.
    pub(super) fn new(folder: Option<&Path>, shutdown: Shutdown) -> Self {
        Self {
            gaps: Gaps::new(folder.and_then(Path::parent).map(Path::to_owned)),
            unsynced: Unsynced::new(folder.map(Path::to_owned)),
            pages: Budget::in_proxy(),
            shutdown,
        }
    }
}

impl Reading<'_> {
    pub(super) async fn answer(mut self) -> Result<Page> {
        let fetch = self.fetch;
        if fetch.isolation_level != Some(END_OF_GAP) {
            let count = fetch.count.min(MAX_RECORDS);
            let passes_gaps = fetch.peer.is_spared_faults() && count > 0;
            let page = self.next_page(count, passes_gaps).await?;
            let messages = Vec::new();
            return Ok(page.unwrap_or(Page::Answer(Response::Messages { messages })));
        }
        match self.next_page(SEARCHED_RECORDS, true).await? {
            Some(Page::Answer(Response::Error { message })) if message.starts_with(TOO_LARGE) => {}
            Some(refusal @ Page::Answer(_)) => return Ok(refusal),
            _ => self.broker.frames.skip().await?,
        }
        Ok(Page::Answer(Response::OffsetBounds {
            earliest: fetch.offset,
            latest: self.offset,
        }))
    }

    /// `None`: there is no record for the client now.
    async fn next_page(&mut self, mut count: u32, passes_gaps: bool) -> Result<Option<Page>> {
        let (reads, fetch) = (self.reads, self.fetch);
        let partition = &fetch.partition;
        let deadline = Instant::now() + fetch.wait.min(MAX_WAIT);
        let next_wait = || {
            let left = deadline.saturating_duration_since(Instant::now());
            let millis = u64::try_from(left.as_millis()).unwrap_or(POLL_MILLIS);
            if reads.shutdown.has_begun() {
                0
            } else {
                millis.min(POLL_MILLIS)
            }
        };
        let (mut awaited, mut has_repeated) = (None, false);
        loop {
            let (millis, asked) = (next_wait(), Instant::now());
            let request = Request::Consume {
                topic: partition.topic.clone(),
                partition: partition.index,
                offset: self.offset,
                max_messages: count,
                isolation_level: fetch.isolation_level,
                max_wait_ms: Some(millis),
            };
            let share = awaited.take();
            let follows_repeat = std::mem::take(&mut has_repeated);
            let first = match self.broker.start(&request, fetch.correlation).await? {
                Start::Records(first) => first,
                Start::Whole(Response::Messages { .. }) => {
                    // The broker does not wait where it finds a marker.
                    let has_waited = asked.elapsed() >= Duration::from_millis(millis);
                    let mut end = self.offset;
                    if passes_gaps {
                        let gap = reads.gaps.pass(partition, end, self.settings, self.broker);
                        match gap.await {
                            Ok(Next::Record(next)) => {
                                self.offset = next;
                                continue;
                            }
                            Ok(Next::End(of_partition)) => end = of_partition,
                            Err(failure) => {
                                let refusal = error(failure.downcast::<Refused>()?.0);
                                return Ok(Some(Page::Answer(refusal)));
                            }
                        }
                    }
                    if has_waited && next_wait() > 0 {
                        continue;
                    }
                    self.offset = end;
                    return Ok(None);
                }
                Start::Whole(Response::Error { message }) if message == TOO_LARGE => {
                    if count <= 1 {
                        return Ok(Some(Page::Answer(error(format!(
                            "{TOO_LARGE}: the record at offset {} of {partition} is too large for the broker to send: continue after it",
                            self.offset
                        )))));
                    }
                    count = count.div_ceil(4);
                    continue;
                }
                Start::Whole(answer) => return Ok(Some(Page::Answer(answer))),
            };
            // Only once in a row, because a replayed write-ahead log leaves later records with offset 0.
            if first < self.deletions.start(partition) && !follows_repeat {
                self.broker.frames.skip().await?;
                Box::pin(self.deletions.repeat(partition, self.broker)).await?;
                (awaited, has_repeated) = (share, true);
                continue;
            }
            let size = self.broker.frames.remaining();
            let Some(share) = share.or_else(|| self.broker.share.try_reserve(size)) else {
                // The broker would keep the page in memory during the wait.
                self.broker.frames.skip().await?;
                awaited = Some(self.broker.share.reserve(size).await?);
                continue;
            };
            if !self.needs_filter(first) {
                return Ok(Some(Page::Started(share)));
            }
            let reserved = match reads.pages.try_reserve(size) {
                Some(reserved) => reserved,
                // Small pages need no budget, so a stalled client holds up no other.
                None if count > 1 => {
                    self.broker.frames.skip().await?;
                    count = count.div_ceil(4);
                    continue;
                }
                None => reads.pages.reserve(size).await?,
            };
            match self.filter(first).await? {
                Filtered::Frame(frame) => return Ok(Some(Page::Frame(frame, reserved))),
                Filtered::Hidden { next } if next <= self.offset => return Ok(None),
                Filtered::Hidden { next } => {
                    self.offset = reads.gaps.pass_aborted(partition, fetch.offset..next).await;
                }
                Filtered::BeyondEnd { first } => {
                    drop((share, reserved));
                    let ended = || self.transactions.ended(partition, first);
                    loop {
                        match next_wait() {
                            0 => return Ok(None),
                            millis
                                if timeout(Duration::from_millis(millis), ended())
                                    .await
                                    .is_ok() =>
                            {
                                break;
                            }
                            _ => {}
                        }
                    }
                }
            }
        }
    }

    fn reads_committed(&self) -> bool {
        self.fetch.peer.reads_committed(self.fetch.isolation_level)
    }

    /// Call this after the page has started to arrive, so that it covers all records of the page.
    fn needs_filter(&self, first: u64) -> bool {
        let partition = &self.fetch.partition;
        self.reads.unsynced.has_writes(partition)
            || self.reads_committed() && !self.transactions.all_committed(partition, first)
    }

    /// Reads the page that has started, and removes what is not synced or not committed.
    async fn filter(&mut self, first: u64) -> Result<Filtered> {
        let (unsynced, partition) = (&self.reads.unsynced, &self.fetch.partition);
        let frame = self.broker.frames.take().await?;
        let newest = records::newest(&frame)?;
        let synced = unsynced.wait(partition, first, &newest, self.broker);
        let end = synced.await?;
        if self.reads_committed() {
            let committed = self.transactions.filter(partition, frame, newest.time, end);
            committed.await
        } else {
            records::filter(frame, end, |_| false)
        }
    }
}
