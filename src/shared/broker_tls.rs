//! What clients need for TLS to the brokers of a cluster. Every kind takes it from here, so all follow
//! the running broker, whose restart for a change of `tls` may wait for days.

use kube::ResourceExt;
use rivven_broker_client::tls::Presented;

use super::accepted_spec::accepted_spec;
use super::certificate::served_tls;
use crate::annotations::{self, Annotations};
use crate::api::RivvenCluster;
use crate::k8s::key::ObjectKey;
use crate::names;
use crate::observer::Observer;

/// The TLS that brokers serve.
pub(crate) struct BrokerTls {
    /// The CAs to trust, as PEM. `None` while the cluster's ConfigMap lacks them.
    pub authorities: Option<String>,
    /// The brokers' certificate, as PEM.
    pub certificate: Option<String>,
    /// A name that the certificate has.
    pub server_name: String,
    /// With mutual TLS, the Secret with the brokers' certificate, which they also accept from a client.
    pub mutual_secret: Option<String>,
    /// With mutual TLS that a proxy serves, the Secret with the clients' CAs.
    pub proxy_client_ca: Option<String>,
    /// The host name of the client Service.
    service: String,
}

/// Returns `None` if the brokers serve plaintext.
pub(crate) fn broker_tls(observer: &Observer, cluster: &RivvenCluster) -> Option<BrokerTls> {
    let (caches, domain) = (&observer.caches, &observer.settings.domain);
    let key @ ObjectKey {
        namespace, name, ..
    } = ObjectKey::of(cluster);
    let accepted = accepted_spec(caches, key);
    let tls = served_tls(caches, key, &accepted.as_ref().unwrap_or(&cluster.spec).tls);
    if !tls.enabled {
        return None;
    }
    let map = caches.config_maps.get(namespace, &names::config_map(name));
    let file = |key| map.as_ref()?.data.as_ref()?.get(key).cloned();
    let pod = caches.pods.get(namespace, &names::pod(name, 0));
    let has_proxy = pod.is_some_and(|it| it.annotations().has(annotations::TLS_PROXY));
    Some(BrokerTls {
        proxy_client_ca: tls.client_ca_secret_name.clone().filter(|_| has_proxy),
        authorities: file(names::AUTHORITIES_KEY),
        certificate: file(names::CERTIFICATE_KEY),
        server_name: file(names::SERVER_NAME_KEY)
            .unwrap_or_else(|| names::host(name, namespace, 0, domain)),
        mutual_secret: tls.client_ca_secret_name.and(tls.cert_secret_name),
        service: format!("{}.{namespace}.svc.{domain}", names::client_service(name)),
    })
}

impl BrokerTls {
    pub(crate) const fn is_mutual(&self) -> bool {
        self.mutual_secret.is_some()
    }

    pub(crate) fn presented(&self) -> Option<Presented> {
        let (certificate, authorities) = (self.certificate.as_ref()?, self.authorities.as_ref()?);
        Presented::published(certificate, authorities, self.is_mutual()).ok()
    }

    /// Returns the name that a client of the Service must be told, because the certificate lacks the Service's.
    pub(crate) fn name_for_service(&self) -> Option<&str> {
        (!self.presented()?.covers(&self.service)).then_some(&self.server_name)
    }

    /// The name that a client of the Service verifies.
    pub(crate) fn verified_name(&self) -> &str {
        self.name_for_service().unwrap_or(&self.service)
    }
}
