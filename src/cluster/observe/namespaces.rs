//! Observes which other namespaces have objects on a cluster, and whether they are watched.

use std::collections::BTreeSet;

use kube::ResourceExt;
use kube::core::DeserializeGuard;
use rivven_fsm::cluster::Namespaces;

use crate::api::RivvenCluster;
use crate::k8s::caches::known::{Partial, allows, recorded_users};
use crate::k8s::caches::{Cache, Caches};
use crate::k8s::key::ObjectKey;
use crate::reconcile::Reconciler;

pub(crate) fn observe(caches: &Caches, cluster: &RivvenCluster) -> Namespaces {
    let allowed = &cluster.spec.allowed_namespaces;
    let mut found = Namespaces {
        recorded: recorded_users(cluster),
        unwatched: caches.unwatched_users(cluster),
        unwatched_entries: allowed
            .iter()
            .filter(|it| !caches.progress.is_watched(it))
            .cloned()
            .collect(),
        ..Namespaces::default()
    };
    if caches.is_live() {
        // No restart depends on the record, so none must wait for lists of all the teams' objects.
        found.using.clone_from(&found.recorded);
    } else if !allowed.is_empty() {
        found.using = using(caches, cluster, &found.recorded);
    }
    found
}

fn using(
    caches: &Caches,
    cluster: &RivvenCluster,
    recorded: &BTreeSet<String>,
) -> BTreeSet<String> {
    let topics = caches.topics_of(cluster);
    let of_topics = Partial {
        seen: topics
            .seen
            .into_iter()
            .map(|(namespace, _)| namespace)
            .collect(),
        unknown: topics.unknown,
    };
    // Backups and restores are always in the cluster's own namespace.
    let kinds = [
        of_topics,
        of_kind(caches, &caches.connects, cluster),
        of_kind(caches, &caches.users, cluster),
    ];
    let mut using = BTreeSet::new();
    for Partial { seen, unknown } in kinds {
        using.extend(seen);
        let is_unknown = |namespace: &&String| unknown.iter().any(|it| it.covers(namespace));
        using.extend(recorded.iter().filter(is_unknown).cloned());
    }
    using.retain(|it| it != ObjectKey::of(cluster).namespace && allows(cluster, it));
    using
}

fn of_kind<K: Reconciler>(
    caches: &Caches,
    cache: &Cache<DeserializeGuard<K>>,
    cluster: &RivvenCluster,
) -> Partial<String> {
    let key = ObjectKey::of(cluster);
    let found = caches.allowed_on(cache, cluster, |it| {
        it.cluster() == Some((key.namespace, key.name))
    });
    Partial {
        seen: found.seen.iter().filter_map(|it| it.namespace()).collect(),
        unknown: found.unknown,
    }
}
