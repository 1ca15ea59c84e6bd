//! The requests about topics, records and offsets.

use std::ops::Range;

use anyhow::{Result, bail};
use rivven_protocol::{BatchRecord, MessageData, Request, Response};

use crate::error::{Denied, Refused};
use crate::topic::Partition;

/// The released broker writes offsets to disk only at every 50th commit, of any group.
pub const COMMITS_PER_FLUSH: usize = 50;
/// The error for a response of the wrong type.
pub const UNEXPECTED: &str =
    "the broker sent an unexpected response: use a supported broker version";
/// An isolation level that asks our proxy where a gap ends. It answers with `OffsetBounds`, between which
/// it has proven that the client gets no record. A broker, or an older proxy that still runs, returns an
/// empty page.
pub const END_OF_GAP: u8 = u8::MAX;
/// The records to request when looking for any. Transaction markers count, but are not returned.
pub(crate) const PROBE: usize = 100;

/// Chooses the connection for a request, and decides whether to retry it.
pub trait Transport {
    /// Whether reads leave out the records of aborted transactions.
    const READS_COMMITTED: bool;

    /// Sends a request. `partition` is the one whose leader must get it.
    fn send(
        &mut self,
        partition: Option<&Partition>,
        request: &Request,
    ) -> impl Future<Output = Result<Response>> + Send;
}

/// Sends typed requests. An error response becomes [`Denied`] or [`Refused`].
pub struct Client<T> {
    /// What carries the requests.
    pub transport: T,
}

impl<T: Transport> Client<T> {
    /// Creates a client without sending anything.
    pub fn new(transport: T) -> Self {
        Self { transport }
    }

    /// Sends any request.
    pub async fn request(&mut self, to: Option<&Partition>, request: Request) -> Result<Response> {
        match Denied::check(self.transport.send(to, &request).await?)? {
            Response::Error { message } => bail!(Refused(message)),
            response => Ok(response),
        }
    }

    /// The names of all topics on which the login has a right, sorted.
    pub async fn topics(&mut self) -> Result<Vec<String>> {
        let Response::Topics { mut topics } = self.request(None, Request::ListTopics).await? else {
            bail!(UNEXPECTED)
        };
        topics.sort();
        Ok(topics)
    }

    /// The number of partitions of a topic.
    pub async fn partitions(&mut self, topic: &str) -> Result<u32> {
        let topic = topic.to_owned();
        match self.request(None, Request::GetMetadata { topic }).await? {
            Response::Metadata { partitions, .. } => Ok(partitions),
            _ => bail!(UNEXPECTED),
        }
    }

    /// Creates a topic.
    pub async fn create_topic(&mut self, name: &str, partitions: u32) -> Result<()> {
        let (name, partitions) = (name.to_owned(), Some(partitions));
        let request = Request::CreateTopic { name, partitions };
        self.request(None, request).await.map(drop)
    }

    /// From the first offset of a partition to the one that the next record gets.
    pub async fn bounds(&mut self, partition: &Partition) -> Result<Range<u64>> {
        let request = Request::GetOffsetBounds {
            topic: partition.topic.clone(),
            partition: partition.index,
        };
        match self.request(Some(partition), request).await? {
            Response::OffsetBounds { earliest, latest } => Ok(earliest..latest),
            _ => bail!(UNEXPECTED),
        }
    }

    /// The offset of the first record at or after a time. The broker also finds deleted records.
    pub async fn offset_at(&mut self, partition: &Partition, millis: i64) -> Result<Option<u64>> {
        let request = Request::GetOffsetForTimestamp {
            topic: partition.topic.clone(),
            partition: partition.index,
            timestamp_ms: millis,
        };
        match self.request(Some(partition), request).await? {
            Response::OffsetForTimestamp { offset } => Ok(offset),
            _ => bail!(UNEXPECTED),
        }
    }

    /// One page of at most `count` records, and about 4 KiB for each. It can be empty although
    /// records follow: see [`Reader`](crate::Reader).
    pub async fn consume(
        &mut self,
        partition: &Partition,
        offset: u64,
        mut count: usize,
    ) -> Result<Vec<MessageData>> {
        loop {
            let request = Request::Consume {
                topic: partition.topic.clone(),
                partition: partition.index,
                offset,
                max_messages: count.try_into()?,
                isolation_level: T::READS_COMMITTED.then_some(1),
                max_wait_ms: None,
            };
            match self.request(Some(partition), request).await {
                Ok(Response::Messages { messages }) => return Ok(messages),
                Err(error) if count > 1 && Refused::is_too_large(&error) => count /= 2,
                other => return other.and_then(|_| bail!(UNEXPECTED)),
            }
        }
    }

    /// The offset of the first record that a read at `offset` returns, or that is too large for it.
    pub async fn first_offset(&mut self, of: &Partition, offset: u64) -> Result<Option<u64>> {
        match self.consume(of, offset, PROBE).await {
            Err(error) if Refused::is_too_large(&error) => Ok(Some(offset)),
            page => Ok(page?.first().map(|record| record.offset)),
        }
    }

    /// Where a gap ends, if a proxy knows it.
    pub(crate) async fn end_of_gap(&mut self, of: &Partition, offset: u64) -> Result<Option<u64>> {
        let request = Request::Consume {
            topic: of.topic.clone(),
            partition: of.index,
            offset,
            max_messages: 0,
            isolation_level: Some(END_OF_GAP),
            max_wait_ms: None,
        };
        match self.request(Some(of), request).await {
            Ok(Response::OffsetBounds { latest, .. }) => Ok(Some(latest)),
            Err(error) if !error.is::<Refused>() => Err(error),
            _ => Ok(None),
        }
    }

    /// Writes records, and returns the offset of the first.
    pub async fn publish(&mut self, to: &Partition, records: Vec<BatchRecord>) -> Result<u64> {
        let count = records.len();
        let request = Request::PublishBatch {
            topic: to.topic.clone(),
            partition: Some(to.index),
            records,
            leader_epoch: None,
        };
        match self.request(Some(to), request).await? {
            Response::PublishedBatch {
                base_offset,
                record_count,
                ..
            } if record_count as usize == count => Ok(base_offset),
            _ => bail!(UNEXPECTED),
        }
    }

    /// The offset that a group has committed.
    pub async fn committed(&mut self, group: &str, partition: &Partition) -> Result<Option<u64>> {
        let request = Request::GetOffset {
            consumer_group: group.to_owned(),
            topic: partition.topic.clone(),
            partition: partition.index,
        };
        match self.request(Some(partition), request).await? {
            Response::Offset { offset } => Ok(offset),
            _ => bail!(UNEXPECTED),
        }
    }

    /// Commits an offset for a group.
    pub async fn commit(&mut self, group: &str, partition: &Partition, offset: u64) -> Result<()> {
        let request = Request::CommitOffset {
            consumer_group: group.to_owned(),
            topic: partition.topic.clone(),
            partition: partition.index,
            offset,
        };
        match self.request(Some(partition), request).await? {
            Response::OffsetCommitted => Ok(()),
            _ => bail!(UNEXPECTED),
        }
    }
}
