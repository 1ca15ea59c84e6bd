//! Remembers which records of a topic are those of a deleted one, whose files the broker keeps.
//!
//! They are told apart by their time. A wrong clock must not cost a record, so partitions that were empty
//! when the topic was created are never searched.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::retention::Millis;
use rivven_fsm::topic::Reported;

use crate::annotations::{self, Annotations};
use crate::api::{RivvenCluster, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::names;
use crate::shared::brokers::broker_pod;
use crate::shared::canary;

/// The annotations that describe one topic on one cluster, and so go with the ownership mark.
pub(super) const ANNOTATIONS: [&str; 4] = [
    annotations::TOPIC_ADOPTED.key,
    annotations::TOPIC_MADE_AT.key,
    annotations::TOPIC_CLAIMED_AT.key,
    annotations::TOPIC_GROWN_FROM.key,
];

/// Returns the first partition that can have leftover records, and the time that they predate.
pub(super) fn bounds(topic: &RivvenTopic) -> Option<(u32, Millis)> {
    let recorded = topic.annotations();
    match recorded.load(annotations::TOPIC_MADE_AT) {
        Some(at) => Some((0, at)),
        None => recorded
            .load(annotations::TOPIC_GROWN_FROM)
            .zip(recorded.load(annotations::TOPIC_CLAIMED_AT)),
    }
}

/// Returns true if the topic's broker is known to have had its volume `since` then. Bounds describe one volume: on
/// one that was rebuilt or bound later, the older records are the ones that were recovered.
pub(super) fn has_same_volume(caches: &Caches, topic: &RivvenTopic, since: Millis) -> bool {
    let (namespace, name) = topic
        .spec
        .cluster_ref
        .target(ObjectKey::of(topic).namespace);
    caches.is_cluster(namespace, name, |cluster| {
        has_volume_since(caches, cluster).is_some_and(|at| at.timestamp_millis() <= since)
    })
}

/// Another volume needs another claim. Files that were copied into the same volume show only by their canary.
fn has_volume_since(caches: &Caches, cluster: &RivvenCluster) -> Option<DateTime<Utc>> {
    let (key, canary) = (ObjectKey::of(cluster), canary::recorded(cluster));
    match caches.claims.get(key.namespace, &names::claim(key.name, 0)) {
        Some(claim) if canary.created => {
            let created = claim.metadata.creation_timestamp.as_ref().map(pod::time);
            created.max(canary.accepted_at)
        }
        // The claim is not watched, or a person has just confirmed the volume and that is not recorded yet.
        _ => pod::started_at(broker_pod(caches, key, 0).as_deref()?),
    }
}

/// Returns the partition to record before the topic grows for the first time. `None` for an adopted topic,
/// whose older records are its own.
pub(super) fn first_added(topic: &RivvenTopic, reported: &Reported) -> Option<u32> {
    let is_due = topic.annotations().has(annotations::TOPIC_CLAIMED_AT) && bounds(topic).is_none();
    match reported {
        Reported::Present { partitions, .. } if is_due => Some(*partitions),
        _ => None,
    }
}
