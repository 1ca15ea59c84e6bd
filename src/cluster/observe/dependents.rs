//! Lists the objects that refer to a cluster and so block its deletion.

use kube::ResourceExt;

use crate::api::{RivvenConnect, RivvenTopic};
use crate::k8s::caches::Caches;
use crate::k8s::caches::progress::describe_scope;
use crate::k8s::key::ObjectKey;
use crate::shared::cluster_ref::{may_refer, unreadable_scopes};

/// Bounds the status, because one that is too large for the API server would block the deletion.
const MAX_LISTED: usize = 10;

/// Returns the topics and connects with a permitted reference to a cluster, as `Kind
/// namespace/name`, followed by the unreadable scopes that may hold more.
pub(crate) fn list_dependents(caches: &Caches, cluster: ObjectKey<'_>) -> Vec<String> {
    let target = (cluster.namespace, cluster.name);
    let may = |namespace: &str| may_refer(caches, cluster.namespace, cluster.name, namespace);
    let mut topics = caches.topic_names.of(Some(target));
    topics
        .retain(|(namespace, name)| may(namespace) && caches.topics.get(namespace, name).is_some());
    let topics = topics
        .iter()
        .map(|(namespace, name)| format!("RivvenTopic {namespace}/{name}"));

    let refers = |connect: &RivvenConnect| {
        connect
            .spec
            .cluster_ref
            .target(connect.metadata.namespace.as_deref().unwrap_or_default())
            == target
    };
    let mut connects = caches
        .connects
        .select_all(|connect| connect.0.as_ref().is_ok_and(refers));
    connects.retain(|connect| may(&connect.namespace().unwrap_or_default()));
    let connects = connects.iter().map(|connect| {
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
    let mut unread = unreadable_scopes::<RivvenTopic>(caches, cluster.namespace, cluster.name);
    unread.extend(unreadable_scopes::<RivvenConnect>(
        caches,
        cluster.namespace,
        cluster.name,
    ));
    unread.sort();
    unread.dedup();
    all.extend(unread.iter().map(|scope| {
        format!(
            "possibly objects in {}, which cannot be read",
            describe_scope(scope)
        )
    }));
    all
}
