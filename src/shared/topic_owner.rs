//! Observes the `RivvenTopic` objects that name the same topic.

use kube::ResourceExt;
use rivven_fsm::facts::{Claimant, Ownership};

use super::cluster_ref::may_manage;
use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::pod;

/// Returns whether an object manages its topic in this cluster.
pub(crate) fn manages_topic(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    ownership(caches, topic, cluster).manages()
}

/// Returns how an object stands among those that name its topic in this cluster.
pub(crate) fn ownership(
    caches: &Caches,
    topic: &RivvenTopic,
    cluster: &RivvenCluster,
) -> Ownership {
    let target = |it: &RivvenTopic| {
        let own = it.namespace().unwrap_or_default();
        let (cluster_ns, cluster) = it.spec.cluster_ref.target(&own);
        (cluster_ns.to_owned(), cluster.to_owned(), it.topic_name())
    };
    let others = caches
        .topic_names
        .duplicates(topic)
        .into_iter()
        .filter_map(|(namespace, name)| caches.topics.get(&namespace, &name)?.at_least_outline())
        .filter(|other| target(other) == target(topic))
        .map(|other| claimant(caches, &other, cluster));
    Ownership::new(claimant(caches, topic, cluster), others.collect())
}

fn claimant(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> Claimant {
    let namespace = topic.namespace().unwrap_or_default();
    Claimant {
        name: topic.name_any(),
        uid: topic.uid().unwrap_or_default(),
        created_at: topic.metadata.creation_timestamp.as_ref().map(pod::time),
        is_marked: is_claimed_on(topic, cluster),
        is_permitted: may_manage(caches, cluster, &namespace, &topic.topic_name()),
        is_in_cluster_namespace: topic.metadata.namespace == cluster.metadata.namespace,
        is_deleted: topic.metadata.deletion_timestamp.is_some(),
        namespace,
    }
}

/// Returns whether an object created or adopted its topic in this cluster.
pub(crate) fn is_claimed_on(topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    topic.annotations().load(annotations::TOPIC_MARK) == cluster.metadata.uid.as_ref()
}
