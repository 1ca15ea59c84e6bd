//! Reads a partition from one offset to another, across offsets at which the broker returns nothing.

use std::ops::Range;

use anyhow::Result;
use rivven_protocol::MessageData;

use crate::error::Refused;
use crate::requests::{Client, Transport};
use crate::topic::Partition;

/// The most records of one request.
const PAGE: usize = 1000;
/// The records to request when looking for any. Transaction markers count, but are not returned.
const PROBE: usize = 100;
/// The number of offsets that are tried one by one before a gap is searched.
const NEAR: u64 = 100;
/// After this many records that the broker cannot send, the partition counts as unreadable.
const MAX_TOO_LARGE: usize = 100;
/// Later than any record: the year 2248, in milliseconds.
const END_OF_TIME: i64 = 1 << 43;

/// A position in a partition.
#[non_exhaustive]
pub struct Reader {
    /// The partition that is read.
    pub partition: Partition,
    /// The offsets that are still to be read.
    pub rest: Range<u64>,
    /// The time of the last record before them, if it is known. It speeds up the search of a gap.
    pub timestamp: Option<i64>,
    /// The offsets of records that the broker accepted, but cannot send. They were passed.
    pub too_large: Vec<u64>,
    /// The number of offsets that were passed because the broker returned nothing there.
    pub unreadable: u64,
}

impl Reader {
    /// Starts at the first of `offsets`.
    pub fn new(partition: Partition, offsets: Range<u64>, timestamp: Option<i64>) -> Self {
        Self {
            partition,
            rest: offsets,
            timestamp,
            too_large: Vec::new(),
            unreadable: 0,
        }
    }

    /// At most `limit` further records, in order and each once. Returns none only at the end.
    pub async fn next(
        &mut self,
        client: &mut Client<impl Transport>,
        limit: usize,
    ) -> Result<Vec<MessageData>> {
        let mut count = limit.min(PAGE);
        while !self.rest.is_empty() {
            let at = self.rest.start;
            let mut page = match client.consume(&self.partition, at, count).await {
                Err(error)
                    if Refused::is_too_large(&error) && self.too_large.len() < MAX_TOO_LARGE =>
                {
                    self.too_large.push(at);
                    self.rest.start += 1;
                    continue;
                }
                page => page?,
            };
            if page.is_empty() {
                // Markers may have filled a small page, as the one that ends the gap of a rebuild.
                if count >= PROBE {
                    self.pass_gap(client).await?;
                }
                count = count.max(PROBE);
                continue;
            }
            page.truncate(limit);
            // After a kill, a broker may have written records again, all with offset 0.
            page.retain(|record| {
                let is_next = self.rest.contains(&record.offset);
                if is_next {
                    (self.rest.start, self.timestamp) = (record.offset + 1, Some(record.timestamp));
                }
                is_next
            });
            if !page.is_empty() {
                return Ok(page);
            }
            // All of them were written after the end.
            self.rest.start = self.rest.end;
        }
        Ok(Vec::new())
    }

    /// The broker counts an offset while it writes it, and assigns it again if that fails. So an
    /// offset is passed only if it is still assigned, and still unreadable after that.
    async fn pass_gap(&mut self, client: &mut Client<impl Transport>) -> Result<()> {
        let (at, next) = (self.rest.start, self.end_of_gap(client).await?);
        self.rest.end = client.bounds(&self.partition).await?.end.min(self.rest.end);
        if !self.is_readable(client, at).await? {
            self.rest.start = next.min(self.rest.end).max(at);
            self.unreadable += self.rest.start - at;
        }
        Ok(())
    }

