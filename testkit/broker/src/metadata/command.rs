//! The commands that change metadata, in the JSON shapes of the released broker's
//! `/api/v1/propose`.
//!
//! What is marked "Extension" exists only in this broker, and the operator never sends it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId {
    /// The topic.
    pub topic: String,
    /// The partition's index within the topic.
    pub partition: u32,
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

/// What a topic is created with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfig {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of replicas per partition.
    pub replication_factor: u16,
    /// The retention time. It is stored and reported, but not enforced.
    #[serde(default = "week")]
    pub retention_ms: u64,
    /// The segment size. It is stored and reported, but not enforced.
    #[serde(default = "gibibyte")]
    pub segment_bytes: u64,
    /// In-sync replicas that a publish needs, unless `config` overrides it.
    #[serde(default = "one")]
    pub min_isr: u16,
    /// The configuration keys that were set explicitly.
    #[serde(default)]
    pub config: BTreeMap<String, String>,
}

fn week() -> u64 {
    604_800_000
}

fn gibibyte() -> u64 {
    1_073_741_824
}

fn one() -> u16 {
    1
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The broker's node id.
    pub id: String,
    /// A display name.
    #[serde(default)]
    pub name: Option<String>,
    /// The broker's rack.
    #[serde(default)]
    pub rack: Option<String>,
    /// The address for clients.
    pub client_addr: String,
    /// The address for other brokers.
    pub cluster_addr: String,
    /// The broker's version.
    #[serde(default)]
    pub version: String,
    /// Holds the values of [`NodeInfo::disk`] and [`NodeInfo::incarnation`].
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
}

impl NodeInfo {
    /// The random id of the data directory. A different id means different data.
    pub fn disk(&self) -> &str {
        self.tags.get("disk").map_or("", String::as_str)
    }

    /// The random id of one run of the process.
    pub fn incarnation(&self) -> &str {
        self.tags.get("incarnation").map_or("", String::as_str)
    }
}

/// A change of the metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Creates a topic; the first replica of each partition leads.
    CreateTopic {
        config: TopicConfig,
        partition_assignments: Vec<Vec<String>>,
    },
    /// Removes a topic and its records.
    DeleteTopic { name: String },
    /// Sets some keys of a topic's configuration.
    UpdateTopicConfig {
        name: String,
        config: BTreeMap<String, String>,
    },
    /// Extension: sets some keys and resets others to their defaults, in one step.
    AlterTopicConfig {
        name: String,
        changes: BTreeMap<String, Option<String>>,
    },
    /// Adds partitions.
    AddPartitions {
        topic: String,
        new_assignments: Vec<Vec<String>>,
    },
    /// Makes any node the leader. The epoch must exceed the partition's current epoch.
    UpdatePartitionLeader {
        partition: PartitionId,
        leader: String,
        epoch: u64,
        /// Extension: refuses a node that is not in sync.
        #[serde(default)]
        protects_isr: bool,
    },
    /// Sets the in-sync set. The epoch must not be below the partition's current epoch.
    UpdatePartitionIsr {
        partition: PartitionId,
        isr: BTreeSet<String>,
        leader_epoch: u64,
        /// Extension: the partition version that the proposer saw. Any other version refuses the proposal.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        version: Option<u64>,
    },
    /// Extension: leaves a partition without a leader, because no in-sync replica is alive.
    TakePartitionOffline { partition: PartitionId, epoch: u64 },
    /// Sets the replicas. Only the leader stays in sync. If it is dropped, the first replica leads.
    ReassignPartition {
        partition: PartitionId,
        replicas: Vec<String>,
        /// Extension: keeps the remaining replicas in sync, and refuses to drop the last one.
        #[serde(default)]
        protects_isr: bool,
    },
    /// Registers a broker that has started.
    RegisterNode { info: NodeInfo },
    /// Removes a broker's registration.
    DeregisterNode { node_id: String },
    /// Extension: commits a consumer group's offset.
    CommitOffset {
        group: String,
        partition: PartitionId,
        offset: u64,
    },
    /// Extension: deletes a consumer group.
    DeleteGroup { group: String },
    /// Does nothing.
    Noop,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Success,
    TopicCreated {
        name: String,
        partitions: u32,
    },
    TopicDeleted {
        name: String,
    },
    PartitionLeaderUpdated {
        partition: PartitionId,
        leader: String,
    },
    IsrUpdated {
        partition: PartitionId,
        isr: BTreeSet<String>,
    },
    NodeRegistered {
        node_id: String,
    },
    NodeDeregistered {
        node_id: String,
    },
    Error {
        message: String,
    },
}

impl Outcome {
    pub(crate) fn error(message: impl Into<String>) -> Self {
        Self::Error {
            message: message.into(),
        }
    }
}
