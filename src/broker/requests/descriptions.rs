//! Requests that describe topics and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rivven_fsm::cluster::{ELSEWHERE, Partition};
use rivven_protocol::{MAX_NAME_LEN, PartitionMetadata, Request as Wire, Response, TopicMetadata};

use super::request::Request;
use crate::broker::error::Error;
use crate::broker::topic_config::{self, MIN_INSYNC_REPLICAS};
use crate::broker::wire::connection::{Connection, unexpected};

/// The protocol allows 10 000 entries in a list and 10 MiB in a response.
const TOPICS_PER_REQUEST: usize = 1_000;
/// The limit per cluster. With non-empty node ids, more do not fit into a metadata response.
pub(in crate::broker) const MAX_PARTITIONS: usize = 100_000;

/// A topic as a broker reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicState {
    /// Number of partitions.
    pub partitions: u32,
    /// The smallest replica count of any partition, if brokers replicate.
    pub replication: Option<u32>,
    /// The smallest ISR size of any partition, if brokers replicate.
    pub in_sync: Option<u32>,
    /// The number of records, if the broker reports it.
    pub records: Option<u64>,
    /// Configuration, with the broker's keys.
    pub config: Arc<BTreeMap<String, String>>,
}

/// Configurations by topic. Most topics have one of a few, and there may be thousands of topics.
pub(in crate::broker) type Configs = BTreeMap<String, Arc<BTreeMap<String, String>>>;

pub(in crate::broker) fn intern<T: Ord>(known: &mut BTreeSet<Arc<T>>, value: Arc<T>) -> Arc<T> {
    if let Some(same) = known.get(&value) {
        return Arc::clone(same);
    }
    known.insert(Arc::clone(&value));
    value
}

/// Describes one topic. Yields `None` if it does not exist.
pub(in crate::broker) struct DescribeTopic<'a> {
    pub(in crate::broker) topic: &'a str,
    /// True if the brokers replicate, so that cluster metadata is available.
    pub(in crate::broker) replicates: bool,
}

impl Request for DescribeTopic<'_> {
    type Answer = Option<TopicState>;
    const OPERATION: &'static str = "describe_topic";
    const REPEATABLE: bool = true;

    /// Requests topic and configuration concurrently. The configuration is used only if the topic
    /// exists, because the broker returns defaults for an unknown topic (observed on 0.0.22).
    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        let name = [self.topic.to_owned()];
        let (found, configs) =
            tokio::join!(self.find(connection), describe_configs(connection, &name));
        let Some(found) = found? else { return Ok(None) };
        Ok(Some(TopicState {
            config: config_of(self.topic, &mut configs?)?,
            ..found
        }))
    }
}

impl DescribeTopic<'_> {
    /// The topic without its configuration.
    async fn find(&self, connection: &Connection) -> Result<Option<TopicState>, Error> {
        if self.replicates {
            let topics = metadata(connection, vec![self.topic.to_owned()]).await?;
            return Ok(topics
                .iter()
                .find(|found| found.name == self.topic)
                .map(state_of));
        }
        match connection
            .exchange(Wire::GetMetadata {
                topic: self.topic.to_owned(),
            })
            .await
        {
            Ok(Response::Metadata { partitions, .. }) => Ok(Some(TopicState {
                partitions,
                replication: None,
                in_sync: None,
                records: None,
                config: Arc::default(),
            })),
            Ok(other) => Err(unexpected("metadata", &other)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }
}

pub(in crate::broker) struct ListTopics;

impl Request for ListTopics {
    type Answer = Vec<String>;
    const OPERATION: &'static str = "list_topics";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        match connection.exchange(Wire::ListTopics).await? {
            Response::Topics { topics } => Ok(topics),
            other => Err(unexpected("list_topics", &other)),
        }
    }
}

/// Describes all topics of brokers that replicate.
pub(in crate::broker) struct DescribeTopics;

impl Request for DescribeTopics {
    type Answer = Vec<(String, TopicState)>;
    const OPERATION: &'static str = "list_topics";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        // Drop the large metadata before the next request, which the broker may stall.
        let (names, states) = {
            let topics = metadata(connection, Vec::new()).await?;
            (
                names_of(&topics),
                topics.iter().map(state_of).collect::<Vec<_>>(),
            )
        };
        let mut configs = describe_configs(connection, &names).await?;
        let with_config = |(name, state): (String, TopicState)| {
            let config = config_of(&name, &mut configs)?;
            Ok((name, TopicState { config, ..state }))
        };
        names.into_iter().zip(states).map(with_config).collect()
    }
}

pub(in crate::broker) struct DescribeConfigs(pub(in crate::broker) Vec<String>);

impl Request for DescribeConfigs {
    type Answer = Configs;
    const OPERATION: &'static str = "describe_configs";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        describe_configs(connection, &self.0).await
    }
}

pub(in crate::broker) struct DescribePartitions<'a> {
    /// Maps a node id to a broker ordinal.
    pub(in crate::broker) ordinal: &'a (dyn Fn(&str) -> Option<u32> + Sync),
}

