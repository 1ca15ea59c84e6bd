//! `RivvenTopic`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use rivven_fsm::Phase;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::common::{ClusterRef, default_is_empty_object, defaults, is_false};
use super::status_fields::status;

/// A topic of a RivvenCluster.
#[allow(
    clippy::duplicated_attributes,
    reason = "the columns of two tables repeat a word"
)]
#[serde_with::skip_serializing_none]
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "rivven.io",
    version = "v1alpha1",
    kind = "RivvenTopic",
    doc = "A topic of a RivvenCluster.",
    namespaced,
    status = "RivvenTopicStatus",
    shortname = "rvt",
    category = "rivven",
    derive = "PartialEq",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(
        name = "Partitions",
        type_ = "integer",
        json_path = ".status.partitions"
    ),
    printcolumn(
        name = "Replication",
        type_ = "integer",
        json_path = ".status.replicationFactor"
    ),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    ),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.reason"),
    printcolumn(
        name = "Topic",
        type_ = "string",
        json_path = ".status.topicName",
        priority = "1"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.message",
        priority = "1"
    )
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.clusterRef == oldSelf.clusterRef").message("clusterRef cannot change: a topic does not move between clusters; create another RivvenTopic"),
    validation = Rule::new("has(self.topicName) == has(oldSelf.topicName) && (!has(self.topicName) || self.topicName == oldSelf.topicName)").message("topicName cannot change: create another RivvenTopic"),
    validation = Rule::new("!has(self.replicationFactor) || !has(self.config) || !has(self.config.minInsyncReplicas) || self.config.minInsyncReplicas <= self.replicationFactor").message("config.minInsyncReplicas must not be greater than replicationFactor: no write could ever succeed")
)]
pub struct RivvenTopicSpec {
    /// The cluster that holds the topic. Cannot change.
    pub cluster_ref: ClusterRef,
    /// The topic's name at the broker. Default: the name of this object. Cannot change.
    #[schemars(
        length(min = 1, max = 255),
        regex(pattern = "^[a-zA-Z0-9][a-zA-Z0-9._-]*$")
    )]
    #[x_kube(validation = Rule::new("!(self in ['wal', 'raft', 'offsets'])").message("wal, raft and offsets are reserved for the broker's directories: choose another topicName"))]
    pub topic_name: Option<String>,
    /// Number of partitions. May grow, never shrink. If it is unset, a new topic gets the cluster's
    /// `config.defaultPartitions`, and an existing topic keeps its partitions.
    #[schemars(range(min = 1, max = 1000))]
    pub partitions: Option<u32>,
    /// Replicas of each partition. If it is unset, a new topic gets the cluster's `config.defaultReplicationFactor`.
    #[schemars(range(min = 1, max = 99))]
    pub replication_factor: Option<u32>,
    /// Configuration of the topic.
    #[serde(default)]
    pub config: TopicConfig,
    /// Access rules. No effect unless the cluster has logins and rules: see the
    /// condition `AclsApplied`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["principal".into()]))]
    pub acls: Vec<TopicAcl>,
    /// Delete the topic and its records when this object is deleted. Applies only to a topic that this object created
    /// or adopted. If another RivvenTopic in the namespace names the same topic, the topic is kept, and the other
    /// RivvenTopic takes it over.
    #[serde(default, skip_serializing_if = "is_false")]
    pub delete_on_remove: bool,
    /// Labels of the topic's metrics.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub topic_labels: BTreeMap<String, String>,
}

/// Configuration of a topic.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicConfig {
    /// How long records are kept, in milliseconds; -1 is forever. Unset follows the cluster's
    /// `config.logRetentionHours`, but an adopted topic then keeps all records.
    #[schemars(range(min = -1, max = 9_007_199_254_740_991_i64))]
    pub retention_ms: Option<i64>,
    /// How many bytes of a partition are kept; -1 is no limit.
    #[serde(default = "retention_bytes")]
    #[schemars(range(min = -1, max = 9_007_199_254_740_991_i64))]
    pub retention_bytes: i64,
    /// Size of a segment file in bytes. No effect on Rivven 0.0.22: set `config.logSegmentBytes` of the
    /// cluster.
    #[serde(default = "segment_bytes")]
    #[schemars(range(min = 1024, max = 9_007_199_254_740_991_i64))]
    pub segment_bytes: i64,
    /// What happens to old records.
    pub cleanup_policy: Option<CleanupPolicy>,
    /// Compression that the broker applies. No effect on Rivven 0.0.22, which compresses nothing.
    #[serde(default)]
    pub compression_type: CompressionType,
    /// How many replicas must be in sync for a write to be acknowledged. Unset follows the cluster's
    /// `config.minInsyncReplicas`. No effect on Rivven 0.0.22, which has one replica.
    #[schemars(range(min = 1, max = 99))]
    pub min_insync_replicas: Option<i32>,
    /// Largest record batch in bytes. The proxy enforces any value but the default. For that, a cluster
    /// without the annotation `rivven.io/new-defaults` needs
    /// `sidecars.proxyEnforcesMaxMessageBytes`.
    #[serde(default = "max_message_bytes")]
    #[schemars(range(min = 1, max = 9_007_199_254_740_991_i64))]
    pub max_message_bytes: i64,
}

defaults! {
    retention_bytes: i64 = -1_i64;
    segment_bytes: i64 = 1_073_741_824_i64;
    max_message_bytes: i64 = 1_048_576_i64;
}

impl TopicConfig {
    pub(crate) fn is_compacted(&self) -> bool {
        self.cleanup_policy
            .is_some_and(|it| it != CleanupPolicy::Delete)
    }
}

default_is_empty_object!(TopicConfig);

/// What happens to old records. Unset acts as `delete`. To adopt a compacted topic, you must set this field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CleanupPolicy {
    /// They are deleted.
    #[default]
    #[serde(rename = "delete")]
    Delete,
    /// The newest record of each key is kept.
    #[serde(rename = "compact")]
    Compact,
    /// Both.
    #[serde(rename = "delete,compact")]
    DeleteCompact,
    /// Both.
    #[serde(rename = "compact,delete")]
    CompactDelete,
}

/// Compression that the broker applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "each is the name of its algorithm")]
pub enum CompressionType {
    None,
    /// As the producer sent it.
    Producer,
    Gzip,
    Snappy,
    #[default]
    Lz4,
    Zstd,
}

/// Who may do what with a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicAcl {
    /// `user:LOGIN`, or `*` for every client that has logged in.
    #[schemars(length(min = 1, max = 255))]
    pub principal: String,
    /// Operations that the principal may perform on the topic.
    #[schemars(length(min = 1, max = 16))]
    pub operations: Vec<AclOperation>,
}

/// What a principal may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "Kafka's names")]
pub enum AclOperation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    All,
}

status! {
    /// The observed state of a topic.
    pub struct RivvenTopicStatus {
        /// The lifecycle phase of the topic.
        pub phase: Option<Phase>,
        /// The topic's name at the broker.
        pub topic_name: Option<String>,
        /// UID of the cluster that this status was read from.
        pub cluster_uid: Option<String>,
        /// Number of partitions, as read from the broker.
        pub partitions: Option<u32>,
        /// Replicas of each partition, as read from the broker.
        pub replication_factor: Option<u32>,
        /// Configuration, as read from the broker.
        pub config: BTreeMap<String, String>,
        /// Labels of the topic's metrics.
        pub topic_labels: BTreeMap<String, String>,
        /// A copy of the annotations that the operator needs, in case the object is replaced.
        pub remembered: BTreeMap<String, String>,
    }
}
