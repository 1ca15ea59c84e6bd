//! Reads a partition from one offset to another, across offsets at which the broker returns nothing.

use std::ops::Range;

use anyhow::{Result, ensure};
use rivven_protocol::MessageData;

use crate::error::Refused;
use crate::requests::{Client, PROBE, Transport};
use crate::topic::Partition;

/// The most records of one request.
const PAGE: usize = 1000;
/// The number of offsets that are tried one by one before a gap is searched.
const NEAR: u64 = 1000;
/// So many are tried one by one where time is no guide, which takes some minutes.
const FAR: u64 = 1_000_000;
/// After this many records that the broker cannot send, the partition counts as unreadable.
const MAX_TOO_LARGE: usize = 100;
/// Later than any record: the year 2248, in milliseconds.
const END_OF_TIME: i64 = 1 << 43;

/// A position in a partition.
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
        if client.first_offset(&self.partition, at).await?.is_none() {
            self.rest.start = next.min(self.rest.end).max(at);
            self.unreadable += self.rest.start - at;
        }
        Ok(())
    }

    /// The next offset at which the broker returns records. It never reads beyond a segment, so it
    /// returns nothing where the last records of one are gone, as after a compaction.
    async fn end_of_gap(&self, client: &mut Client<impl Transport>) -> Result<u64> {
        let Range { start, end } = self.rest;
        let proven = client.end_of_gap(&self.partition, start).await?;
        if let Some(next) = proven.filter(|next| *next > start) {
            return Ok(next);
        }
        let far = end.min(start + NEAR);
        let near = self.first_readable(client, start + 1..far).await?;
        if near.is_some() || far == end {
            return Ok(near.unwrap_or(end));
        }
        let by_time = match self.next_by_time(client).await {
            // The broker refuses to search a segment with a damaged record.
            Err(error) if error.is::<Refused>() => None,
            found => Some(found?.map_or(end, |offset| offset.min(end))),
        };
        match by_time {
            // Aborted records are no gap, and a committed one can be between them.
            Some(next) if next <= far => return Ok(far),
            Some(next) if !self.has_hidden_record(client, far..next).await? => return Ok(next),
            _ => {}
        }
        let tried = far..end.min(far + FAR);
        let found = self.first_readable(client, tried.clone()).await?;
        ensure!(
            found.is_some() || tried.end == end,
            Refused(format!(
                "{} has no record at the offsets {start}..{}, and its timestamps do not show where the next one is: read it through a current rivven-proxy, which finds it in the broker's files",
                self.partition, tried.end
            ))
        );
        Ok(found.unwrap_or(end))
    }

    async fn first_readable(
        &self,
        client: &mut Client<impl Transport>,
        offsets: Range<u64>,
    ) -> Result<Option<u64>> {
        for offset in offsets {
            if client
                .first_offset(&self.partition, offset)
                .await?
                .is_some()
            {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }

    /// Whether probes find a record that time did not, as after the clock was set back.
    async fn has_hidden_record(
        &self,
        client: &mut Client<impl Transport>,
        gap: Range<u64>,
    ) -> Result<bool> {
        let steps = (0..u64::BITS).map(|power| 1 << power);
        for step in steps.take_while(|step| *step <= gap.end - gap.start) {
            for offset in [gap.end - step, gap.start + step - 1] {
                let first = client.first_offset(&self.partition, offset).await?;
                if first.is_some_and(|first| first < gap.end) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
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
            // The clock was set back, and no probe hits the segment in the middle.
            (
                vec![
                    vec![(0, 90)],
                    vec![(7777, 2)],
                    vec![(19_995, 4), (20_000, 4)],
                ],
                vec![7777, 19_995, 20_000],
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

    #[tokio::test]
    async fn a_gap_that_cannot_be_proven_empty_is_not_passed() {
        let (topic, end) = ("t".to_owned(), 1 << 40);
        let mut client = Client::new(Log(vec![vec![(0, 90)], vec![(end - 1, 2)]], end));
        let mut reader = Reader::new(Partition { topic, index: 0 }, 1..end, None);
        let error = reader.next(&mut client, 1).await.unwrap_err();
        assert!(error.to_string().contains("timestamps do not show"));
        assert_eq!(reader.rest, 1..end);
    }
}
