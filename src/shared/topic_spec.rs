//! Completes the spec of a `RivvenTopic` with what it inherits from its cluster.

use kube::ResourceExt;
use rivven_fsm::retention::Millis;
use rivven_fsm::topic::{ClusterDefaults, Inheritance, Reported, RequestedSpec};

use super::rebuild;
use super::topic_owner::is_claimed_on;
use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenClusterSpec, RivvenTopic};
use crate::k8s::pod;

/// `accepted` is the cluster's spec in force, and `reported` what its broker says about the topic.
pub(crate) fn completed(
    topic: &RivvenTopic,
    cluster: &RivvenCluster,
    accepted: Option<&RivvenClusterSpec>,
    reported: &Reported,
) -> RequestedSpec {
    let inheritance = Inheritance {
        requested: defaults(&cluster.spec),
        accepted: accepted.map(defaults),
        is_new_cluster: cluster.has_new_defaults(),
        is_marked: is_claimed_on(topic, cluster),
        is_adopted: is_adopted(topic, cluster),
        last_shape: topic.last_shape(cluster),
    };
    topic.requested_with(&inheritance.values(reported))
}

/// Returns true if the object's topic on this cluster may have records from before the object.
pub(crate) fn is_adopted(topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    is_claimed_on(topic, cluster)
        && (topic.annotations().load(annotations::TOPIC_ADOPTED)
            || got_earlier_records(topic, cluster))
}

/// Returns true if the object has created its topic on a volume that another cluster's records have replaced since.
fn got_earlier_records(topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    let Some(replaced_at) = rebuild::recorded(cluster).earlier_records_at else {
        return false;
    };
    let created_at = topic.creation_timestamp().as_ref().map(pod::time);
    let claimed_at = topic.annotations().load(annotations::TOPIC_CLAIMED_AT);
    claimed_at.or(created_at.map(|it| it.timestamp_millis())) < Some(replaced_at.timestamp_millis())
}

pub(crate) fn retention(spec: &RivvenClusterSpec) -> Millis {
    Millis::from(spec.config.log_retention_hours) * 3_600_000
}

fn defaults(spec: &RivvenClusterSpec) -> ClusterDefaults {
    ClusterDefaults {
        partitions: spec.config.default_partitions,
        replication: spec.config.default_replication_factor,
        min_insync_replicas: spec.config.min_insync_replicas,
        retention: retention(spec),
    }
}
