//! TLS to a broker, verified with the CA that the operator publishes.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::ResourceExt;
use rivven_broker_client::pem;
use rivven_operator::names;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::DuplexStream;
use tokio_rustls::{Connect, TlsConnector};

use crate::server::{Error, Server};

/// The annotation of a pod whose proxy terminates TLS.
const TLS_PROXY: &str = "rivven.io/tls-proxy";

/// The certificate and key of a client.
#[derive(Clone)]
pub struct Identity(Arc<SingleCertAndKey>);

impl Identity {
    /// Reads two PEM files.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self> {
        let read = |file: &Path| std::fs::read(file).with_context(|| file.display().to_string());
        let chain = pem::certificates(&certificate.to_string_lossy(), &read(certificate)?)
            .map_err(Error::Usage)?;
        let private =
            pem::private_key(&key.to_string_lossy(), &read(key)?).map_err(Error::Usage)?;
        let pair =
            CertifiedKey::from_der(chain, private, &default_provider()).with_context(|| {
                format!(
                    "{} cannot be used with {}",
                    certificate.display(),
                    key.display()
                )
            })?;
        Ok(Self(Arc::new(pair.into())))
    }
}

/// The TLS settings for one broker.
pub struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Tls {
    /// Returns `None` if the broker serves no TLS. Reads the pod, not `spec.tls`, because a spec change may
    /// still wait for a maintenance window.
    pub async fn of(
        server: &Server,
        cluster: &str,
        pod: &Pod,
        identity: Option<Identity>,
    ) -> Result<Option<Self>> {
        let has = |annotation| pod.annotations().contains_key(annotation);
        if !has(names::CERTIFICATE_HASH) && !has(TLS_PROXY) {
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

    /// `host` lacks the cluster domain, which is a setting of the operator. The domain is read from the
    /// certificate that the operator has checked and published.
    fn new(map: &ConfigMap, host: &str, identity: Option<Identity>) -> Result<Self> {
        let file = |key: &str| {
            let text = map.data.as_ref().and_then(|data| data.get(key));
            text.map(String::as_bytes)
                .with_context(|| format!("{key} is missing, but the broker still serves TLS"))
        };
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(file(names::AUTHORITIES_KEY)?) {
            roots.add(root?)?;
        }
        let certificate = CertificateDer::from_pem_slice(file(names::CERTIFICATE_KEY)?)?;
        let certificate =
            webpki::EndEntityCert::try_from(&certificate).map_err(|error| anyhow!("{error}"))?;
        let wildcard = format!("*{}", host.trim_start_matches(|c| c != '.'));
        let domain = certificate
            .valid_dns_names()
            .find_map(|name| name.strip_prefix(host).or(name.strip_prefix(&wildcard)))
            .with_context(|| format!("the certificate is not for {host}"))?;
        let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let config = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.0),
            None => builder.with_no_client_auth(),
        };
        Ok(Self {
            connector: Arc::new(config).into(),
            name: format!("{host}{domain}").try_into()?,
        })
    }

    /// Starts TLS on a forwarded port.
    pub fn start(&self, stream: DuplexStream) -> Connect<DuplexStream> {
        self.connector.connect(self.name.clone(), stream)
    }
}
