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
use crate::shared::{canary, rebuild};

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

/// Returns true if a proxy that saves deletions has served the topic's volume from its start, and so hides every
/// deleted record. Each proxy since 0.2.0 does, but an adopted volume can be older than its cluster.
pub(super) fn are_deletions_saved(caches: &Caches, topic: &RivvenTopic) -> bool {
    let (namespace, name) = topic.target();
    caches.is_cluster(namespace, name, |cluster| {
        let has_own_volume = !cluster.has_earlier_records()
            || cluster.spec.restore_from.is_some()
            || rebuild::recorded(cluster).rebuilt_at.is_some();
        let pod = broker_pod(caches, ObjectKey::of(cluster), 0);
        // A pod that is missing from the cache must not cost a record.
        let has_proxy = pod.is_none_or(|it| it.annotations().has(annotations::DISK_GUARD));
        cluster.has_new_defaults() && has_own_volume && has_proxy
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
