//! Fault: a read never leaves its segment. Where the rest of one is compacted away, the broker returns
//! nothing, and a consumer asks for the same offset forever. So the proxy searches the next record.
//!
//! Bound: the last [`REMEMBERED`] gaps of the partitions in a [`Table`]. Others are searched again.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Result;
use rivven_broker_client::{Client, Partition, Reader, Transport};
use rivven_protocol::{MessageData, Request, Response};

use super::table::Table;
use crate::log;
use crate::upstream::{Start, Upstream};

const REMEMBERED: usize = 16;
/// How often the end of a partition is looked up for consumers that wait there.
const END_MAX_AGE: Duration = Duration::from_secs(1);

/// By partition, and by whether aborted records count as gaps.
#[derive(Default)]
pub(super) struct Gaps(Table<(Partition, bool), Known>);

#[derive(Default)]
struct Known {
    /// Shared, so that a client whose request timed out during a search gets the result next time.
    gaps: VecDeque<Range<u64>>,
    end: Option<(u64, Instant)>,
    /// The last search without a result. These offsets are not passed before a record follows them,
    /// because the broker may still be writing them.
    empty: Range<u64>,
}

impl Known {
    fn end_of_gap(&self, offset: u64) -> Option<u64> {
        let around = self.gaps.iter().filter(|gap| gap.contains(&offset));
        around.map(|gap| gap.end).max()
    }

    fn remember(&mut self, gap: Range<u64>) {
        self.gaps.retain(|known| known.start != gap.start);
        self.gaps.truncate(REMEMBERED - 1);
        self.gaps.push_front(gap);
    }
}

impl Gaps {
    /// Notes offsets without a committed record, and returns how far that is known to go on.
    pub(super) async fn pass_aborted(&self, partition: &Partition, offsets: Range<u64>) -> u64 {
        let mut known = self.0.lock((partition.clone(), true)).await;
        let end = known.end_of_gap(offsets.end).unwrap_or(offsets.end);
        known.remember(offsets.start..end);
        end
    }

    /// The offset of the next record, if there is one after an `offset` at which there is none.
    pub(super) async fn pass(
        &self,
        partition: &Partition,
        offset: u64,
        broker: &mut Upstream,
    ) -> Result<Option<u64>> {
        let mut known = self.0.lock((partition.clone(), false)).await;
        let is_at_end =
            |(end, asked): (u64, Instant)| offset >= end && asked.elapsed() < END_MAX_AGE;
        let next = known.end_of_gap(offset);
        if next.is_some() || known.end.is_some_and(is_at_end) {
            return Ok(next);
        }
        let mut client = Client::new(Probe(broker));
        let bounds = client.bounds(partition).await?;
        known.end = Some((bounds.end, Instant::now()));
        let rest = offset.max(bounds.start)..bounds.end;
        if rest.is_empty() || rest == known.empty {
            return Ok(None);
        }
        let mut reader = Reader::new(partition.clone(), rest.clone(), None);
        let found = reader.next(&mut client, 1).await?.pop().map(|it| it.offset);
        match reader.too_large.first().copied().or(found) {
            Some(next) if next > rest.start => {
                log::limited(format_args!(
                    "a consumer passes the offsets {offset}..{next} of {partition}, which have no record: that is normal after compaction and a rebuild; otherwise see the broker's log"
                ));
                known.remember(rest.start..next);
                return Ok(Some(next));
            }
            Some(_) => {}
            None => known.empty = rest,
        }
        Ok(None)
    }
}

/// Reduces a page to the offset of its first record, so that a search takes no memory.
struct Probe<'a>(&'a mut Upstream);

impl Transport for Probe<'_> {
    const READS_COMMITTED: bool = false;

    async fn send(&mut self, _: Option<&Partition>, request: &Request) -> Result<Response> {
        loop {
            match self.0.start(request, 0).await? {
                Start::Records(first) => {
                    self.0.frames.skip().await?;
                    let messages = vec![MessageData::new(first, "", 0)];
                    return Ok(Response::Messages { messages });
                }
                Start::Whole(answer) if self.0.outwait_limit(&answer).await? => {}
                Start::Whole(answer) => return Ok(answer),
            }
        }
    }
}
