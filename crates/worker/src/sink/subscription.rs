//! Finds the partitions of a sink, and the offset at which each starts.

use std::collections::{BTreeSet, HashSet};

use anyhow::Result;
use rivven_broker_client::COMMITS_PER_FLUSH;

use super::delivered::Delivered;
use super::entry::{Entry, StartOffset};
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
    group: &str,
    partitions: Vec<Partition>,
    start: StartOffset,
    (delivered, status): (&Delivered, &Status),
) -> Result<Vec<(Partition, u64)>> {
    let (mut offsets, mut uncommitted) = (Vec::new(), Vec::new());
    for partition in partitions {
        match broker.committed(group, &partition).await? {
            Some(offset) => offsets.push((partition, offset)),
            None => uncommitted.push(partition),
        }
    }
    let started: HashSet<_> = offsets
        .iter()
        .map(|(partition, _)| partition.topic.clone())
        .collect();
    for partition in uncommitted {
        let bounds = broker.bounds(&partition).await?;
        let offset = match start {
            StartOffset::Timestamp(time) => broker
                .offset_at(&partition, time.timestamp_millis())
                .await?
                // The record may be behind an open transaction, before which the partition ends.
                .map_or(bounds.end, |offset| offset.min(bounds.end))
                .max(bounds.start),
            StartOffset::Latest if !started.contains(&partition.topic) => bounds.end,
            // A partition that was added after the group started holds only newer records.
            StartOffset::Latest | StartOffset::Earliest => bounds.start,
        };
        broker.commit(group, &partition, offset).await?;
        offsets.push((partition, offset));
    }
    for (partition, offset) in &mut offsets {
        *offset = delivered
            .resume(broker, status, (group, partition), *offset)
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

pub(crate) async fn lag(broker: &mut Broker, entry: &Entry) -> Result<u64> {
    let mut lag = 0;
    for partition in partitions(broker, entry).await? {
        let committed = broker.committed(&entry.consumer_group, &partition).await?;
        let bounds = broker.bounds(&partition).await?;
        lag += bounds
            .end
            .saturating_sub(committed.unwrap_or(0).max(bounds.start));
    }
    Ok(lag)
}
