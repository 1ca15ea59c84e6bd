//! TLS to a broker.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::Args;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Tls {
    /// Connect to the broker with TLS, and trust the authorities in this PEM file
    #[arg(
        long = "tls-ca",
        global = true,
        value_name = "FILE",
        env = "RIVVEN_TLS_CA"
    )]
    ca: Option<PathBuf>,
    /// The client certificate, for mutual TLS
    #[arg(
        long = "tls-cert",
        global = true,
        value_name = "FILE",
        env = "RIVVEN_TLS_CERT"
    )]
    cert: Option<PathBuf>,
    /// The key of the client certificate
    #[arg(
        long = "tls-key",
        global = true,
        value_name = "FILE",
        env = "RIVVEN_TLS_KEY"
    )]
    key: Option<PathBuf>,
    /// The name in the broker's certificate, if it is not the host of its address
    #[arg(
        long = "tls-server-name",
        global = true,
        value_name = "NAME",
        env = "RIVVEN_TLS_SERVER_NAME"
    )]
    server_name: Option<String>,
}

impl Tls {
    /// `None` without TLS. Reads the files at each call, because certificates are renewed.
    pub fn connector(&self, address: &str) -> Result<Option<(TlsConnector, ServerName<'static>)>> {
        ensure!(
            self.cert.is_some() == self.key.is_some(),
            "--tls-cert and --tls-key must be given together"
        );
        let Some(ca) = &self.ca else {
            ensure!(
                self.cert.is_none() && self.server_name.is_none(),
                "--tls-ca is missing: the other TLS options need it"
            );
            return Ok(None);
        };
        let mut roots = RootCertStore::empty();
        for authority in certificates(ca)? {
            roots.add(authority).with_context(|| unusable(ca))?;
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let config = match self.cert.as_ref().zip(self.key.as_ref()) {
            Some((cert, file)) => {
                let key = PrivateKeyDer::from_pem_file(file).with_context(|| unusable(file))?;
                config
                    .with_client_auth_cert(certificates(cert)?, key)
                    .with_context(|| unusable(file))?
            }
            None => config.with_no_client_auth(),
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = self
            .server_name
            .as_deref()
            .unwrap_or(host.trim_matches(['[', ']']));
        let name = ServerName::try_from(name.to_owned())
            .with_context(|| format!("{name:?} cannot be the name in a certificate"))?;
        Ok(Some((Arc::new(config).into(), name)))
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = CertificateDer::pem_file_iter(file)
        .and_then(Iterator::collect)
        .with_context(|| unusable(file))?;
    ensure!(!all.is_empty(), "{} holds no certificate", file.display());
    Ok(all)
}

fn unusable(file: &Path) -> String {
    format!("{} cannot be used for TLS", file.display())
}
