//! Observes volume usage, and the claims of brokers that have not started yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::{DateTime, Utc};
use futures::future::join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::cluster::{self as fsm, Claim};

use super::cluster::{LiveCluster, is_storage_edited, own_claims};
use super::expansions::event_sources;
use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::cluster::rejections;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::explain::{self, events_poll_interval, explain_claim};
use crate::k8s::key::ObjectKey;
use crate::k8s::read::Reader;
use crate::k8s::{kubelets, pod, stateful_set};
use crate::memory::Memory;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

/// How often the proxy is asked whether a full disk has space again.
const WHILE_FULL: Duration = Duration::from_secs(10);
/// How often a claim without a volume is diagnosed.
const WHILE_UNBOUND: Duration = Duration::from_secs(10);

/// Returns the brokers, also those that do not exist yet, with rejections, unwatched claims and usage.
pub(crate) async fn with_volumes(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    in_force: Option<&RivvenClusterSpec>,
    storage_bytes: u64,
    mut brokers: Vec<fsm::Broker>,
    now: DateTime<Utc>,
) -> Result<Vec<fsm::Broker>, ObserveError> {
    let spec = in_force.unwrap_or(&owner.cluster.spec);
    fit_to_replicas(&mut brokers, spec.replicas);
    add_rejections(&observer.memory, &mut brokers, storage_bytes);
    if owner.has_finalizer() && in_force.is_some() && owner.deletion().is_none() {
        find_claims(&observer.reader, owner, &mut brokers, spec.replicas).await?;
        find_mounted_claims(observer, owner, &mut brokers).await?;
    }
    measure_volumes(
        observer,
        owner,
        &mut brokers,
        spec.auto_expand().is_some(),
        now,
    )
    .await;
    Ok(brokers)
}

/// Adds the expansions and evictions that the API server last refused.
fn add_rejections(memory: &Memory, brokers: &mut [fsm::Broker], storage_bytes: u64) {
    for claim in brokers
        .iter_mut()
        .filter_map(|broker| broker.claim.as_mut())
    {
        claim.refused = rejections::size(
            memory,
            &claim.uid,
            fsm::storage::desired_request(claim, storage_bytes),
        );
    }
    for pod in brokers.iter_mut().filter_map(|broker| broker.pod.as_mut()) {
        if !pod.terminating {
            pod.held = rejections::eviction(memory, &pod.uid);
        }
    }
}

/// A StatefulSet uses any claim with a matching name, so the uncached claims of brokers that have
/// not started yet are read from the API server.
async fn find_claims(
    reader: &Reader,
    owner: &LiveCluster<'_>,
    brokers: &mut [fsm::Broker],
    replicas: u32,
) -> Result<(), ObserveError> {
    // A claim that a person has rescued may lack the labels, and must not count as lost.
    let started = owner
        .stateful_set
        .as_ref()
        .filter(|_| owner.rebuild == fsm::rebuild::Stage::Off)
        .map_or(0, |set| set.replicas);
    let is_to_start = |broker: &&mut fsm::Broker| {
        let has_started = broker.pod.as_ref().and_then(fsm::Pod::has_started);
        (started..replicas).contains(&broker.ordinal) && has_started != Some(true)
    };
    for broker in brokers
        .iter_mut()
        .filter(is_to_start)
        .filter(|broker| broker.claim.is_none())
    {
        broker.claim = unwatched_claim(reader, owner.key, broker.ordinal).await?;
    }
    Ok(())
}

/// Finds the uncached claims on which brokers have started. An idle cluster must make no request, so each is
/// read once for a pod, whose claim cannot be replaced, and again when the spec changes.
async fn find_mounted_claims(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    brokers: &mut [fsm::Broker],
) -> Result<(), ObserveError> {
    let adopts =
        owner.cluster.annotations().load(annotations::ADOPT_VOLUMES) && !owner.cluster.spec.paused;
    let before = observer
        .memory
        .update(owner.key.uid, |it| std::mem::take(&mut it.mounted_claims));
    for broker in brokers.iter_mut().filter(|it| it.claim.is_none()) {
        let Some(pod) = broker
            .pod
            .as_ref()
            .filter(|it| it.has_started() == Some(true))
        else {
            continue;
        };
        let read_for = (pod.uid.clone(), owner.cluster.metadata.generation);
        broker.claim = match before.get(&read_for) {
            Some(claim) if !adopts && !observer.caches.is_live() => claim.clone(),
            _ => unwatched_claim(&observer.reader, owner.key, broker.ordinal).await?,
        };
        observer.memory.update(owner.key.uid, |it| {
            it.mounted_claims.insert(read_for, broker.claim.clone())
        });
    }
    Ok(())
}

/// Compares the claim template and the claims with the spec in force.
pub(crate) fn provisioning(
    caches: &Caches,
    live: &LiveCluster<'_>,
    spec: &RivvenClusterSpec,
) -> fsm::Provisioning {
    fsm::Provisioning {
        has_other_class: live.own_set().is_some_and(|set| {
            stateful_set::storage_class(set).unwrap_or_default() != spec.storage.storage_class_name
        }),
        is_edited: live.may_correct_storage && is_storage_edited(&live.running().spec, spec),
        unprovisioned: own_claims(caches, live.key)
            .iter()
            .filter(|it| pod::is_unprovisioned(it))
            .filter_map(|it| Some((it.name_any(), it.resource_version()?)))
            .collect(),
        ..fsm::Provisioning::default()
    }
}

