//! Observes what the containers beside a single broker report.

use std::net::IpAddr;

use rivven_contract::proxy::ProxyHealth;
use rivven_fsm::cluster::{ProxyReport, Sidecars};

use crate::api::RivvenCluster;
use crate::broker::{BrokerAddress, Load, Token};
use crate::cluster::losses::{self, Loss};
use crate::cluster::observe::basis::Basis;
use crate::cluster::observe::protection::Protection;
use crate::cluster::observe::trimmer;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::shared::accepted_spec::accepted_spec;
use crate::shared::brokers::broker_pod;

pub(super) fn observe(
    basis: &Basis<'_>,
    protection: &Protection<'_>,
    health: Option<&ProxyHealth>,
    load: Option<Load>,
    unguarded_compactions: Vec<String>,
) -> Sidecars {
    let (observer, cluster) = (basis.observer, basis.live.cluster);
    let limited = health.and_then(|it| it.limited_address);
    let losses = Loss::of(health);
    Sidecars {
        trimmer: trimmer::observe(observer, basis.live),
        unguarded_compactions,
        connection_limit: connection_limit(&observer.caches, cluster, load, limited),
        clients_unprotected: protection.clients_unprotected(),
        has_aborted_records: basis.live.has_aborted_records,
        waits_for_proxy: protection.waits_for_proxy(),
        proxy: health.map(|it| ProxyReport {
            has_transactions: it.transactions,
            aborted: it.aborted_ranges.clone(),
            new_losses: losses::unseen(cluster, &losses),
            has_unrecorded_ids: losses.iter().any(|it| it.lacks_recorded_id(cluster)),
        }),
        open_files: protection.open_files(load.unwrap_or_default()),
    }
}

/// Returns what a standalone broker that serves holds open.
pub(super) async fn load(
    basis: &Basis<'_>,
    address: Option<&BrokerAddress>,
    token: Option<&Token>,
) -> Option<Load> {
    let observer = basis.observer;
    let address = address.filter(|_| !basis.spec.capabilities.clustering)?;
    let pod = broker_pod(&observer.caches, basis.live.key, 0)?;
    let container = pod::container_id(&pod)?;
    Box::pin(crate::broker::load(
        &observer.brokers,
        address,
        container,
        token?,
    ))
    .await
}

/// Reports the address whose connections the proxy has `limited`, or else a standalone broker that may refuse
/// connections. The broker reports only their total, and not the number for each address.
fn connection_limit(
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
