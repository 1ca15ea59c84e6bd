//! Refuses compaction for a topic that may hold packs, because it cannot see the keys in them.

use crate::api::RivvenTopic;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::packs;

/// A topic that was compacted first stays so, and sources do not pack for it. The operator does not
/// maintain the settings of a refused topic.
pub(super) fn problem(caches: &Caches, topic: &RivvenTopic) -> Option<String> {
    let status = topic.status.as_ref();
    let policy = status.and_then(|it| it.config.get("cleanup.policy"));
    if !topic.spec.config.is_compacted() || policy.is_some_and(|it| it.contains("compact")) {
        return None;
    }
    let cluster = topic
        .spec
        .cluster_ref
        .target(ObjectKey::of(topic).namespace);
    let why = packs::in_topic(caches, cluster, &topic.topic_name())?;
    Some(format!(
        "config.cleanupPolicy: {why}, and those cannot be compacted; set delete"
    ))
}
