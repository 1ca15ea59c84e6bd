//! Observes the disks of a cluster, and the changes of their claims.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::ResourceExt;
use rivven_fsm::cluster::{GuardedDisk, Provisioning, Storage};
use rivven_fsm::facts::{Broker, Claim};

use crate::annotations::{self, Annotations};
use crate::api::RivvenClusterSpec;
use crate::cluster::observe::basis::Basis;
use crate::cluster::observe::cluster::{is_storage_edited, own_claims};
use crate::cluster::observe::expansions::{self, event_sources};
use crate::cluster::observe::protection::Protection;
use crate::cluster::observe::volumes::without_resizer;
use crate::cluster::render;
use crate::k8s::explain::{self, events_poll_interval, explain_claim};
use crate::k8s::{kubelets, pod, stateful_set};

/// How often the proxy is asked whether a full disk has space again.
const WHILE_FULL: Duration = Duration::from_secs(10);
/// How often a claim without a volume is diagnosed.
const WHILE_UNBOUND: Duration = Duration::from_secs(10);

pub(super) async fn observe(
    basis: &Basis<'_>,
    spec: &RivvenClusterSpec,
    protection: &Protection<'_>,
    disk: Option<GuardedDisk>,
    unlabelled_claims: Vec<String>,
) -> Storage {
    Storage {
        without_resizer: without_resizer(&basis.observer.caches, basis.live.key, basis.brokers),
        provisioning: provisioning(basis, spec).await,
        expansions: Box::pin(expansions::observe(basis)).await,
        poll_interval: poll_interval(basis, disk.as_ref()),
        disk,
        unlabelled_claims,
        check: protection.volume_check(),
    }
}

/// Compares the claim template and the claims with the spec in force.
async fn provisioning(basis: &Basis<'_>, spec: &RivvenClusterSpec) -> Provisioning {
    let (caches, live) = (&basis.observer.caches, basis.live);
    let claims = own_claims(caches, live.key);
    Provisioning {
        has_other_class: live.own_set().is_some_and(|set| {
            stateful_set::storage_class(set).unwrap_or_default() != spec.storage.storage_class_name
        }),
        is_edited: live.may_correct_storage && is_storage_edited(&live.running().spec, spec),
        has_requested_claim: claims.iter().any(|it| {
            it.annotations().load(annotations::SOURCE) == Some(&render::claim::fingerprint(spec))
        }),
        unprovisioned: claims
            .iter()
            .filter(|it| pod::is_unprovisioned(it))
            .filter_map(|it| Some((it.name_any(), it.resource_version()?)))
            .collect(),
        overdue: overdue_claims(basis).await,
    }
}

/// Returns the claims that wait for a volume to be provisioned.
fn unbound_claims<'a>(basis: &'a Basis<'_>) -> impl Iterator<Item = &'a Claim> {
    let is_needed = |broker: &&Broker| broker.pod.is_some() || basis.restore.is_some();
    let claims = basis
        .desired_brokers()
        .filter(is_needed)
        .flat_map(|it| &it.claim);
    claims.filter(|it| !it.bound && !it.deleting && it.volume.is_none())
}

/// Returns why each claim has no volume, by name, once that is overdue.
async fn overdue_claims(basis: &Basis<'_>) -> BTreeMap<String, String> {
    let (observer, namespace) = (basis.observer, basis.live.key.namespace);
    let mut overdue = BTreeMap::new();
    let claims: Vec<&Claim> = unbound_claims(basis).collect();
    for claim in claims {
        if let Some(live) = observer.caches.claims.get(namespace, &claim.name)
            && let Some(why) =
                explain_claim(&observer.reader, &observer.memory, &live, basis.now).await
        {
            overdue.insert(claim.name.clone(), why);
        }
    }
    overdue
}

/// Returns the requeue interval for unwatched state: disk usage, and why a pod or volume is not created or grown.
fn poll_interval(basis: &Basis<'_>, disk: Option<&GuardedDisk>) -> Option<Duration> {
    let Basis { observer, live, .. } = basis;
    let set = live
        .stateful_set
        .as_ref()
        .filter(|_| live.deletion().is_none());
    let runs = basis.brokers.iter().any(|broker| broker.pod.is_some());
    let measured = observer
        .kubelets
        .is_some()
        .then_some(kubelets::POLL_INTERVAL)
        .filter(|_| runs);
    measured
        .into_iter()
        .chain(disk.is_some_and(|it| it.is_full).then_some(WHILE_FULL))
        .chain(unbound_claims(basis).map(|_| WHILE_UNBOUND))
        .chain(event_sources(basis).map(|_| explain::POLL))
        .chain(events_poll_interval(&observer.memory, set, basis.brokers))
        .min()
}
