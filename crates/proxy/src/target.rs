//! Where the forwarder connects, and as whom. Nothing is cached, so renewed files apply at once.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result, ensure};
use rivven_broker_client::tls::{self, Identity};
use rustls::ClientConfig;

#[derive(clap::Args)]
pub(crate) struct Target {
    /// A user's mounted Secret, with username, password, address and optionally ca.crt and server-name.
    /// The other flags override its files. With it, the login is left out if the broker has no logins.
    #[arg(long, value_name = "DIR")]
    user_dir: Option<PathBuf>,
    /// The cluster's client port.
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "user_dir")]
    broker: Option<String>,
    /// Logs in as this user, with SCRAM-SHA-256.
    #[arg(long, value_name = "NAME", requires = "password_file")]
    username: Option<String>,
    /// Contains the password. Newlines at its end are ignored.
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
    /// Turns on TLS, and trusts the CAs in this file.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The name in the broker's certificate, if it is not the host of the address.
    #[arg(long, value_name = "HOST")]
    server_name: Option<String>,
    /// A client certificate, for mutual TLS.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

pub(crate) struct Login {
    pub(crate) username: String,
    pub(crate) password: String,
    /// A user's Secret has a password even while the cluster has no logins.
    pub(crate) is_optional: bool,
}

impl Target {
    pub(crate) fn address(&self) -> Result<String> {
        match (&self.broker, &self.user_dir) {
            (None, Some(directory)) => read(&directory.join("address")),
            (address, _) => address.clone().context("--broker is missing"),
        }
    }

    pub(crate) fn server_name(&self, address: &str) -> Result<String> {
        if let Some(name) = &self.server_name {
            return Ok(name.clone());
        }
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let mounted = self.mounted("server-name")?;
        Ok(mounted.unwrap_or_else(|| host.trim_matches(['[', ']']).to_owned()))
    }

    pub(crate) fn login(&self) -> Result<Option<Login>> {
        let (username, password) = match (&self.username, &self.password_file, &self.user_dir) {
            (Some(username), Some(file), _) => (username.clone(), read(file)?),
            (.., Some(directory)) => (
                read(&directory.join("username"))?,
                read(&directory.join("password"))?,
            ),
            _ => return Ok(None),
        };
        Ok(Some(Login {
            username,
            password,
            is_optional: self.user_dir.is_some(),
        }))
    }

    pub(crate) fn tls(&self) -> Result<Option<ClientConfig>> {
        let Some(ca) = self.authorities()? else {
            ensure!(
                self.cert.is_none() && self.server_name.is_none(),
                "--cert and --server-name need TLS: add --ca"
            );
            return Ok(None);
        };
        let files = self.cert.as_ref().zip(self.key.as_ref());
        let identity = files.map(|(cert, key)| Identity::from_files(cert, key));
        let identity = identity.transpose().map_err(Error::msg)?;
        tls::roots("the CA file", ca.as_bytes())
            .and_then(|roots| tls::client_config(roots, identity.as_ref()))
            .map(Some)
            .map_err(Error::msg)
    }

    fn authorities(&self) -> Result<Option<String>> {
        match &self.ca {
            Some(file) => read(file).map(Some),
            None => self.mounted("ca.crt"),
        }
    }

    /// Reads an optional key of the user's Secret.
    fn mounted(&self, key: &str) -> Result<Option<String>> {
        Ok(match self.user_dir.as_ref().map(|it| it.join(key)) {
            Some(file) if file.try_exists()? => Some(read(&file)?).filter(|it| !it.is_empty()),
            _ => None,
        })
    }
}

fn read(path: &Path) -> Result<String> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
