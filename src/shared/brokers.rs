//! Finds the brokers of a cluster, and the one that takes admin requests.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use rivven_fsm::facts::Cluster;

use super::accepted_spec::accepted_spec;
use super::auth_secret::{AuthKeys, read_auth_secret};
use super::credentials::{Credentials, running_credentials};
use crate::broker::{BrokerAddress, Freshness, Inquiry, Token};
use crate::k8s::caches::Caches;
use crate::k8s::key::ObjectKey;
use crate::k8s::pod;
use crate::names;
use crate::observer::{Observer, Settings};

pub(crate) fn broker_pod(
    caches: &Caches,
    cluster: ObjectKey<'_>,
    ordinal: u32,
) -> Option<Arc<Pod>> {
    caches
        .pods
        .get(cluster.namespace, &names::pod(cluster.name, ordinal))
}

/// Returns a broker's address. It is derived from names only, because a status is not trusted.
pub(crate) fn broker_address(
    settings: &Settings,
    cluster: ObjectKey<'_>,
    ordinal: u32,
    credentials: &Credentials,
) -> BrokerAddress {
    BrokerAddress {
        namespace: cluster.namespace.to_owned(),
        pod: names::pod(cluster.name, ordinal),
        host: names::host(cluster.name, cluster.namespace, ordinal, &settings.domain),
        client_port: names::CLIENT_PORT,
        api_port: names::API_PORT,
        tls: credentials.tls.clone(),
        logins: credentials.logins.clone(),
    }
}

/// How the operator reaches a cluster.
#[derive(Default)]
pub(crate) struct Admin {
    /// The address and container id of the broker to call: the controller leader, if there is one.
    pub broker: Option<(BrokerAddress, String)>,
    /// The token of the brokers' admin API.
    pub token: Option<Token>,
}

impl Admin {
    /// Asks no broker unless the `cluster` is Ready.
    pub(crate) async fn of(
        observer: &Observer,
        (namespace, name): (&str, &str),
        cluster: &Cluster,
    ) -> Self {
        let Cluster::Ready { uid, brokers, .. } = cluster else {
            return Self::default();
        };
        let key = ObjectKey {
            namespace,
            name,
            uid,
        };
        let keys = read_auth_secret(observer, key).await.keys;
        Self {
            broker: admin_broker(observer, key, *brokers, keys.as_ref()).await,
            token: keys.map(|keys| keys.token),
        }
    }
}

/// Returns the address and container id of the controller leader, or of the first running broker.
pub(crate) async fn admin_broker(
    observer: &Observer,
    cluster: ObjectKey<'_>,
    brokers: u32,
    keys: Option<&AuthKeys>,
) -> Option<(BrokerAddress, String)> {
    let credentials =
        running_credentials(observer, cluster, keys.and_then(|keys| keys.login.as_ref())).await;
    let running = |ordinal| {
        let pod = broker_pod(&observer.caches, cluster, ordinal)?;
        Some((
            broker_address(&observer.settings, cluster, ordinal, &credentials),
            pod::container_id(&pod)?.to_owned(),
        ))
    };
    let running: Vec<(BrokerAddress, String)> = (0..brokers.min(names::MAX_ORDINALS))
        .filter_map(running)
        .collect();
    let member = |url: &str| {
        names::ordinal_at(
            cluster.name,
            cluster.namespace,
            url,
            &observer.settings.domain,
        )
    };
    let token = keys.map(|keys| &keys.token);
    // The cached leader may be stale. Once it rejects a request, no cached response names a leader,
    // and all brokers are queried again.
    for freshness in [Freshness::Settled, Freshness::Recent] {
        let inquiry = Inquiry {
            freshness,
            token,
            member: &member,
            starts: false,
        };
        // Without the token, brokers would seem to be in no cluster, and that would be cached.
        for (address, container_id) in running
            .iter()
            .filter(|_| running.len() > 1 && token.is_some())
        {
            // The future is large, and usually only returns a cached response.
            let answer = Box::pin(observer.brokers.ask(address, container_id, &inquiry)).await;
            if matches!(
                answer,
                rivven_fsm::facts::Answer::Reported { leader: true, .. }
            ) {
                return Some((address.clone(), container_id.clone()));
            }
        }
    }
    running.into_iter().next()
}

/// Returns the pod of the broker that restarted last. Pods that the spec does not ask for do not count.
pub(crate) fn newest_broker(
    caches: &Caches,
    (namespace, cluster): (&str, &str),
) -> Option<rivven_fsm::facts::Pod> {
    let key = ObjectKey {
        namespace,
        name: cluster,
        uid: "",
    };
    let replicas = accepted_spec(caches, key).map(|it| it.replicas);
    let pods = caches.pods.select_by_metadata(namespace, |it| {
        let ordinal = names::ordinal(cluster, it.name.as_deref().unwrap_or_default());
        ordinal.is_some_and(|ordinal| replicas.is_none_or(|it| ordinal < it))
    });
    pods.iter()
        .map(|it| pod::facts(it))
        .max_by_key(|it| it.created)
}
