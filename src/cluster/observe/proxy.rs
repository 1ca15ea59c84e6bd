//! Observes the TLS proxy in the pod of a standalone broker.

use chrono::{DateTime, Utc};
use rivven_fsm::facts::{self, pod_fault};

use crate::broker::proxy_status;
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::names;
use crate::observer::Observer;
use crate::shared::brokers::{broker_address, broker_pod};
use crate::shared::certificate::{ProxyCertificate, follow_proxy, proxy_tls};
use crate::shared::credentials::Credentials;

/// Asks the proxy whether its certificate has changed, so that the Secret is read only then.
pub(crate) async fn poll(
    observer: &Observer,
    key: ObjectKey<'_>,
    now: DateTime<Utc>,
) -> Option<ProxyCertificate> {
    let pod = broker_pod(&observer.caches, key, 0).filter(|pod| pod::takes_clients(pod));
    let tls = pod.as_deref().and_then(proxy_tls)?;
    // In plaintext, because the operator may not trust the new certificate yet.
    let address = broker_address(&observer.settings, key, 0, &Credentials::default());
    let status = proxy_status(&observer.brokers, &address).await.ok()?;
    Some(follow_proxy(&observer.reader, key, &tls, status, (&address.host, now)).await)
}

/// Reports a fault of the proxy as that of its pod. This must follow admission, which needs to know
/// whether the broker's own container has started.
pub(crate) fn add_fault(
    caches: &Caches,
    key: ObjectKey<'_>,
    brokers: &mut [facts::Broker],
    now: DateTime<Utc>,
) {
    let (
        [
            facts::Broker {
                pod: Some(seen), ..
            },
        ],
        Some(live),
    ) = (brokers, broker_pod(caches, key, 0))
    else {
        return;
    };
    let proxy = pod::container_facts(&live, names::PROXY_CONTAINER);
    if proxy.container != facts::Container::Unreported && pod_fault(&proxy, None, now).is_some() {
        (seen.container, seen.last_exit) = (proxy.container, proxy.last_exit);
    }
}
