//! Finds the partitions of a sink, and the offset at which each starts.

use std::collections::{BTreeSet, HashSet};

use anyhow::Result;
use chrono::{DateTime, Utc};
use rivven_broker_client::{COMMITS_PER_FLUSH, Reader};

use super::entry::{Entry, StartOffset};
use super::last_delivered::LastDelivered;
use crate::broker::{Broker, Partition, check_topic_name};
use crate::status::Status;

pub(crate) async fn partitions(broker: &mut Broker, entry: &Entry) -> Result<Vec<Partition>> {
    let mut topics = BTreeSet::from_iter(broker.topics().await?);
    // The list lacks the topics that the login may not see. Asking for one by name shows the denial.
    let named = entry
        .topics
        .iter()
        .filter(|it| check_topic_name(it).is_ok());
    topics.extend(named.cloned());
    topics.retain(|topic| entry.reads(topic));
    broker.partitions_of(&topics).await
}

/// The offsets to read from, all committed. `start` applies where the group has none.
pub(crate) async fn offsets(
    broker: &mut Broker,
    entry: &Entry,
    partitions: Vec<Partition>,
    start: StartOffset,
    delivered: &LastDelivered,
    status: &Status,
) -> Result<Vec<(Partition, u64)>> {
    let group = entry.consumer_group.as_str();
    let mut offsets = Vec::new();
    let mut uncommitted = Vec::new();
    for partition in partitions {
        match broker.committed(group, &partition).await? {
            Some(offset) => offsets.push((partition, offset)),
            None => uncommitted.push(partition),
        }
    }
    // A partition that was added after the group started holds only newer records.
    let mut read_whole: HashSet<_> = offsets
        .iter()
        .map(|(partition, _)| partition.topic.clone())
        .collect();
    if let (StartOffset::Latest, Some(since)) = (start, entry.new_topics_since) {
        read_whole.extend(new_topics(broker, &uncommitted, since).await?);
    }
    for partition in uncommitted {
        let bounds = broker.bounds(&partition).await?;
        let offset = match start {
            StartOffset::Timestamp(time) => broker
                .offset_at(&partition, time.timestamp_millis())
                .await?
                // The record may be behind an open transaction, before which the partition ends.
                .map_or(bounds.end, |offset| offset.min(bounds.end))
                .max(bounds.start),
            StartOffset::Latest if !read_whole.contains(&partition.topic) => bounds.end,
            StartOffset::Latest | StartOffset::Earliest => bounds.start,
        };
        broker.commit(group, &partition, offset).await?;
        offsets.push((partition, offset));
    }
    for (partition, offset) in &mut offsets {
        *offset = delivered
            .resume(broker, status, group, partition, *offset)
            .await?;
    }
    // If a killed broker forgot the first offsets, `latest` would skip to a later end.
    if let Some((partition, offset)) = offsets.last()
        && *offset <= broker.bounds(partition).await?.end
    {
        for _ in 0..COMMITS_PER_FLUSH {
            broker.commit(group, partition, *offset).await?;
        }
    }
    Ok(offsets)
}

/// The topics without a record from before `since`. The broker does not tell when it created a topic.
async fn new_topics(
    broker: &mut Broker,
    partitions: &[Partition],
    since: DateTime<Utc>,
) -> Result<HashSet<String>> {
    let mut topics: HashSet<_> = partitions.iter().map(|it| it.topic.clone()).collect();
    for partition in partitions {
        if !topics.contains(&partition.topic) {
            continue;
        }
        let bounds = broker.bounds(partition).await?;
        let first = Reader::new(partition.clone(), bounds, None)
            .next(broker, 1)
            .await?;
        if first
            .iter()
            .any(|it| it.timestamp < since.timestamp_millis())
        {
            topics.remove(&partition.topic);
        }
    }
    Ok(topics)
}

pub(crate) async fn lag(broker: &mut Broker, entry: &Entry) -> Result<u64> {
    let mut lag = 0;
    for partition in partitions(broker, entry).await? {
        let committed = broker.committed(&entry.consumer_group, &partition).await?;
        let bounds = broker.bounds(&partition).await?;
        lag += rivven_contract::lag::of_partition(&bounds, committed);
    }
    Ok(lag)
}
