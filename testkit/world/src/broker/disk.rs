//! What a fake broker stores, and how each request reads or changes it.

use std::collections::{BTreeMap, HashMap};

use rivven_protocol::{
    DeleteRecordsResult, MessageData, Request, Response, TopicConfigDescription, TopicConfigValue,
};

/// A topic's partition count and configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub partitions: u32,
    pub config: BTreeMap<String, String>,
}

/// The content of a volume.
#[derive(Clone, Default)]
pub struct Disk {
    /// The container that served last.
    pub(super) container: String,
    pub(super) topics: BTreeMap<String, Topic>,
    /// Records, by topic and partition. They stay when their topic is deleted.
    pub(super) logs: BTreeMap<(String, u32), PartitionLog>,
    pub(super) offsets: Offsets,
    /// The offsets that survive a kill. The broker flushes them at every 50th commit.
    pub(super) flushed: Offsets,
    commits: u64,
}

/// Committed offsets by group, topic and partition.
type Offsets = BTreeMap<(String, String, u32), u64>;

/// How many records a segment has.
const SEGMENT: u64 = 10;
/// How many bytes a record holds.
const RECORD: usize = 1000;

/// The files of a partition, and the offset below which records are hidden.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionLog {
    /// The offset and timestamp of each record.
    pub(super) records: Vec<(u64, i64)>,
    /// The key and the value of those records whose content matters, by offset.
    pub(super) contents: BTreeMap<u64, (&'static str, String)>,
    pub(super) next: u64,
    /// The first visible offset. The broker keeps it in memory only.
    pub(super) low: u64,
}

impl PartitionLog {
    pub(super) fn shown(&self) -> impl Iterator<Item = (u64, i64)> {
        self.records
            .iter()
            .copied()
            .filter(|(offset, _)| *offset >= self.low)
    }

    pub(super) fn first(&self) -> u64 {
        self.records
            .first()
            .map_or(self.next, |(offset, _)| *offset)
            .max(self.low)
    }

    fn delete_before(&mut self, offset: u64) {
        self.low = self.low.max(offset);
        let last = self.next.saturating_sub(1) / SEGMENT;
        self.records
            .retain(|(of, _)| of / SEGMENT == last || (of / SEGMENT + 1) * SEGMENT > offset);
    }
}