    /// The next offset at which the broker returns records. It never reads beyond a segment, so it
    /// returns nothing where the last records of one are gone, as after a compaction.
    async fn end_of_gap(&self, client: &mut Client<impl Transport>) -> Result<u64> {
        let end = self.rest.end;
        let far = end.min(self.rest.start + NEAR);
        for offset in self.rest.start + 1..far {
            if self.is_readable(client, offset).await? {
                return Ok(offset);
            }
        }
        if far == end {
            return Ok(end);
        }
        let by_time = self.next_by_time(client).await.or_else(|error| {
            // The broker refuses to search a segment with a damaged record.
            error.downcast::<Refused>().map(|_| None)
        })?;
        // Aborted records are no gap: probes could miss a committed one between them.
        if by_time.is_some_and(|offset| offset < far) {
            return Ok(far);
        }
        let mut readable = by_time.filter(|offset| *offset < end);
        // Time does not find records of the same millisecond, or after the clock was set back.
        let steps = || {
            (0..u64::BITS)
                .map(|power| 1 << power)
                .filter(|step| *step <= end - far)
        };
        let mut probes: Vec<_> = steps()
            .flat_map(|step| [far + step - 1, end - step])
            .collect();
        probes.sort_unstable();
        for offset in probes {
            if readable.is_none() && self.is_readable(client, offset).await? {
                readable = Some(offset);
            }
        }
        let Some(mut readable) = readable else {
            return Ok(end);
        };
        // Its segment begins between the two.
        let mut silent = far - 1;
        while readable - silent > 1 {
            let middle = silent.midpoint(readable);
            if self.is_readable(client, middle).await? {
                readable = middle;
            } else {
                silent = middle;
            }
        }
        Ok(readable)
    }

    /// Finds the next record by bisecting time, which unlike probes cannot miss a short segment.
    async fn next_by_time(&self, client: &mut Client<impl Transport>) -> Result<Option<u64>> {
        let (mut early, mut late, mut found) = (self.timestamp.unwrap_or(0), END_OF_TIME, None);
        let mut time = early.saturating_add(1);
        while early < time && time < late {
            match client.offset_at(&self.partition, time).await? {
                Some(offset) if offset < self.rest.start => early = time,
                offset => (late, found) = (time, offset),
            }
            time = early.midpoint(late);
        }
        Ok(found)
    }

    async fn is_readable(&self, client: &mut Client<impl Transport>, offset: u64) -> Result<bool> {
        match client.consume(&self.partition, offset, PROBE).await {
            Err(error) if Refused::is_too_large(&error) => Ok(true),
            page => Ok(!page?.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rivven_protocol::{Request, Response};

    use super::*;

    /// The offset and time of each record, by segment. A record of an odd time is aborted.
    struct Log(Vec<Vec<(u64, i64)>>, u64);

    impl Transport for Log {
        const READS_COMMITTED: bool = true;

        async fn send(&mut self, _: Option<&Partition>, request: &Request) -> Result<Response> {
            let mut all = self.0.iter().flatten();
            Ok(match *request {
                Request::Consume {
                    offset,
                    max_messages,
                    ..
                } => {
                    let segment = self.0.iter().rfind(|segment| segment[0].0 <= offset);
                    let page = segment
                        .into_iter()
                        .flatten()
                        .filter(|(at, _)| *at >= offset);
                    let page = page
                        .take(max_messages as usize)
                        .filter(|(_, time)| time % 2 == 0);
                    let messages = page
                        .map(|(at, time)| MessageData::new(*at, "", *time))
                        .collect();
                    Response::Messages { messages }
                }
                Request::GetOffsetForTimestamp { timestamp_ms, .. } => {
                    Response::OffsetForTimestamp {
                        offset: all
                            .find(|(_, time)| *time >= timestamp_ms)
                            .map(|(at, _)| *at),
                    }
                }
                _ => Response::OffsetBounds {
                    earliest: 0,
                    latest: self.1,
                },
            })
        }
    }

    #[tokio::test]
    async fn no_record_is_missed_in_a_gap() {
        let far = 1 << 40;
        let one_committed = (0..3000).map(|at| {
            (
                at,
                if at == 1700 {
                    4
                } else {
                    3 + 2 * i64::from(at > 1700)
                },
            )
        });
        for (segments, expected) in [
            // No probe hits the segment in the middle.
            (
                vec![vec![(0, 2)], vec![(777_777, 4)], vec![(far, 6)]],
                vec![777_777, far],
            ),
            // Time does not help.
            (
                vec![vec![(0, 2)], vec![(far - 5, 2), (far, 2)]],
                vec![far - 5, far],
            ),
            (vec![one_committed.collect()], vec![1700]),
        ] {
            let end = segments.concat().last().unwrap().0 + 1;
            let (topic, mut client) = ("t".to_owned(), Client::new(Log(segments, end)));
            let mut reader = Reader::new(Partition { topic, index: 0 }, 1..end, None);
            let mut offsets = Vec::new();
            while let [record] = &reader.next(&mut client, 1).await.unwrap()[..] {
                offsets.push(record.offset);
            }
            assert_eq!(offsets, expected);
        }
    }
}
