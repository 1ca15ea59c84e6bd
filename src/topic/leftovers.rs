//! Reads what tells the records of a topic from those of a deleted one, whose files the broker keeps.

use chrono::{DateTime, Utc};
use kube::ResourceExt;
use rivven_fsm::retention::Millis;
use rivven_fsm::topic::Creation;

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

pub(super) fn creation(topic: &RivvenTopic) -> Creation {
    let recorded = topic.annotations();
    Creation {
        claimed_at: recorded.load(annotations::TOPIC_CLAIMED_AT),
        made_at: recorded.load(annotations::TOPIC_MADE_AT),
        grown_from: recorded.load(annotations::TOPIC_GROWN_FROM),
    }
}

/// Returns since when the topic's broker is known to have its volume.
pub(super) fn volume_since(caches: &Caches, topic: &RivvenTopic) -> Option<Millis> {
    let (namespace, name) = topic.target();
    let found = caches.clusters.get(namespace, name)?;
    let since = has_volume_since(caches, found.0.as_ref().ok()?)?;
    Some(since.timestamp_millis())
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
