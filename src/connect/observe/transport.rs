//! Observes the TLS of a connect's cluster, and remembers the last settings with TLS.

use serde::Deserialize;
use serde_json::json;

use crate::api::{RivvenConnect, TlsSpec};
use crate::connect::render::image::is_shipped;
use crate::k8s::key::ObjectKey;
use crate::memory::Memory;
use crate::observer::Observer;
use crate::shared::access::state::needs_login;
use crate::shared::broker_tls::{BrokerTls, broker_tls};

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

/// The TLS of a connect's cluster.
#[derive(Default)]
pub(super) struct Transport {
    pub served: Option<BrokerTls>,
    /// The cluster's spec asks for TLS.
    pub is_planned: bool,
    /// Our own worker or forwarder connects to the broker. Another program may be unable to use TLS.
    pub has_own_client: bool,
}

impl Transport {
    /// Returns `None` if there is no such cluster.
    pub(super) fn of(observer: &Observer, connect: &RivvenConnect) -> Option<Self> {
        let (namespace, name) = connect.target();
        let found = observer.caches.clusters.get(namespace, name)?;
        let cluster = found.0.as_ref().ok()?;
        Some(Self {
            served: broker_tls(observer, cluster),
            is_planned: cluster.spec.tls.enabled,
            has_own_client: is_shipped(&connect.spec.image)
                || needs_login(&observer.caches, ObjectKey::of(cluster)),
        })
    }

    /// Whether the broker serves TLS, and the workers can connect without `tls` in their spec.
    pub(super) fn needs_no_setting(&self) -> bool {
        self.has_own_client && self.served.as_ref().is_some_and(|it| !it.is_mutual())
    }
}
