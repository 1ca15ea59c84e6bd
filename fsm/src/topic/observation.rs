//! What was observed of a topic, as plain values.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};

use crate::access::TopicRules;
use crate::facts::Cluster;
use crate::phase::Phase;
use crate::reconcile::Meta;
use crate::status::{Cause, Ignored};

/// The parts of the spec that decisions depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedSpec {
    /// The topic's name at the broker.
    pub topic: String,
    pub partitions: u32,
    pub replication: u32,
    /// `spec.config`, with the broker's keys and values as the broker writes them.
    pub config: BTreeMap<String, String>,
    /// Validation errors of the spec, each as `field: problem and remedy`.
    pub problems: Vec<String>,
}

/// What the broker reported about the topic. An unknown topic never counts as absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reported {
    /// The broker was not queried, because the cluster is not Ready.
    NotAsked,
    /// The broker gave no usable answer.
    Unknown {
        why: String,
    },
    Absent,
    Present {
        partitions: u32,
        /// Replicas of a partition, where the broker reports them.
        replication: Option<u32>,
        config: BTreeMap<String, String>,
    },
    /// This object created the topic, which still holds records of an earlier topic with its name.
    LeftOver {
        /// Partitions, each with the offset before which records belong to the earlier topic.
        offsets: Vec<(u32, u64)>,
        /// The earlier topic may have been deleted without a proxy that saved the deletion. Otherwise nobody has
        /// asked to lose these records.
        may_be_deleted: bool,
    },
}

/// The state of the spec's access rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Acls {
    /// The spec has none, or the cluster is not Ready.
    None,
    /// The broker version has no access rules.
    NotSupported,
    /// The brokers do not authenticate clients, so rules have no effect.
    Anybody,
    /// The rules are not in the brokers' ConfigMap.
    Missing,
    /// The rules were left out, because those of all topics do not fit into a ConfigMap.
    TooMany,
    /// The rules are in the brokers' ConfigMap.
    Written,
}

/// The object is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub requested_at: DateTime<Utc>,
    /// `spec.deleteOnRemove`
    pub delete_topic: bool,
}

/// Another object in the same namespace that names the same topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextOwner {
    pub name: String,
    /// The uid, which is the precondition of the write that hands the topic over.
    pub uid: String,
}

/// The objects that have a claim to the topic. Other objects are named as `namespace/name`.
#[derive(Clone, Debug, Default)]
pub struct Owners {
    /// The ownership mark: the uid of the cluster on which this object created or adopted its topic.
    pub owned_on_cluster: Option<String>,
    /// The object that has [precedence](crate::facts::Ownership::other_owner) for the same topic.
    pub other_owner: Option<String>,
    /// An object that [owns the topic too](crate::facts::Ownership::competing_owner).
    pub competing_owner: Option<String>,
    /// The object that takes over the topic when this one is deleted: a renamed copy or a duplicate.
    pub next_owner: Option<NextOwner>,
}

/// Whether the topic's records expire.
#[derive(Clone, Debug, Default)]
pub struct Retention {
    /// Why retention waits for a backup or a sink.
    pub hold: Option<Cause>,
    /// The operator deletes the expired records of this cluster.
    pub operator_deletes_records: bool,
    /// The topic was adopted, and would inherit its retention otherwise.
    pub is_not_inherited: bool,
    /// The cluster has just removed the object's namespace, and does not remember the topic's limits yet.
    pub has_limits_to_keep: bool,
}

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub struct Observation {
    pub meta: Meta,
    /// When the object was created.
    pub created_at: Option<DateTime<Utc>>,
    pub deletion: Option<Deletion>,
    /// The operator's finalizer is on the object.
    pub finalizer: bool,
    pub requested: RequestedSpec,
    /// The fields that differ from their defaults, and that the cluster does not enforce.
    pub ignored: Vec<Ignored>,
    pub cluster: Cluster,
    /// Why the object's namespace may not use the topic's name.
    pub withheld: Option<Cause>,
    pub owners: Owners,
    /// The object has the annotation that lets it adopt a topic that it did not create.
    pub adopt: bool,
    /// The cluster's owner allows the adoption. Always true within the cluster's namespace.
    pub adoptable: bool,
    /// An unreadable namespace, in which another object may manage the topic.
    pub unread: Option<String>,
    pub reported: Reported,
    pub acls: Acls,
    /// The state of the access rules in the proxy, if one checks logins.
    pub rules: Option<TopicRules>,
    pub retention: Retention,
}

impl Observation {
    /// Whether the topic belongs to this object. The mark holds the cluster's uid, because a topic on a
    /// replaced cluster is a different topic.
    pub fn is_marked(&self) -> bool {
        match &self.cluster {
            Cluster::Ready { uid, .. }
            | Cluster::NotReady { uid, .. }
            | Cluster::Stopped { uid } => self.owners.owned_on_cluster.as_ref() == Some(uid),
            Cluster::Missing
            | Cluster::Unknown { .. }
            | Cluster::NotAllowed
            | Cluster::Terminating => false,
        }
    }

    /// The broker has a topic of this name.
    pub const fn exists(&self) -> bool {
        matches!(
            self.reported,
            Reported::Present { .. } | Reported::LeftOver { .. }
        )
    }

    /// The topic was in use when the phase was recorded.
    pub fn has_served(&self) -> bool {
        self.meta.last_phase.is_some_and(Phase::has_served)
    }
}
