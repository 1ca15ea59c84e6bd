//! Answers `Consume` with the next records that the client may see, wherever they are.
//!
//! Fault: if a page exceeds 10 MiB, the broker answers with an error each time. So the proxy asks
//! again for fewer records.
//!
//! Bound: pages stream through, except those that may have uncommitted records, which share a [`Budget`].

use std::time::Duration;

use anyhow::Result;
use rivven_broker_client::{Partition, Refused};
use rivven_protocol::{Request, Response};
use tokio::time::{Instant, timeout_at};

use super::gaps::Gaps;
use super::peer::Peer;
use super::transactions::{Filtered, Transactions};
use super::unsynced::Unsynced;
use crate::budget::{Budget, Reserved};
use crate::frames::error;
use crate::upstream::{Start, Upstream};

// The broker's own limits.
const MAX_WAIT: Duration = Duration::from_secs(30);
const MAX_RECORDS: u32 = 10_000;
const TOO_LARGE: &str = "INTERNAL_ERROR: response send failed";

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
    gaps: Gaps,
    pages: Budget,
    pub(super) unsynced: Unsynced,
}

impl Reads {
    pub(super) fn new() -> Self {
        Self {
            gaps: Gaps::default(),
            unsynced: Unsynced::default(),
            pages: Budget::in_proxy(),
        }
    }

    pub(super) async fn read(
        &self,
        fetch: &Fetch,
        transactions: &Transactions,
        broker: &mut Upstream,
    ) -> Result<Page> {
        let Fetch {
            partition,
            peer,
            isolation_level,
            ..
        } = fetch;
        let (mut offset, mut count) = (fetch.offset, fetch.count.min(MAX_RECORDS));
        let deadline = Instant::now() + fetch.wait.min(MAX_WAIT);
        let mut awaited = None;
        loop {
            let wait = deadline.saturating_duration_since(Instant::now());
            let request = Request::Consume {
                topic: partition.topic.clone(),
                partition: partition.index,
                offset,
                max_messages: count,
                isolation_level: *isolation_level,
                max_wait_ms: Some(wait.as_millis().try_into()?),
            };
            let share = awaited.take();
            match broker.start(&request, fetch.correlation).await? {
                Start::Records(_) => {}
                Start::Whole(Response::Messages { .. })
                    if *peer == Peer::Application && count > 0 =>
                {
                    match self.gaps.pass(partition, offset, broker).await {
                        Ok(Some(next)) => offset = next,
                        Ok(None) => break,
                        Err(failure) => {
                            return Ok(Page::Answer(error(failure.downcast::<Refused>()?.0)));
                        }
                    }
                    continue;
                }
                Start::Whole(Response::Error { message }) if message == TOO_LARGE => {
                    if count <= 1 {
                        return Ok(Page::Answer(error(format!(
                            "{TOO_LARGE}: the record at offset {offset} of {partition} is too large for the broker to send: continue after it"
                        ))));
                    }
                    count = count.div_ceil(4);
                    continue;
                }
                Start::Whole(answer) => return Ok(Page::Answer(answer)),
            }
            let size = broker.frames.remaining();
            let Some(share) = share.or_else(|| broker.share.try_reserve(size)) else {
                // The broker would keep the page in memory during the wait.
                broker.frames.skip().await?;
                awaited = Some(broker.share.reserve(size).await?);
                continue;
            };
            self.unsynced.wait(partition).await;
            if !peer.reads_committed(*isolation_level)
                || transactions.all_committed(partition, offset).await
            {
                return Ok(Page::Started(share));
            }
            let reserved = self.pages.reserve(size).await?;
            let filtered = transactions.filter(partition, broker.frames.take().await?)?;
            match filtered {
                Filtered::Committed(frame) => return Ok(Page::Frame(frame, reserved)),
                Filtered::Aborted { next } if next <= offset => break,
                Filtered::Aborted { next } => {
                    offset = self.gaps.pass_aborted(partition, fetch.offset..next).await;
                }
                Filtered::Open { at } => {
                    drop((share, reserved));
                    let ended = transactions.ended(partition, at);
                    if wait.is_zero() || timeout_at(deadline, ended).await.is_err() {
                        break;
                    }
                }
            }
        }
        let messages = Vec::new();
        Ok(Page::Answer(Response::Messages { messages }))
    }
}
