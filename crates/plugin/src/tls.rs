//! TLS to a broker, verified with the CA that the operator publishes.

use std::sync::Arc;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::ResourceExt;
use rivven_broker_client::tls::{Identity, Presented, client_config};
use rivven_operator::annotations;
use rivven_operator::annotations::TLS_PROXY;
use rivven_operator::names;
use rustls::pki_types::ServerName;
use tokio::io::DuplexStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::server::{Error, Server};

/// The TLS settings for one broker.
pub struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
    certificate: Presented,
}

impl Tls {
    /// Returns `None` if the broker serves no TLS. Reads the pod, not `spec.tls`, because a spec change may
    /// still wait for a maintenance window.
    pub async fn of(
        server: &Server,
        cluster: &str,
        pod: &Pod,
        identity: Option<&Identity>,
    ) -> Result<Option<Self>> {
        let has = |annotation| pod.annotations().contains_key(annotation);
        if !has(annotations::CERTIFICATE_HASH.key) && !has(TLS_PROXY.key) {
            return Ok(None);
        }
        let name = names::config_map(cluster);
        let map = server
            .api::<ConfigMap>()
            .get(&name)
            .await
            .map_err(Error::from)?;
        let ordinal = names::ordinal(cluster, &pod.name_any()).unwrap_or_default();
        let host = names::host(cluster, &server.namespace, ordinal, "");
        Self::new(&map, &host, identity)
            .map(Some)
            .with_context(|| format!("ConfigMap {name}"))
    }

    fn new(map: &ConfigMap, host: &str, identity: Option<&Identity>) -> Result<Self> {
        let file = |key: &str| {
            let text = map.data.as_ref().and_then(|data| data.get(key));
            text.map(String::as_str)
                .with_context(|| format!("{key} is missing, but the broker still serves TLS"))
        };
        let (shown, authorities) = (file(names::CERTIFICATE_KEY)?, file(names::AUTHORITIES_KEY)?);
        let certificate =
            Presented::published(shown, authorities, false).map_err(anyhow::Error::msg)?;
        let name = match file(names::SERVER_NAME_KEY) {
            Ok(name) => name.to_owned(),
            Err(_) => with_domain(host, &certificate)?,
        };
        let config = client_config(certificate.roots(), identity).map_err(anyhow::Error::msg)?;
        Ok(Self {
            connector: Arc::new(config).into(),
            name: name.try_into()?,
            certificate,
        })
    }

    /// Starts TLS on a forwarded port.
    pub async fn start(&self, stream: DuplexStream) -> Result<TlsStream<DuplexStream>> {
        let stream = self.connector.connect(self.name.clone(), stream).await;
        stream.map_err(|error| {
            match self
                .certificate
                .problem(&self.name.to_str(), chrono::Utc::now())
            {
                Some(problem) => anyhow::anyhow!("{error}; the broker's {problem}"),
                None => error.into(),
            }
        })
    }
}

/// Completes `host` with the cluster domain, which is a setting of the operator. The domain is read from
/// the certificate that the operator has checked and published.
fn with_domain(host: &str, certificate: &Presented) -> Result<String> {
    let wildcard = format!("*{}", host.trim_start_matches(|c| c != '.'));
    let names = certificate.names();
    let domain = names
        .iter()
        .find_map(|name| name.strip_prefix(host).or(name.strip_prefix(&wildcard)))
        .with_context(|| format!("the certificate is not for {host}"))?;
    Ok(format!("{host}{domain}"))
}