impl Disk {
    #[allow(clippy::too_many_lines, reason = "an arm for each request")]
    pub(super) fn serve(&mut self, request: Request) -> Response {
        let error = |message: String| Response::Error { message };
        match request {
            Request::Handshake {
                protocol_version, ..
            } => Response::HandshakeResult {
                server_version: protocol_version,
                compatible: true,
                message: String::new(),
            },
            Request::Ping => Response::Pong,
            Request::Publish { topic, .. } => {
                self.topics.entry(topic.clone()).or_insert_with(|| Topic {
                    partitions: 1,
                    config: defaults(),
                });
                let log = self.logs.entry((topic, 0)).or_default();
                log.records.push((log.next, 0));
                log.next += 1;
                Response::Published {
                    offset: log.next - 1,
                    partition: 0,
                }
            }
            Request::ListTopics => Response::Topics {
                topics: self.topics.keys().cloned().collect(),
            },
            Request::GetMetadata { topic } => match self.topics.get(&topic) {
                Some(found) => Response::Metadata {
                    name: topic,
                    partitions: found.partitions,
                },
                None => error(format!("Topic not found: {topic}")),
            },
            Request::DescribeTopicConfigs { topics } => {
                let value = |(key, value): (String, String)| {
                    (
                        key,
                        TopicConfigValue {
                            value,
                            is_default: false,
                            is_read_only: false,
                            is_sensitive: false,
                        },
                    )
                };
                let describe = |topic: String| {
                    let config = self
                        .topics
                        .get(&topic)
                        .map_or_else(defaults, |found| found.config.clone());
                    TopicConfigDescription {
                        topic,
                        configs: config.into_iter().map(value).collect(),
                    }
                };
                Response::TopicConfigsDescribed {
                    configs: topics.into_iter().map(describe).collect(),
                }
            }
            Request::CreateTopic { name, .. } if self.topics.contains_key(&name) => {
                error(format!("Topic '{name}' already exists"))
            }
            Request::CreateTopic { name, partitions } => {
                let partitions = partitions.unwrap_or(1);
                self.logs
                    .iter_mut()
                    .filter(|((topic, _), _)| *topic == name)
                    .for_each(|(_, log)| log.low = 0);
                self.topics.insert(
                    name.clone(),
                    Topic {
                        partitions,
                        config: defaults(),
                    },
                );
                Response::TopicCreated { name, partitions }
            }
            Request::CreatePartitions {
                topic,
                new_partition_count,
                ..
            } => match self.topics.get_mut(&topic) {
                Some(found) if new_partition_count > found.partitions => {
                    found.partitions = new_partition_count;
                    Response::PartitionsCreated {
                        topic,
                        new_partition_count,
                    }
                }
                Some(_) => {
                    error("INVALID_PARTITIONS: New partition count must be greater".to_owned())
                }
                None => error(format!("Topic not found: {topic}")),
            },
            Request::AlterTopicConfig { topic, configs } => match self.topics.get_mut(&topic) {
                Some(found) => {
                    let changed_count = configs.len();
                    found.config.extend(
                        configs
                            .into_iter()
                            .map(|e| (e.key, e.value.unwrap_or_default())),
                    );
                    Response::TopicConfigAltered {
                        topic,
                        changed_count,
                    }
                }
                None => error(format!("Topic not found: {topic}")),
            },
            Request::DeleteTopic { name } => match self.topics.remove(&name) {
                Some(_) => Response::TopicDeleted,
                None => error(format!("Topic not found: {name}")),
            },
            Request::GetOffsetBounds { topic, partition } => {
                let log = self.logs.entry((topic, partition)).or_default();
                Response::OffsetBounds {
                    earliest: log.first(),
                    latest: log.next,
                }
            }
            Request::GetOffsetForTimestamp {
                topic,
                partition,
                timestamp_ms,
            } => {
                // The search includes hidden records.
                let log = self.logs.entry((topic, partition)).or_default();
                let found = log.records.iter().find(|(_, at)| *at >= timestamp_ms);
                Response::OffsetForTimestamp {
                    offset: found.map(|(offset, _)| *offset),
                }
            }
            Request::Consume {
                topic,
                partition,
                offset,
                max_messages,
                ..
            } => {
                let log = self.logs.entry((topic, partition)).or_default();
                let read = log
                    .shown()
                    .filter(|(of, _)| *of >= offset)
                    .take(max_messages as usize);
                let message = |(offset, timestamp)| MessageData {
                    offset,
                    partition,
                    key: log.contents.get(&offset).map(|(key, _)| (*key).into()),
                    value: match log.contents.get(&offset) {
                        Some((_, value)) => value.clone().into(),
                        None => vec![0; RECORD].into(),
                    },
                    timestamp,
                    headers: Vec::new(),
                };
                Response::Messages {
                    messages: read.map(message).collect(),
                }
            }
            Request::DeleteRecords {
                topic,
                partition_offsets,
            } => {
                let delete = |(partition, offset): (u32, u64)| {
                    let log = self.logs.entry((topic.clone(), partition)).or_default();
                    let beyond = offset > log.next;
                    if !beyond {
                        log.delete_before(offset);
                    }
                    let error = beyond.then(|| "OFFSET_OUT_OF_RANGE".to_owned());
                    DeleteRecordsResult {
                        partition,
                        low_watermark: log.first(),
                        error,
                    }
                };
                let results = partition_offsets.into_iter().map(delete).collect();
                Response::RecordsDeleted { topic, results }
            }
            other => self.serve_group(other),
        }
    }

    fn serve_group(&mut self, request: Request) -> Response {
        match request {
            Request::CommitOffset {
                consumer_group,
                topic,
                partition,
                offset,
            } => {
                self.offsets
                    .insert((consumer_group, topic, partition), offset);
                self.commits += 1;
                if self.commits.is_multiple_of(50) {
                    self.flushed = self.offsets.clone();
                }
                Response::OffsetCommitted
            }
            Request::GetOffset {
                consumer_group,
                topic,
                partition,
            } => Response::Offset {
                offset: self
                    .offsets
                    .get(&(consumer_group, topic, partition))
                    .copied(),
            },
            Request::DescribeGroup { consumer_group } => {
                let mut offsets = HashMap::<String, HashMap<u32, u64>>::new();
                for ((group, topic, partition), offset) in &self.offsets {
                    if *group == consumer_group {
                        offsets
                            .entry(topic.clone())
                            .or_default()
                            .insert(*partition, *offset);
                    }
                }
                Response::GroupDescription {
                    consumer_group,
                    offsets,
                }
            }
            other => Response::Error {
                message: format!("not modelled: {other:?}"),
            },
        }
    }
}

/// The configuration that the released broker reports for an unconfigured topic.
pub fn defaults() -> BTreeMap<String, String> {
    [
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("max.message.bytes", "1048576"),
        ("min.insync.replicas", "1"),
        ("retention.bytes", "-1"),
        ("retention.ms", "604800000"),
        ("segment.bytes", "1073741824"),
        ("segment.ms", "604800000"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}
