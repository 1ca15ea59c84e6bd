//! The settings of the source `webhook`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Error, Result, bail};
use hyper::header::HeaderName;
use rivven_broker_client::pem;
use rivven_contract::trim::trim;
use rustls::ServerConfig;
use serde::Deserialize;
use tokio_rustls::TlsAcceptor;

use crate::source::publisher::MAX_RECORD_BYTES;
use crate::tls::read;

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
    pub(super) token: Option<String>,
    /// A second valid token, for the time of a rotation. `previous_secret` does the same for signatures.
    pub(super) previous_token: Option<String>,
    pub(super) token_header: Option<String>,
    pub(super) secret: Option<String>,
    pub(super) previous_secret: Option<String>,
    pub(super) signature: Option<Signature>,
    pub(super) allow_unauthenticated: bool,
    /// The header whose value becomes the record's key.
    pub(super) key_header: Option<String>,
    pub(super) keep_headers: Vec<String>,
    /// Whether gzip bodies are unpacked. They are if it is unset, but only `true` refuses other encodings.
    pub(super) decompress: Option<bool>,
    pub(super) challenge: Option<Challenger>,
    /// The token that Meta sends with its challenge.
    pub(super) verify_token: Option<String>,
    pub(super) max_body_bytes: usize,
    pub(super) max_connections: usize,
    pub(super) requests_per_second: u32,
    pub(super) read_timeout_ms: u32,
    pub(super) publish_timeout_ms: u32,
    pub(super) tls: Option<Tls>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            address: None,
            port: 8090,
            token: None,
            previous_token: None,
            token_header: None,
            secret: None,
            previous_secret: None,
            signature: None,
            allow_unauthenticated: false,
            key_header: None,
            keep_headers: Vec::new(),
            decompress: None,
            challenge: None,
            verify_token: None,
            max_body_bytes: MAX_RECORD_BYTES,
            max_connections: 256,
            requests_per_second: 1000,
            read_timeout_ms: 10_000,
            // GitHub waits ten seconds for an answer.
            publish_timeout_ms: 5000,
            tls: None,
        }
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Signature {
    pub(super) scheme: Scheme,
    pub(super) header: Option<String>,
    pub(super) prefix: Option<String>,
    pub(super) encoding: Option<Encoding>,
    pub(super) max_age_secs: Option<u64>,
}

/// What a sender signs.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Scheme {
    /// The body alone, as GitHub does.
    #[default]
    Body,
    Stripe,
    Slack,
    /// Standard Webhooks.
    Standard,
}

/// A sender that delivers events only to an address that has returned its challenge.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Challenger {
    Slack,
    Meta,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Encoding {
    Hex,
    Base64,
}

/// The field names match the keys of a Kubernetes TLS Secret, `tls.crt` and `tls.key`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tls {
    crt: Option<String>,
    crt_path: Option<PathBuf>,
    key: Option<String>,
    key_path: Option<PathBuf>,
}

impl Tls {
    pub(super) fn acceptor(&self) -> Result<TlsAcceptor> {
        let (Some(chain), Some(key)) = (
            read(self.crt.as_deref(), self.crt_path.as_deref())?,
            read(self.key.as_deref(), self.key_path.as_deref())?,
        ) else {
            bail!("tls needs a certificate and its key: set crt and key, or crt_path and key_path");
        };
        let chain = pem::authorities("tls.crt", &chain).map_err(Error::msg)?;
        let key = pem::private_key("tls.key", &key).map_err(Error::msg)?;
        let config = ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .context("tls.key is unusable: check that it is the key of tls.crt")?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

pub(super) fn header_name(setting: &str, name: &str) -> Result<HeaderName> {
    HeaderName::try_from(trim(name)).with_context(|| {
        format!("{setting} is not the name of a header: remove spaces and special characters")
    })
}
