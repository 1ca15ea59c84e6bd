//! What was observed of a topic, as plain values.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};

use crate::phase::Phase;
use crate::reason::{Cause, Reason};

#[doc(hidden)]
pub use crate::compat::topic_observation::*;

/// What the spec asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedSpec {
    /// The topic's name at the broker.
    pub topic: String,
    pub partitions: u32,
    pub replication: u32,
    /// `spec.config`, with the broker's keys and values as the broker writes them.
    pub config: BTreeMap<String, String>,
    /// What is wrong with the spec by itself, each as `field: what and what to do`.
    pub problems: Vec<String>,
}

/// The cluster that a topic or a connect refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cluster {
    Missing,
    /// Its namespace cannot be read.
    Unknown {
        why: String,
    },
    /// It is in another namespace and does not allow objects of this one.
    NotAllowed,
    Terminating,
    /// Its brokers are not asked for anything.
    NotReady {
        uid: String,
        phase: Phase,
    },
    /// It is Ready, or waits only until a broker may restart.
    Ready {
        uid: String,
        replicates: bool,
        brokers: u32,
    },
    /// Its `spec.stopped` is set.
    Stopped {
        uid: String,
    },
}

impl Cluster {
    /// The phase of an object that waits for this cluster. A stop is no fault.
    pub(crate) const fn waiting_phase(&self, recorded: Option<Phase>) -> Phase {
        match self {
            Self::Stopped { .. } => Phase::Pending,
            _ => Phase::waiting(recorded),
        }
    }

    /// How it stands for the `referring` objects: what they wait for, unless it is Ready.
    pub fn standing(&self, referring: &str) -> Cause {
        let (reason, message) = match self {
            Self::Missing => (
                Reason::ClusterNotFound,
                "the cluster that clusterRef names does not exist".to_owned(),
            ),
            Self::Unknown { why } => (
                Reason::Unreadable,
                format!("whether the cluster exists is not known: {why}"),
            ),
            Self::NotAllowed => (
                Reason::NamespaceNotAllowed,
                format!(
                    "the cluster does not allow {referring} from this namespace (spec.allowedNamespaces)"
                ),
            ),
            Self::Terminating => (
                Reason::ClusterTerminating,
                "the cluster is being deleted".to_owned(),
            ),
            Self::NotReady { phase, .. } => {
                (Reason::ClusterNotReady, format!("the cluster is {phase}"))
            }
            Self::Stopped { .. } => (Reason::ClusterStopped, "the cluster is stopped".to_owned()),
            Self::Ready { .. } => (Reason::AsWanted, "the cluster is Ready".to_owned()),
        };
        Cause::new(reason, message)
    }
}

/// What the broker reported about the topic. Unknown is never "absent".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reported {
    /// The broker was not asked, as the cluster is not Ready.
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
    /// This object made the topic, and the topic holds records of an earlier one.
    LeftOver {
        /// Partitions, each with the offset before which records are of the earlier topic.
        offsets: Vec<(u32, u64)>,
    },
}

/// What became of the access rules in the spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Acls {
    /// The spec has none, or the cluster is not Ready.
    None,
    /// The broker version has no access rules.
    NotSupported,
    /// The brokers admit everybody, so no rule can be about a known user.
    Anybody,
    /// They are not where the brokers can read them.
    Missing,
    /// The same, as the rules of all topics together do not fit into a ConfigMap.
    TooMany,
    /// They are where the brokers can read them.
    Written,
}

/// The object is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    pub requested_at: DateTime<Utc>,
    /// `spec.deleteOnRemove`
    pub delete_topic: bool,
}

/// Another object of the same namespace about the same topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heir {
    pub name: String,
    /// The precondition of the write to it.
    pub uid: String,
}

/// Everything that `decide` looks at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// `status.phase`
    pub recorded: Option<Phase>,
    pub deletion: Option<Deletion>,
    /// The operator's finalizer is on the object.
    pub finalizer: bool,
    pub requested: RequestedSpec,
    pub cluster: Cluster,
    /// The mark "this topic is ours": the uid of the cluster on which this object made or adopted
    /// its topic.
    pub mark: Option<String>,
    /// The annotation that lets the object take over a topic that it did not make.
    pub adopt: bool,
    /// The cluster's owner lets the object do so. Within the cluster's namespace nobody is asked.
    pub adoptable: bool,
    /// An older object that manages the same topic, as `namespace/name`.
    pub older: Option<String>,
    /// Who takes the topic over when this object is deleted. It was renamed, or there were two.
    pub heir: Option<Heir>,
    /// A namespace that cannot be read, in which such an object may be.
    pub unread: Option<String>,
    pub reported: Reported,
    pub acls: Acls,
}

impl Observation {
    /// The topic is this object's. The mark has the cluster's uid, as a topic on a cluster that was
    /// replaced since is another one.
    pub fn is_marked(&self) -> bool {
        match &self.cluster {
            Cluster::Ready { uid, .. }
            | Cluster::NotReady { uid, .. }
            | Cluster::Stopped { uid } => self.mark.as_ref() == Some(uid),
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
        self.recorded.is_some_and(Phase::has_served)
    }
}
