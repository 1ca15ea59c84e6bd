//! The retention of a topic whose namespace the cluster no longer allows.

use kube::ResourceExt;
use rivven_fsm::retention::Kept;
use rivven_fsm::topic::Reported;

use super::cluster_ref::allows;
use super::topic_owner::is_claimed_on;
use super::topic_spec::completed;
use crate::api::{RivvenCluster, RivvenClusterSpec, RivvenTopic};

/// Returns the limits that the cluster must remember for the topic, if its namespace was removed.
///
/// The status has the configuration that was last in force, so a later edit of the spec shortens nothing. The spec counts
/// too, because the status may have the defaults of a broker that had just restarted. What the cluster remembers already
/// stays, because another object may have managed the topic since.
pub(crate) fn last_limits(
    topic: &RivvenTopic,
    cluster: &RivvenCluster,
    accepted: Option<&RivvenClusterSpec>,
) -> Option<Kept> {
    if allows(cluster, &topic.namespace()?) || !is_claimed_on(topic, cluster) {
        return None;
    }
    let spec = completed(topic, cluster, accepted, &Reported::NotAsked);
    let Some(status) = topic.status.as_ref().filter(|_| spec.problems.is_empty()) else {
        return Some(Kept::ALL);
    };
    let [in_force, requested] =
        [&status.config, &spec.config].map(|it| Kept::of_managed(&spec.topic, it));
    let remembered = cluster.kept_topics().of(&spec.topic);
    Some(
        remembered
            .into_iter()
            .fold(in_force.longest(requested), Kept::longest),
    )
}

/// Whether the cluster remembers these limits, so that the topic expires as if its object were deleted.
pub(crate) fn is_remembered(topic: &RivvenTopic, cluster: &RivvenCluster, limits: Kept) -> bool {
    cluster.kept_topics().of(&topic.topic_name()) == Some(limits)
}
