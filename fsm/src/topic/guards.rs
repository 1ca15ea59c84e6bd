//! The guards on a topic's spec. They are checked before any change is requested from the broker.

use super::observation::{Observation, Reported};
use crate::reconcile::Guard;
use crate::status::Reason;
use crate::text::{count, list};

const POLICY: &str = "cleanup.policy";

pub const GUARD_TABLE: &[Guard<Observation>] = &[
    Guard {
        reason: Reason::InvalidSpec,
        refuses: |observed| list(&observed.requested.problems),
    },
    Guard {
        reason: Reason::BrokerCannotReplicate,
        refuses: cannot_replicate,
    },
    Guard {
        reason: Reason::NotEnoughBrokers,
        refuses: more_replicas_than_brokers,
    },
    Guard {
        reason: Reason::TopicConflict,
        refuses: managed_by_another,
    },
    Guard {
        reason: Reason::TopicExists,
        refuses: exists_and_is_not_ours,
    },
    Guard {
        reason: Reason::AdoptionNotAllowed,
        refuses: takes_what_is_not_given,
    },
    Guard {
        reason: Reason::Unreadable,
        refuses: may_be_managed,
    },
    Guard {
        reason: Reason::PartitionShrinkRefused,
        refuses: fewer_partitions,
    },
    Guard {
        reason: Reason::ReplicationChangeRefused,
        refuses: other_replication,
    },
];

/// The reasons that refuse only a change. An existing topic stays in use, and its configuration is still
/// maintained.
pub(super) const REFUSED_CHANGES: &[Reason] = &[
    Reason::BrokerCannotReplicate,
    Reason::NotEnoughBrokers,
    Reason::PartitionShrinkRefused,
    Reason::ReplicationChangeRefused,
];

fn cannot_replicate(observed: &Observation) -> Option<String> {
    let replication = observed.requested.replication;
    (observed.cluster.is_standalone() && replication > 1).then(|| {
        format!(
            "replicationFactor {replication} is requested, but the brokers of this cluster do not replicate: set {} to 1", fields_above(observed, 1)
        )
    })
}

fn more_replicas_than_brokers(observed: &Observation) -> Option<String> {
    let brokers = observed.cluster.replicating_brokers()?;
    let replication = observed.requested.replication;
    (replication > brokers).then(|| {
        format!(
            "replicationFactor {replication} is requested, but the cluster has {}: set {} to at most {brokers}", count(brokers, "broker"), fields_above(observed, brokers)
        )
    })
}

/// Names what must be lowered with the replication factor, so that one edit is enough.
fn fields_above(observed: &Observation, replicas: u32) -> &'static str {
    let in_sync = observed.requested.config.get("min.insync.replicas");
    if in_sync.and_then(|it| it.parse().ok()) > Some(replicas) {
        "it and config.minInsyncReplicas"
    } else {
        "it"
    }
}

fn managed_by_another(observed: &Observation) -> Option<String> {
    let owner = observed.owners.other_owner.as_ref()?;
    let topic = &observed.requested.topic;
    let contest = if observed.is_marked() {
        ", and no record expires while this object owns it too"
    } else {
        ""
    };
    Some(format!(
        "topic {topic} is managed by RivvenTopic {owner}{contest}: delete this object, which leaves the topic as it is"
    ))
}

fn exists_and_is_not_ours(observed: &Observation) -> Option<String> {
    let topic = &observed.requested.topic;
    if !observed.exists() || observed.is_marked() {
        return None;
    }
    if !observed.adopt {
        return Some(format!(
            "topic {topic} exists and was not created by this object: set the annotation rivven.io/adopt: \"true\" to manage it, or create this object again with another topicName; until then, its config and acls are not in force"
        ));
    }
    // The default, `delete`, would let the newest record of a key expire.
    let Reported::Present { config, .. } = &observed.reported else {
        return None;
    };
    let policy = config.get(POLICY).filter(|it| it.contains("compact"))?;
    (observed.adoptable && !observed.requested.config.contains_key(POLICY)).then(|| {
        format!(
            "topic {topic} is compacted, so its adoption needs config.cleanupPolicy: set it to {policy} to keep the topic as it is"
        )
    })
}

/// An object that manages a topic may delete it with its records. Permission to refer to a cluster
/// covers creating topics there, but not adopting the topics of others.
fn takes_what_is_not_given(observed: &Observation) -> Option<String> {
    let adopts = observed.adopt && !observed.is_marked() && observed.exists();
    let topic = &observed.requested.topic;
    (adopts && !observed.adoptable).then(|| {
        format!(
            "topic {topic} was not created by this object, and the cluster is in another namespace: its owner has to name the topic in the annotation rivven.io/adoptable-topics of the RivvenCluster"
        )
    })
}

/// Two objects that manage one topic would each set their own retention, and records would be
/// deleted.
fn may_be_managed(observed: &Observation) -> Option<String> {
    let adopts = observed.adopt && !observed.is_marked() && observed.exists();
    let place = observed.unread.as_ref().filter(|_| adopts)?;
    let topic = &observed.requested.topic;
    Some(format!(
        "topic {topic} is not adopted until the operator can read {place}, where another RivvenTopic may manage it"
    ))
}

fn fewer_partitions(observed: &Observation) -> Option<String> {
    let Reported::Present { partitions, .. } = observed.reported else {
        return None;
    };
    let topic = &observed.requested.topic;
    (partitions > observed.requested.partitions).then(|| {
        format!(
            "topic {topic} has {partitions} partitions, and partitions cannot be removed: set partitions to at least {partitions}"
        )
    })
}

fn other_replication(observed: &Observation) -> Option<String> {
    let Reported::Present {
        replication: Some(replicas),
        ..
    } = observed.reported
    else {
        return None;
    };
    let (topic, desired) = (&observed.requested.topic, observed.requested.replication);
    (replicas != desired).then(|| {
        format!(
            "topic {topic} has {}, and this release cannot change that to {desired}: set replicationFactor to {replicas}", count(replicas, "replica")
        )
    })
}
