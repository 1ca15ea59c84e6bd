//! TLS to a broker.

use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result, ensure};
use clap::Args;
use rivven_broker_client::tls::{self, Identity};
use rustls::ClientConfig;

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
        let roots = tls::roots(&ca.to_string_lossy(), &read(ca)?).map_err(Error::msg)?;
        let files = self.cert.as_ref().zip(self.key.as_ref());
        let identity = files.map(|(cert, key)| Identity::from_files(cert, key));
        let identity = identity.transpose().map_err(Error::msg)?;
        let config = tls::client_config(roots, identity.as_ref()).map_err(Error::msg)?;
        Ok(Some((config, self.server_name.as_deref())))
    }
}

fn read(file: &Path) -> Result<Vec<u8>> {
    std::fs::read(file).with_context(|| format!("{} cannot be used for TLS", file.display()))
}
