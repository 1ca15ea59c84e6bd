//! Fault: a read never leaves its segment. Where the rest of one is compacted away, the broker returns
//! nothing, and a consumer asks for the same offset forever. So the proxy finds the next record.
//!
//! An empty page proves only that its segment has no further record that can be read from there. The
//! broker's files tell where to try next, so that no record is passed and no partition is scanned.
//!
//! Bound: the last [`REMEMBERED`] gaps of the partitions in a [`Table`]. Others are looked up again.
//!
//! The operator, backups and workers must notice lost records, so no gap is skipped for them. They ask where a
//! gap ends, with a `Consume` request at isolation level 255.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use rivven_broker_client::{Client, Partition, Reader, Transport};
use rivven_protocol::{MessageData, Request, Response};
use tokio::task::spawn_blocking;

use super::segments::{self, After};
use super::settings::Settings;
use super::skips::{Cause, Skips};
use super::table::Table;
use crate::log;
use crate::upstream::{Start, Upstream};

const REMEMBERED: usize = 16;
/// How often the end of a partition is looked up for consumers that wait there.
const END_MAX_AGE: Duration = Duration::from_secs(1);

/// What follows an offset without a record.
pub(super) enum Next {
    Record(u64),
    /// No record is before this offset, and none follows yet.
    End(u64),
}

pub(super) struct Gaps {
    /// The broker's data directory.
    data: Option<PathBuf>,
    /// By partition, and by whether aborted records count as gaps.
    known: Table<(Partition, bool), Known>,
    pub(super) skips: Skips,
}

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
    pub(super) fn new(data: Option<PathBuf>) -> Self {
        Self {
            data,
            known: Table::default(),
            skips: Skips::default(),
        }
    }

    /// Notes offsets without a committed record, and returns how far that is known to go on.
    pub(super) async fn pass_aborted(&self, partition: &Partition, offsets: Range<u64>) -> u64 {
        let mut known = self.known.lock((partition.clone(), true)).await;
        let end = known.end_of_gap(offsets.end).unwrap_or(offsets.end);
        known.remember(offsets.start..end);
        end
    }

    /// For an `offset` at which the broker has returned nothing.
    pub(super) async fn pass(
        &self,
        partition: &Partition,
        offset: u64,
        settings: &Settings,
        broker: &mut Upstream,
    ) -> Result<Next> {
        let mut known = self.known.lock((partition.clone(), false)).await;
        if let Some(next) = known.end_of_gap(offset) {
            return Ok(Next::Record(next));
        }
        let is_at_end =
            |(end, asked): (u64, Instant)| offset >= end && asked.elapsed() < END_MAX_AGE;
        if known.end.is_some_and(is_at_end) {
            return Ok(Next::End(offset));
        }
        let mut client = Client::new(Probe(broker));
        let bounds = client.bounds(partition).await?;
        known.end = Some((bounds.end, Instant::now()));
        let rest = offset.max(bounds.start)..bounds.end;
        if rest.is_empty() || rest == known.empty {
            return Ok(Next::End(offset.max(rest.end)));
        }
        let found = self.find(partition, rest.clone(), settings, &mut client);
        let Some(next) = found.await? else {
            known.empty = rest;
            return Ok(Next::End(bounds.end));
        };
        if next > rest.start {
            known.remember(rest.start..next);
        }
        Ok(if next > offset {
            Next::Record(next)
        } else {
            Next::End(offset)
        })
    }

    /// The first record in `rest`, whose end was read before.
    async fn find(
        &self,
        partition: &Partition,
        rest: Range<u64>,
        settings: &Settings,
        client: &mut Client<Probe<'_>>,
    ) -> Result<Option<u64>> {
        let (mut at, mut cause) = (rest.start, None);
        let found = loop {
            if let Some(first) = client.first_offset(partition, at).await? {
                break Some(first);
            }
            let Some(after) = self.after(partition, at).await? else {
                return search(partition, at..rest.end, client).await;
            };
            // What begins at the end or later is newer than the empty page, and so may be records before it.
            let next = after.indexed.or(after.next_segment);
            let next = next.filter(|next| *next < rest.end);
            // The last offset alone proves nothing, because the broker counts it before its write succeeds.
            let has_unread = after.next_segment.is_none() && at + 1 < rest.end;
            // An indexed offset is a marker's if no record follows it either.
            let is_damaged = match next.filter(|_| after.indexed.is_some()) {
                Some(indexed) => client.first_offset(partition, indexed).await?.is_some(),
                None => has_unread && !after.ends_with_marker,
            };
            if is_damaged {
                cause = Some(Cause::Damage);
            } else if next.is_some() && !after.ends_with_marker {
                cause = cause.or(Some(Cause::Absence));
            }
            match next {
                Some(next) => at = next,
                None => break None,
            }
        };
        let Some(cause) = cause else {
            return Ok(found);
        };
        if cause == Cause::Damage || !settings.of(&partition.topic).await?.is_compacted {
            // A record that has arrived meanwhile, or retention, would look like a loss.
            if let Some(first) = client.first_offset(partition, rest.start).await? {
                return Ok(Some(first));
            }
            let skipped = rest.start..found.unwrap_or(rest.end);
            self.skips.add(partition, skipped, cause);
        }
        Ok(found)
    }

    /// `None`: the proxy cannot read the broker's files.
    async fn after(&self, partition: &Partition, offset: u64) -> Result<Option<After>> {
        let (Some(data), partition) = (self.data.clone(), partition.clone()) else {
            return Ok(None);
        };
        let after = spawn_blocking(move || segments::after(&data, &partition, offset));
        Ok(after.await?.ok())
    }
}

/// Finds the first record by requests alone, which can take long.
async fn search(
    partition: &Partition,
    rest: Range<u64>,
    client: &mut Client<Probe<'_>>,
) -> Result<Option<u64>> {
    let mut reader = Reader::new(partition.clone(), rest.clone(), None);
    let found = reader.next(client, 1).await?.pop().map(|it| it.offset);
    let next = reader.too_large.first().copied().or(found);
    if let Some(next) = next.filter(|next| *next > rest.start) {
        log::limited(format_args!(
            "a consumer passes the offsets {}..{next} of {partition}, which have no record; the proxy cannot tell why, because --data-dir is not in the broker's data directory",
            rest.start
        ));
    }
    Ok(next)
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
