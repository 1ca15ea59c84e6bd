//! Observes what a cluster reports by conditions alone, without a change of phase.

use std::net::IpAddr;

use kube::ResourceExt;
use rivven_fsm::cluster::{Broker, Observation};
use rivven_fsm::retention::Enforcement;

use crate::annotations::{self, Annotations};
use crate::api::{DeleteExpired, RivvenCluster, RivvenTopic};
use crate::broker::{BrokerAddress, Load, Token};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::memory::Memory;
use crate::names;
use crate::observer::{Observer, Settings};
use crate::shared::accepted_spec::{accepted_spec, needs_operator_retention};
use crate::shared::brokers::broker_pod;
use crate::shared::retention::settings;

/// Returns the state of a cluster's retention, if the operator enforces it.
pub(crate) fn retention_status(
    caches: &Caches,
    memory: &Memory,
    cluster: &RivvenCluster,
    observed: &Observation,
) -> Option<Enforcement> {
    let features = &observed.capabilities;
    let spec = accepted_spec(caches, ObjectKey::of(cluster))
        .filter(|_| needs_operator_retention(features))?;
    let last = memory
        .get(&cluster.uid()?, |state| state.retention_result.clone())
        .unwrap_or_default();
    let failure = last.failure.or_else(|| {
        let unknown = caches
            .unknown_on::<RivvenTopic>(cluster)
            .into_iter()
            .next()?;
        Some(format!(
            "{unknown}, where a RivvenTopic may manage a topic that looks unmanaged"
        ))
    });
    Some(Enforcement {
        scope: settings(cluster, &spec).map(|it| it.scope),
        is_turned_off: [&spec, &cluster.spec]
            .iter()
            .any(|it| it.storage.delete_expired == Some(DeleteExpired::Never)),
        segment_bytes: spec.config.segment_bytes(),
        volume_bytes: observed.storage_bytes,
        fewest_bytes: last.fewest_bytes,
        failure,
    })
}

/// Returns the settings of the spec in force that this installation does not allow.
pub(crate) fn not_allowed_in_force(
    caches: &Caches,
    settings: &Settings,
    cluster: &RivvenCluster,
) -> Vec<String> {
    let spec = accepted_spec(caches, ObjectKey::of(cluster));
    spec.map(|spec| settings.refused_of_cluster(ObjectKey::of(cluster).namespace, &spec))
        .unwrap_or_default()
}

/// Returns what a running standalone broker holds open.
pub(crate) async fn load(
    observer: &Observer,
    cluster: &RivvenCluster,
    seen: &Observation,
    broker: Option<(&BrokerAddress, &Token)>,
) -> Option<Load> {
    let (address, token) = broker
        .filter(|_| !seen.capabilities.clustering && seen.broker(0).is_some_and(Broker::serves))?;
    let pod = broker_pod(&observer.caches, ObjectKey::of(cluster), 0)?;
    let container = pod::container_id(&pod)?;
    Box::pin(crate::broker::load(
        &observer.brokers,
        address,
        container,
        token,
    ))
    .await
}

/// Reports the address whose connections the proxy has `limited`, or else a standalone broker that may refuse
/// connections. The broker reports only their total, and not the number for each address.
pub(crate) fn connection_limit(
    caches: &Caches,
    cluster: &RivvenCluster,
    load: Option<Load>,
    limited: Option<IpAddr>,
) -> Option<String> {
    if let Some(address) = limited {
        return Some(format!(
            "the proxy has recently refused or closed connections from {address}, because that address had as many as config.maxConnectionsPerIp allows"
        ));
    }
    let load = load?;
    let limit = accepted_spec(caches, ObjectKey::of(cluster))?
        .config
        .max_connections_per_ip;
    (load.connections >= limit.into()).then(|| format!("the broker has {limit} or more connections, and refuses more than config.maxConnectionsPerIp ({limit}) from one address"))
}

pub(crate) fn kept_records(memory: &Memory, cluster: &RivvenCluster) -> u64 {
    let uid = cluster
        .uid()
        .filter(|_| cluster.annotations().has(annotations::RESTORED));
    uid.and_then(|uid| {
        memory.get(&uid, |state| {
            state
                .kept_records
                .values()
                .copied()
                .reduce(u64::saturating_add)
        })
    })
    .unwrap_or(0)
}

/// Reports a `restoreFrom` that had no records, until a person confirms the restore.
pub(crate) fn empty_restore(cluster: &RivvenCluster) -> Option<String> {
    let restored = cluster.annotations().load(annotations::RESTORED)?;
    let point = restored.strip_suffix(names::NO_RECORDS)?;
    // Users can write the annotation.
    Some(format!("the restored backup ({point:.64}) had no records"))
}

/// Reports a `restoreFrom` whose backup had a gap, until a person confirms the restore.
pub(crate) fn incomplete_restore(cluster: &RivvenCluster) -> Option<String> {
    let restored = cluster.annotations().load(annotations::RESTORED)?;
    let (_, missed) = restored.split_once(names::WITHOUT)?;
    // Users can write the annotation.
    Some(format!("the restored backup lacks {missed:.1024}"))
}
