//! TLS to a broker.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::Args;
use rivven_broker_client::pem;
use rustls::{ClientConfig, RootCertStore};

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
    pub fn client_config(&self) -> Result<Option<(ClientConfig, Option<&str>)>> {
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
        for authority in read(ca, pem::authorities)? {
            roots.add(authority).with_context(|| unusable(ca))?;
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let config = match self.cert.as_ref().zip(self.key.as_ref()) {
            Some((cert, file)) => {
                let key = read(file, pem::private_key)?;
                config
                    .with_client_auth_cert(read(cert, pem::authorities)?, key)
                    .with_context(|| unusable(file))?
            }
            None => config.with_no_client_auth(),
        };
        Ok(Some((config, self.server_name.as_deref())))
    }
}

fn read<T>(file: &Path, parse: fn(&str, &[u8]) -> Result<T, String>) -> Result<T> {
    let content = std::fs::read(file).with_context(|| unusable(file))?;
    parse(&file.display().to_string(), &content).map_err(anyhow::Error::msg)
}

fn unusable(file: &Path) -> String {
    format!("{} cannot be used for TLS", file.display())
}
