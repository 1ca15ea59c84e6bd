//! Observes volume usage, and the claims of brokers that have not started yet.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use futures::future::join_all;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use rivven_fsm::cluster as fsm;
use rivven_fsm::facts::{self, Claim};

use super::cluster::LiveCluster;
use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::cluster::rejections;
use crate::k8s::caches::Caches;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::k8s::read::Reader;
use crate::memory::Memory;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::broker_pod;

/// Returns the brokers, also those that do not exist yet, with rejections, unwatched claims and usage.
pub(crate) async fn with_volumes(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    in_force: Option<&RivvenClusterSpec>,
    creates_claim: bool,
    storage_bytes: u64,
    mut brokers: Vec<facts::Broker>,
    now: DateTime<Utc>,
) -> Result<Vec<facts::Broker>, ObserveError> {
    let spec = in_force.unwrap_or(&owner.cluster.spec);
    fit_to_replicas(&mut brokers, spec.replicas);
    add_rejections(&observer.memory, &mut brokers, storage_bytes);
    // The operator's own attempt to create the claim fails if a foreign one has the name.
    let is_tried = creates_claim && owner.is_first_attempt;
    if owner.has_finalizer() && in_force.is_some() && owner.deletion().is_none() && !is_tried {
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
fn add_rejections(memory: &Memory, brokers: &mut [facts::Broker], storage_bytes: u64) {
    for claim in brokers
        .iter_mut()
        .filter_map(|broker| broker.claim.as_mut())
    {
        claim.refused = rejections::size(
            memory,
            &claim.uid,
            fsm::plan::storage::desired_request(claim, storage_bytes),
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
    brokers: &mut [facts::Broker],
    replicas: u32,
) -> Result<(), ObserveError> {
    // A claim that a person has rescued may lack the labels, and must not count as lost.
    let started = owner
        .stateful_set
        .as_ref()
        .filter(|_| owner.rebuild == fsm::rebuild::Stage::Off && !owner.creates_placeholders())
        .map_or(0, |set| set.replicas);
    let is_to_start = |broker: &&mut facts::Broker| {
        let has_started = broker.pod.as_ref().and_then(facts::Pod::has_started);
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
    brokers: &mut [facts::Broker],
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

/// Reads volume usage from the kubelets, if permitted. `needed`: automatic expansion is enabled.
async fn measure_volumes(
    observer: &Observer,
    owner: &LiveCluster<'_>,
    brokers: &mut [facts::Broker],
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
            claim.usage = facts::Usage::Unknown {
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

/// Adds the missing desired brokers, and drops surplus ones that have neither a pod nor a claim.
fn fit_to_replicas(brokers: &mut Vec<facts::Broker>, replicas: u32) {
    brokers.retain(|broker| {
        broker.ordinal < replicas || broker.pod.is_some() || broker.claim.is_some()
    });
    let is_missing = |ordinal: &u32| brokers.iter().all(|broker| broker.ordinal != *ordinal);
    let missing: Vec<u32> = (0..replicas).filter(is_missing).collect();
    brokers.extend(missing.into_iter().map(facts::Broker::unseen));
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
    brokers: &[facts::Broker],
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
