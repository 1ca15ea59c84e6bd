//! Finds the `RivvenTopic` that manages a topic if several name it: the oldest.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::topic as fsm;

use super::cluster_ref::{allows, may_refer};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::pod;
use crate::names;

/// Whether an object has the say about a topic of this cluster: it made or adopted the topic
/// there, may still refer to the cluster, and no older object is about the topic.
pub(crate) fn manages_topic(caches: &Caches, topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    is_claimed_on(topic, cluster)
        && allows(cluster, &topic.namespace().unwrap_or_default())
        && older_duplicate(caches, topic).is_none()
}

/// The oldest other object that manages the same topic of the same cluster, if it is older than
/// this one.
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

/// Who takes the topic over when this object goes. Nobody of another namespace gets its records
/// unasked.
pub(crate) fn successor(caches: &Caches, topic: &RivvenTopic) -> Option<fsm::Heir> {
    let mut rivals = duplicates(caches, topic);
    rivals.retain(|rival| rival.namespace() == topic.namespace());
    let heir = rivals.into_iter().min_by_key(age)?;
    Some(fsm::Heir {
        name: heir.name_any(),
        uid: heir.uid().unwrap_or_default(),
    })
}

/// The other objects about the same topic of the same cluster, but those that are being
/// deleted.
fn duplicates(caches: &Caches, topic: &RivvenTopic) -> Vec<RivvenTopic> {
    let key = |t: &RivvenTopic| {
        let own = t.namespace().unwrap_or_default();
        let (home, cluster) = t.spec.cluster_ref.target(&own);
        (home.to_owned(), cluster.to_owned(), t.topic_name())
    };
    let wanted = key(topic);
    caches
        .topic_names
        .duplicates(topic)
        .into_iter()
        .filter_map(|(namespace, name)| caches.topics.get(&namespace, &name)?.at_least_outline())
        .filter(|other| other.metadata.deletion_timestamp.is_none() && key(other) == wanted)
        // Who may not refer to the cluster manages nothing there.
        .filter(|other| {
            may_refer(
                caches,
                &wanted.0,
                &wanted.1,
                &other.namespace().unwrap_or_default(),
            )
        })
        .collect()
}

/// What the objects about one topic are ordered by. The oldest manages it.
fn age(topic: &RivvenTopic) -> (Option<DateTime<Utc>>, Option<String>) {
    (
        topic.metadata.creation_timestamp.as_ref().map(pod::time),
        topic.uid(),
    )
}

/// Whether an object made or adopted its topic in this cluster.
pub(crate) fn is_claimed_on(topic: &RivvenTopic, cluster: &RivvenCluster) -> bool {
    topic.annotations().get(names::TOPIC_MARK) == cluster.metadata.uid.as_ref()
}