/// Returns the claims that wait for a volume to be provisioned.
fn unbound_claims(seen: &fsm::Observation) -> impl Iterator<Item = &Claim> {
    let is_needed = |broker: &&fsm::Broker| broker.pod.is_some() || seen.restore.is_some();
    let claims = seen
        .desired_brokers()
        .filter(is_needed)
        .flat_map(|it| &it.claim);
    claims.filter(|it| !it.bound && !it.deleting && it.volume.is_none())
}

/// Returns why each claim has no volume, by name, once that is overdue.
pub(crate) async fn overdue_claims(
    observer: &Observer,
    namespace: &str,
    seen: &fsm::Observation,
) -> BTreeMap<String, String> {
    let mut overdue = BTreeMap::new();
    let claims: Vec<&Claim> = unbound_claims(seen).collect();
    for claim in claims {
        if let Some(live) = observer.caches.claims.get(namespace, &claim.name)
            && let Some(why) =
                explain_claim(&observer.reader, &observer.memory, &live, seen.seen_at).await
        {
            overdue.insert(claim.name.clone(), why);
        }
    }
    overdue
}

/// Reads volume usage from the kubelets, if permitted. `needed`: automatic expansion is enabled.
async fn measure_volumes(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    brokers: &mut [fsm::Broker],
    needed: bool,
    now: DateTime<Utc>,
) {
    let Some(kubelets) = &observer.kubelets else {
        let why = "no proxy reports it, and volumeFigures.enabled of the operator's chart is false";
        for claim in brokers
            .iter_mut()
            .filter_map(|broker| broker.claim.as_mut())
            .filter(|_| needed)
        {
            claim.usage = fsm::Usage::Unknown {
                why: why.to_owned(),
            };
        }
        return;
    };
    join_all(brokers.iter_mut().map(|broker| async {
        let pod = broker_pod(&observer.caches, owner.key, broker.ordinal);
        if let Some(claim) = broker.claim.as_mut().filter(|claim| claim.bound) {
            claim.usage = kubelets.usage(&claim.name, pod.as_deref(), now).await;
        }
    }))
    .await;
}

/// Returns the requeue interval for unwatched state: disk usage, and why a pod or volume is not created or grown.
pub(crate) fn poll_interval(
    observer: &Observer,
    seen: &fsm::Observation,
    disk: Option<&fsm::GuardedDisk>,
) -> Option<Duration> {
    let runs = seen.brokers.iter().any(|broker| broker.pod.is_some());
    let measured = observer
        .kubelets
        .is_some()
        .then_some(kubelets::POLL_INTERVAL)
        .filter(|_| runs);
    measured
        .into_iter()
        .chain(disk.is_some_and(|it| it.is_full).then_some(WHILE_FULL))
        .chain(unbound_claims(seen).map(|_| WHILE_UNBOUND))
        .chain(event_sources(seen).map(|_| explain::POLL))
        .chain(events_poll_interval(&observer.memory, seen))
        .min()
}

/// Adds the missing desired brokers, and drops surplus ones that have neither a pod nor a claim.
fn fit_to_replicas(brokers: &mut Vec<fsm::Broker>, replicas: u32) {
    brokers.retain(|broker| {
        broker.ordinal < replicas || broker.pod.is_some() || broker.claim.is_some()
    });
    let is_missing = |ordinal: &u32| brokers.iter().all(|broker| broker.ordinal != *ordinal);
    let missing: Vec<u32> = (0..replicas).filter(is_missing).collect();
    brokers.extend(missing.into_iter().map(fsm::Broker::unseen));
    brokers.sort_by_key(|broker| broker.ordinal);
}

/// Reads a volume claim that is not cached because it lacks the operator's labels.
pub(crate) async fn unwatched_claim(
    reader: &Reader,
    cluster: ObjectKey<'_>,
    ordinal: u32,
) -> Result<Option<Claim>, ObserveError> {
    let name = names::claim(cluster.name, ordinal);
    let found = reader
        .get::<PersistentVolumeClaim>(cluster.namespace, &name)
        .await?;
    Ok(found.map(|claim| pod::claim(&claim, cluster.uid)))
}

/// Returns the brokers whose claim shows no sign of a resizer.
pub(crate) fn without_resizer(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    brokers: &[fsm::Broker],
) -> BTreeSet<u32> {
    let is_ignored = |claim: &Claim| {
        claim.capacity < Some(claim.requested)
            && (caches.claims.get(cluster.namespace, &claim.name))
                .is_some_and(|live| !pod::has_resizer(&live))
    };
    let ignored = brokers
        .iter()
        .filter(|broker| broker.claim.as_ref().is_some_and(is_ignored));
    ignored.map(|broker| broker.ordinal).collect()
}