impl Request for DescribePartitions<'_> {
    type Answer = Vec<Partition>;
    const OPERATION: &'static str = "describe_partitions";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        // Drop the large metadata before the next request, which the broker may stall.
        let (names, mut partitions) = {
            let topics = metadata(connection, Vec::new()).await?;
            let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
            if count > MAX_PARTITIONS {
                return Err(Error::Protocol(format!(
                    "{count} partitions, but the limit is {MAX_PARTITIONS}"
                )));
            }
            let partitions: Vec<_> = topics
                .iter()
                .flat_map(|topic| partitions_of(topic, self.ordinal))
                .collect();
            (names_of(&topics), partitions)
        };
        let configs = describe_configs(connection, &names).await?;
        for partition in &mut partitions {
            let minimum = configs
                .get(&*partition.topic)
                .and_then(|config| config.get(MIN_INSYNC_REPLICAS)?.parse().ok());
            let missing = || {
                Error::protocol(format!(
                    "{MIN_INSYNC_REPLICAS} of {} is missing",
                    partition.topic
                ))
            };
            partition.min_in_sync = minimum.ok_or_else(missing)?;
        }
        Ok(partitions)
    }
}

/// Asks whether a partition still has this leader, these replicas and these replicas in sync.
pub(in crate::broker) struct ComparePartition<'a> {
    pub(in crate::broker) observed: &'a Partition,
    /// Maps a node id to a broker ordinal.
    pub(in crate::broker) ordinal: &'a (dyn Fn(&str) -> Option<u32> + Sync),
}

impl Request for ComparePartition<'_> {
    type Answer = bool;
    const OPERATION: &'static str = "describe_partitions";
    const REPEATABLE: bool = true;

    async fn send(&self, connection: &Connection) -> Result<Self::Answer, Error> {
        let topics = metadata(connection, vec![self.observed.topic.to_string()]).await?;
        let mut partitions = topics
            .iter()
            .flat_map(|topic| partitions_of(topic, self.ordinal));
        let min_in_sync = self.observed.min_in_sync;
        Ok(partitions.any(|current| {
            Partition {
                min_in_sync,
                ..current
            } == *self.observed
        }))
    }
}

/// The partitions of a topic, without its `min.insync.replicas`.
fn partitions_of(topic: &TopicMetadata, ordinal: &dyn Fn(&str) -> Option<u32>) -> Vec<Partition> {
    let name: Arc<str> = topic.name.as_str().into();
    let broker = |node: &String| ordinal(node).unwrap_or(ELSEWHERE);
    let partition = |partition: &PartitionMetadata| {
        // Deduplicate in order, because the first in-sync replica is the preferred leader.
        let mut seen = BTreeSet::new();
        let replicas: Vec<&String> = partition
            .replicas
            .iter()
            .filter(|node| seen.insert(*node))
            .collect();
        let in_sync = replicas
            .iter()
            .filter(|node| partition.isr.contains(node))
            .map(|node| broker(node))
            .collect();
        Partition {
            topic: Arc::clone(&name),
            id: partition.partition,
            leader: partition
                .leader
                .as_ref()
                .filter(|_| !partition.offline)
                .map(broker),
            replicas: replicas.into_iter().map(broker).collect(),
            in_sync,
            min_in_sync: 0,
        }
    };
    topic.partitions.iter().map(partition).collect()
}

/// Metadata of these topics, or of all if none is named.
async fn metadata(
    connection: &Connection,
    topics: Vec<String>,
) -> Result<Vec<TopicMetadata>, Error> {
    match connection
        .exchange(Wire::GetClusterMetadata { topics })
        .await?
    {
        Response::ClusterMetadata { topics, .. } => {
            match topics.iter().find(|topic| topic.name.len() > MAX_NAME_LEN) {
                Some(topic) => Err(Error::Protocol(format!(
                    "a topic whose name has {} bytes",
                    topic.name.len()
                ))),
                None => Ok(topics),
            }
        }
        other => Err(unexpected("cluster metadata", &other)),
    }
}

fn names_of(topics: &[TopicMetadata]) -> Vec<String> {
    topics.iter().map(|topic| topic.name.clone()).collect()
}

async fn describe_configs(connection: &Connection, topics: &[String]) -> Result<Configs, Error> {
    let (mut all, mut known) = (Configs::new(), BTreeSet::new());
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        match connection
            .exchange(Wire::DescribeTopicConfigs {
                topics: topics.to_vec(),
            })
            .await?
        {
            Response::TopicConfigsDescribed { configs } => {
                all.extend(configs.into_iter().map(|described| {
                    let entries = described
                        .configs
                        .into_iter()
                        .map(|(key, entry)| (key, entry.value));
                    let entries = entries.filter(|(key, value)| topic_config::is_known(key, value));
                    (
                        described.topic,
                        intern(&mut known, Arc::new(entries.collect())),
                    )
                }));
            }
            other => return Err(unexpected("topic configurations", &other)),
        }
    }
    Ok(all)
}

fn config_of(topic: &str, configs: &mut Configs) -> Result<Arc<BTreeMap<String, String>>, Error> {
    configs
        .remove(topic)
        .ok_or_else(|| Error::protocol(format!("the configuration of {topic} is missing")))
}

/// The topic without its configuration.
fn state_of(topic: &TopicMetadata) -> TopicState {
    let least = |count: fn(&PartitionMetadata) -> usize| {
        let counts = topic
            .partitions
            .iter()
            .map(|partition| u32::try_from(count(partition)).unwrap_or(u32::MAX));
        counts.min()
    };
    TopicState {
        partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
        replication: least(|partition| partition.replicas.len()),
        in_sync: least(|partition| partition.isr.len()),
        records: None,
        config: Arc::default(),
    }
}
