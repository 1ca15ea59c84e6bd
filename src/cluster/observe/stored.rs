//! First stage: what Kubernetes stores of a cluster.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Object};
use serde_json::{Value, json};

use super::certificate;
use super::history::{History, Revision};
use super::live::cached_object;
use crate::api::{ReclaimPolicy, RivvenCluster, RivvenClusterSpec};
use crate::broker::{Freshness, capabilities};
use crate::cluster::{moves, render};
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::ownership::{has_finalizer, is_foreign};
use crate::k8s::pod;
use crate::k8s::read::Reader;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::brokers::broker_pod;
use crate::shared::canary;

/// What Kubernetes stores of a cluster.
pub(super) struct Stored<'a> {
    pub(super) cluster: &'a RivvenCluster,
    pub(super) key: ObjectKey<'a>,
    /// The object of the StatefulSet's name, whoever controls it.
    pub(super) live_set: Option<Value>,
    /// The same, if the cluster controls it.
    pub(super) stateful_set: Option<fsm::StatefulSet>,
    /// The specs that brokers run and ran by.
    pub(super) history: History,
    /// What the spec asks for now.
    pub(super) requested: Revision,
    /// The certificate that the running brokers were rendered with.
    pub(super) carried: Option<render::Material>,
    /// What is noted of a StatefulSet that is being replaced.
    pub(super) remains: Option<Value>,
    /// Clients are only in the namespaces that the spec names, also where it names none.
    pub(super) closed: bool,
    /// What neither the brokers of a new cluster nor this operator can do.
    pub(super) unsupported: Vec<String>,
    /// The replicas that are noted to be on the move.
    pub(super) moves: Vec<fsm::Move>,
    /// No pod has used the volume of broker 0 before its current one.
    pub(super) is_first_pod: bool,
}

pub(super) async fn read_stored<'a>(
    observer: &Observer,
    cluster: &'a RivvenCluster,
) -> Result<Stored<'a>, ObserveError> {
    let key = ObjectKey::of(cluster);
    let found = read_stateful_set(&observer.caches, &observer.reader, cluster, key).await?;
    let live_set = found.as_deref().map(|set| json!(set));
    let own = live_set.as_ref().filter(|set| !is_foreign(set, key.uid));
    let stateful_set = found
        .as_deref()
        .filter(|_| own.is_some())
        .map(pod::stateful_set);
    let map = cached_object(&observer.caches, key, Object::ConfigMap);
    let own_map = map.as_ref().filter(|map| !is_foreign(map, key.uid));
    let is_new = !has_finalizer(cluster) && own.is_none() && own_map.is_none();
    let history = own.map_or_else(
        || history_from_config_map(&observer.caches, key, map.as_ref()),
        History::of,
    );
    let noted = cluster.annotations().get(names::MOVES);
    Ok(Stored {
        cluster,
        key,
        stateful_set,
        requested: history.requested(cluster),
        is_first_pod: history.proven.is_none()
            && is_first_pod(&observer.caches, cluster).unwrap_or(false),
        unsupported: if history.accepted.is_none() {
            restore_unsupported(&observer.reader, &observer.settings, &cluster.spec)
        } else {
            Vec::new()
        },
        history,
        carried: certificate::carried(own, map.as_ref()),
        closed: is_new || cluster.annotations().contains_key(names::CLIENTS),
        remains: own_map
            .and_then(|map| map["metadata"]["annotations"].get(names::REPLACED).cloned()),
        moves: noted.map(|note| moves::parse(note)).unwrap_or_default(),
        live_set,
    })
}

/// The StatefulSet controller creates a claim and its first pod together. A new claim may be bound
/// to a rescued volume, but then the cluster has had a canary.
fn is_first_pod(caches: &Caches, cluster: &RivvenCluster) -> Option<bool> {
    let key = ObjectKey::of(cluster);
    let claim = caches
        .claims
        .get(key.namespace, &names::claim(key.name, 0))?;
    let later = pod::time(&broker_pod(caches, key, 0)?.creation_timestamp()?)
        - pod::time(&claim.creation_timestamp()?);
    let has_run =
        canary::recorded(cluster).created || cluster.annotations().contains_key(names::FORMED);
    Some(later.num_seconds() <= 2 && !has_run)
}

