//! Chooses whether workers use TLS. They follow the running broker, whose restart may wait for days.

use crate::api::{RivvenConnect, TlsSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::shared::certificate::served_tls;

/// Returns the settings to use instead of the requested ones, and why. `last` has those with which the
/// workers last used TLS.
///
/// They differ only while the cluster's spec agrees with the connect's. So a cluster that drops TLS
/// cannot make a connect that asks for it send plaintext.
pub(super) fn instead(
    caches: &Caches,
    connect: &RivvenConnect,
    last: Option<&TlsSpec>,
) -> Option<(TlsSpec, String)> {
    let (namespace, name) = connect
        .spec
        .cluster_ref
        .target(ObjectKey::of(connect).namespace);
    let found = caches.clusters.get(namespace, name)?;
    let (cluster, is_requested) = (found.0.as_ref().ok()?, connect.spec.tls.enabled);
    let is_served = served_tls(caches, ObjectKey::of(cluster), &cluster.spec.tls).enabled;
    if is_served == is_requested || cluster.spec.tls.enabled != is_requested {
        return None;
    }
    let (tls, state) = if is_served {
        (last?.clone(), "on")
    } else {
        (TlsSpec::default(), "off")
    };
    let message = format!(
        "TLS stays {state} until the broker of RivvenCluster {name} has restarted with its own change, which may wait for a maintenance window"
    );
    Some((tls, message))
}
