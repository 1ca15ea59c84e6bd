//! Chooses whether workers use TLS. They follow the running broker, whose restart may wait for days.

use serde::Deserialize;
use serde_json::json;

use crate::api::{RivvenConnect, TlsSpec};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::memory::Memory;
use crate::shared::certificate::served_tls;

/// Remembers the settings of an accepted spec. A commit that turns TLS on can be reverted while the
/// broker restarts for it, and the workers then need its settings, although they never ran with them.
pub(super) fn remember(memory: &Memory, connect: &RivvenConnect) {
    if connect.spec.tls.enabled {
        let tls = Box::new(json!(connect.spec.tls));
        memory.update(ObjectKey::of(connect).uid, |state| {
            state.last_tls = Some(tls);
        });
    }
}

/// Returns the last settings with TLS that this process has seen.
pub(super) fn remembered(memory: &Memory, connect: &RivvenConnect) -> Option<TlsSpec> {
    memory.get(ObjectKey::of(connect).uid, |state| {
        TlsSpec::deserialize(state.last_tls.as_deref()?).ok()
    })
}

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
