//! Finds the `RivvenTopic` that manages a topic if several name it: the oldest.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::topic as fsm;

use super::cluster_ref::may_manage;
use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::pod;

/// Returns whether an object manages its topic in this cluster: it created or adopted the topic,
/// may still refer to the cluster, and has no older duplicate.
pub(crate) fn manages_topic(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    is_claimed_on(topic, cluster)
        && may_manage(
            caches,
            cluster,
            &topic.namespace().unwrap_or_default(),
            &topic.topic_name(),
        )
        && older_duplicate(caches, topic).is_none()
}

/// Returns `namespace/name` of the oldest duplicate, if it is older than this object.
pub(crate) fn older_duplicate(caches: &Caches, topic: &RivvenTopic) -> Option<String> {
    let oldest = duplicates(caches, topic)
        .into_iter()
        .min_by_key(age)
        .filter(|oldest| age(oldest) < age(topic))?;
    Some(format!(
        "{}/{}",
        oldest.namespace().unwrap_or_default(),
        oldest.name_any()
    ))
}

/// Returns the object that takes over the topic when this one is deleted. It must be in the same
/// namespace, so that no other namespace gets the records implicitly.
pub(crate) fn successor(caches: &Caches, topic: &RivvenTopic) -> Option<fsm::Heir> {
    let mut others = duplicates(caches, topic);
    others.retain(|other| other.namespace() == topic.namespace());
    let oldest = others.into_iter().min_by_key(age)?;
    Some(fsm::Heir {
        name: oldest.name_any(),
        uid: oldest.uid().unwrap_or_default(),
    })
}

/// Returns the other objects that name the same topic and cluster, unless they are being deleted.
fn duplicates(caches: &Caches, topic: &RivvenTopic) -> Vec<RivvenTopic> {
    let key = |t: &RivvenTopic| {
        let own = t.namespace().unwrap_or_default();
        let (cluster_ns, cluster) = t.spec.cluster_ref.target(&own);
        (cluster_ns.to_owned(), cluster.to_owned(), t.topic_name())
    };
    let target = key(topic);
    caches
        .topic_names
        .duplicates(topic)
        .into_iter()
        .filter_map(|(namespace, name)| caches.topics.get(&namespace, &name)?.at_least_outline())
        .filter(|other| other.metadata.deletion_timestamp.is_none() && key(other) == target)
        // An object that may not refer to the cluster manages none of its topics.
        .filter(|other| {
            let namespace = other.namespace().unwrap_or_default();
            caches.is_cluster(&target.0, &target.1, |it| {
                may_manage(caches, it, &namespace, &target.2)
            })
        })
        .collect()
}

/// Returns the sort key of duplicates. The oldest manages the topic.
fn age(topic: &RivvenTopic) -> (Option<DateTime<Utc>>, Option<String>) {
    (
        topic.metadata.creation_timestamp.as_ref().map(pod::time),
        topic.uid(),
    )
}

/// Returns whether an object created or adopted its topic in this cluster.
pub(crate) fn is_claimed_on(topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    topic.annotations().load(annotations::TOPIC_MARK) == cluster.metadata.uid.as_ref()
}