/// What stands in the way of a cluster that is to begin with a backup.
fn restore_unsupported(
    reader: &Reader,
    settings: &Settings,
    spec: &RivvenClusterSpec,
) -> Vec<String> {
    if spec.restore_from.is_none() {
        return Vec::new();
    }
    let image = settings.backup_image.is_none() && !reader.plan_only;
    let image = image.then(|| "restoreFrom: this operator does not know the image that writes volumes: start it with --backup-image, as its chart does".to_owned());
    capabilities::without_restore(spec.release())
        .into_iter()
        .chain(image)
        .collect()
}

async fn read_stateful_set(
    caches: &Caches,
    reader: &Reader,
    cluster: &RivvenCluster,
    key: ObjectKey<'_>,
) -> Result<Option<Arc<StatefulSet>>, ObserveError> {
    let name = names::stateful_set(key.name);
    match caches.stateful_sets.get(key.namespace, &name) {
        Some(cached) => Ok(Some(cached)),
        // The finalizer is set before anything is created, so without it there is nothing to
        // ask the API server for.
        None if !has_finalizer(cluster) => Ok(None),
        // The watch shows only objects with the operator's labels, and a foreign one need not
        // have them.
        None => Ok(reader
            .get::<StatefulSet>(key.namespace, &name)
            .await?
            .map(Arc::new)),
    }
}

/// The history while the StatefulSet is being replaced: the ConfigMap carries it too. Where no
/// volume is proven to be the cluster's, no broker ever ran, and no spec is in force.
fn history_from_config_map(caches: &Caches, key: ObjectKey<'_>, map: Option<&Value>) -> History {
    let claims = caches
        .claims
        .select(key.namespace, |claim| pod::claim(claim, key.uid).ours);
    match map.filter(|map| !is_foreign(map, key.uid)) {
        Some(map) if !claims.is_empty() => History::of(map),
        _ => History::default(),
    }
}

impl Stored<'_> {
    /// The StatefulSet as JSON, if the cluster controls it.
    pub(super) fn own_set(&self) -> Option<&Value> {
        self.live_set
            .as_ref()
            .filter(|_| self.stateful_set.is_some())
    }

    /// The spec that the brokers run by, or the requested one while none was accepted.
    pub(super) fn running(&self) -> &Revision {
        self.history.accepted.as_ref().unwrap_or(&self.requested)
    }

    /// Every spec that may be in force after this look.
    pub(super) fn specs(&self) -> impl Iterator<Item = &RivvenClusterSpec> {
        let History {
            accepted, proven, ..
        } = &self.history;
        [Some(&self.requested), accepted.as_ref(), proven.as_ref()]
            .into_iter()
            .flatten()
            .map(|revision| &revision.spec)
    }

    pub(super) fn has_finalizer(&self) -> bool {
        has_finalizer(self.cluster)
    }

    pub(super) fn deletion(&self) -> Option<fsm::Deletion> {
        let requested_at = pod::time(self.cluster.metadata.deletion_timestamp.as_ref()?);
        Some(fsm::Deletion {
            requested_at,
            reclaim: policy(self.cluster.spec.storage.reclaim_policy),
        })
    }

    /// Whether it is noted that the brokers were made one cluster.
    pub(super) fn is_formed(&self) -> bool {
        self.cluster
            .annotations()
            .get(names::FORMED)
            .is_some_and(|uid| uid == self.key.uid)
    }

    /// How old answers of the brokers may be, as far as the number of brokers and the places of
    /// replicas are concerned.
    pub(super) fn freshness(&self) -> Freshness {
        let (wanted, running) = (self.cluster.spec.replicas, self.running().spec.replicas);
        let scales = running != wanted
            || self
                .stateful_set
                .as_ref()
                .is_some_and(|set| set.replicas != running);
        if wanted < running {
            // Whether fewer brokers are possible is decided once: a topic that was made a moment
            // ago must be seen.
            Freshness::Now
        } else if scales || !self.moves.is_empty() {
            Freshness::Recent
        } else {
            Freshness::Settled
        }
    }
}

pub(super) const fn policy(policy: ReclaimPolicy) -> fsm::ReclaimPolicy {
    match policy {
        ReclaimPolicy::Retain => fsm::ReclaimPolicy::Retain,
        ReclaimPolicy::Delete => fsm::ReclaimPolicy::Delete,
    }
}
