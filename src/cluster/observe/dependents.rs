//! Lists the objects that refer to a cluster and so block its deletion.

use std::collections::BTreeSet;

use kube::ResourceExt;

use crate::api::RivvenCluster;
use crate::k8s::caches::Caches;
use crate::k8s::caches::known::allows;
use crate::k8s::key::ObjectKey;
use crate::reconcile::Reconciler;
use crate::shared::accepted_connect::in_force;

/// Bounds the status, because one that is too large for the API server would block the deletion.
const MAX_LISTED: usize = 10;

/// Returns the topics and connects with a permitted reference to a cluster, as `Kind
/// namespace/name`, followed by the unreadable scopes that may hold more.
pub(crate) fn list_dependents(caches: &Caches, cluster: &RivvenCluster) -> Vec<String> {
    let key = ObjectKey::of(cluster);
    let topics = caches.topics_of(cluster);
    let connects = caches.allowed_on(&caches.connects, cluster, |it| {
        let target = Some((key.namespace, key.name));
        // Its workers stay on this cluster while an edit of `clusterRef` waits.
        it.cluster() == target || in_force(caches, it).is_some_and(|it| it.cluster() == target)
    });
    let unknown: BTreeSet<_> = topics.unknown.iter().chain(&connects.unknown).collect();
    let topics = topics
        .seen
        .iter()
        .filter(|(namespace, name)| {
            allows(cluster, namespace) && caches.topics.get(namespace, name).is_some()
        })
        .map(|(namespace, name)| format!("RivvenTopic {namespace}/{name}"));
    let connects = connects.seen.iter().map(|connect| {
        format!(
            "RivvenConnect {}/{}",
            connect.namespace().unwrap_or_default(),
            connect.name_any()
        )
    });

    let mut all: Vec<String> = topics.chain(connects).collect();
    all.sort();
    if all.len() > MAX_LISTED {
        let others = all.len() - MAX_LISTED;
        all.truncate(MAX_LISTED);
        all.push(format!("{others} more"));
    }
    all.extend(
        unknown
            .iter()
            .map(|it| format!("possibly objects in {}, which cannot be read", it.place())),
    );
    all
}
