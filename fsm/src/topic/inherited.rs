//! Decides what a topic gets for the fields that its RivvenTopic leaves unset.

use super::observation::Reported;
use crate::retention::Millis;

/// What earlier releases stored in every RivvenTopic. That value can vanish, as at `kubectl replace`.
pub const EARLIER_RETENTION: Millis = 7 * 86_400_000;
/// The value of `retention.ms` that keeps all records.
const FOREVER: Millis = -1;

/// What one spec of a cluster has for its topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterDefaults {
    pub partitions: u32,
    pub replication: u32,
    pub min_insync_replicas: u32,
    pub retention: Millis,
}

/// What the unset fields of a RivvenTopic depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inheritance {
    pub requested: ClusterDefaults,
    /// `None`: the spec in force is not known.
    pub accepted: Option<ClusterDefaults>,
    /// The cluster has the defaults of a new one.
    pub is_new_cluster: bool,
    /// The object has created or adopted its topic on this cluster.
    pub is_marked: bool,
    /// The topic may have records from before this object.
    pub is_adopted: bool,
    /// The partitions and the replicas that the topic last had on this cluster.
    pub last_shape: (Option<u32>, Option<u32>),
}

/// The values of the unset fields. `None`: it is not known, so the topic keeps what it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    pub partitions: Option<u32>,
    pub replication: Option<u32>,
    min_insync_replicas: Option<u32>,
    pub retention_ms: Option<Millis>,
    /// The topic exists and is not this object's yet, so an unset policy does not mean `delete`.
    pub keeps_policy: bool,
}

impl Inheritance {
    /// Returns the values for a topic of which the broker has `reported` this.
    pub fn values(&self, reported: &Reported) -> Inherited {
        let (partitions, replication) = match *reported {
            Reported::Present {
                partitions,
                replication,
                ..
            } => (Some(partitions), replication.or(self.last_shape.1)),
            // A topic that a client has deleted returns as it was. Otherwise its keys would move to other partitions.
            _ => self.last_shape,
        };
        let in_force = self.accepted.unwrap_or(self.requested);
        Inherited {
            partitions: partitions.or(Some(self.requested.partitions)),
            replication: replication.or(Some(in_force.replication)),
            min_insync_replicas: self.accepted.map(|it| it.min_insync_replicas),
            retention_ms: self.retention(),
            keeps_policy: !self.is_marked && matches!(reported, Reported::Present { .. }),
        }
    }

    /// A longer retention counts at once, because the edit may be accepted late or never.
    fn retention(&self) -> Option<Millis> {
        if self.is_adopted {
            return Some(FOREVER);
        }
        let least = if self.is_new_cluster {
            0
        } else {
            EARLIER_RETENTION
        };
        Some(
            self.accepted?
                .retention
                .max(self.requested.retention)
                .max(least),
        )
    }
}

impl Inherited {
    /// A topic with fewer replicas than its cluster asks for could never be written.
    pub fn min_insync_replicas(&self, replication: u32) -> Option<u32> {
        self.min_insync_replicas.map(|it| it.min(replication))
    }
}
