//! Builds the status of a topic.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::facts::Cluster;
use rivven_fsm::status::Status;
use rivven_fsm::topic::{self, Reported};

use crate::api::{BlockedBy, RivvenTopic, RivvenTopicStatus};
use crate::k8s::remembered;
use crate::k8s::write::status::new_conditions;

/// The status of a topic.
pub(super) fn build(
    object: &RivvenTopic,
    observed: &topic::Observation,
    decided: &Status,
    now: DateTime<Utc>,
) -> RivvenTopicStatus {
    let before = object.status.as_ref();
    let mut status = RivvenTopicStatus {
        phase: Some(decided.phase()),
        reason: Some(decided.reason().as_str().to_owned()),
        message: Some(decided.message().to_owned()),
        observed_generation: object.metadata.generation,
        topic_name: Some(observed.requested.topic.clone()),
        conditions: new_conditions(object, decided, now),
        blocked_by: BlockedBy::list(decided.blocked_by()),
        topic_labels: object.spec.topic_labels.clone(),
        remembered: remembered::of(object.annotations()),
        ..RivvenTopicStatus::default()
    };
    match &observed.reported {
        Reported::Present {
            partitions,
            replication,
            config,
        } => {
            status.partitions = Some(*partitions);
            status.replication_factor = *replication;
            status.config.clone_from(config);
            if let Cluster::Ready { uid, .. } = &observed.cluster {
                status.cluster_uid = Some(uid.clone());
            }
        }
        // Without a fresh response, keep the last values. A condition says that they may be stale.
        Reported::NotAsked | Reported::Unknown { .. } | Reported::LeftOver { .. } => {
            if let Some(before) = before {
                status.partitions = before.partitions;
                status.replication_factor = before.replication_factor;
                status.config.clone_from(&before.config);
                status.cluster_uid.clone_from(&before.cluster_uid);
            }
        }
        // The topic is created again as it was, also after a failed attempt.
        Reported::Absent => {
            if let Cluster::Ready { uid, .. } = &observed.cluster
                && let Some(before) = before.filter(|it| it.cluster_uid.as_ref() == Some(uid))
            {
                status.partitions = before.partitions;
                status.replication_factor = before.replication_factor;
                status.cluster_uid.clone_from(&before.cluster_uid);
            }
        }
    }
    status
}
