//! Observes the topics of a single broker whose proxy does not measure them, from their objects.

use kube::ResourceExt;
use rivven_fsm::cluster::Observation;

use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::brokers::broker_pod;
use crate::shared::topic_owner::is_claimed_on;

#[derive(Default)]
pub(crate) struct UnmeasuredTopics {
    pub partitions: u64,
    pub compacted: Vec<String>,
}

/// `is_measured` is what the proxy reports. `None`: it does not answer, as after its broker was killed.
pub(crate) fn unmeasured(
    caches: &Caches,
    cluster: &RivvenCluster,
    seen: &Observation,
    is_measured: Option<bool>,
) -> UnmeasuredTopics {
    let key = ObjectKey::of(cluster);
    let is_measured = is_measured.unwrap_or_else(|| {
        broker_pod(caches, key, 0)
            .is_none_or(|it| it.annotations().has(annotations::COMPACTION_GUARD))
    });
    let mut found = UnmeasuredTopics::default();
    if is_measured || seen.capabilities.clustering || seen.capabilities.crash_safe_records {
        return found;
    }
    let topics = caches.last_seen_topics((key.namespace, key.name));
    for topic in topics.filter(|it| is_claimed_on(it, cluster)) {
        found.partitions += u64::from(
            topic
                .spec
                .partitions
                .or(topic.last_shape(cluster).0)
                .unwrap_or(1),
        );
        if topic.spec.config.is_compacted() {
            found.compacted.push(topic.topic_name());
        }
    }
    found
}
