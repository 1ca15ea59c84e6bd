//! Builds the TLS configuration of a client.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};

use super::explain::{self, KEY_TYPES};
use crate::pem;

/// A certificate with its chain and its private key.
#[derive(Clone)]
pub struct Identity(Arc<CertifiedKey>);

impl Identity {
    /// Parses two PEM files of a client. Each is given with its name for errors.
    pub fn read(certificate: (&str, &[u8]), key: (&str, &[u8])) -> Result<Self, String> {
        Self::new(
            (
                certificate.0,
                &pem::authorities(certificate.0, certificate.1)?,
            ),
            (key.0, pem::private_key(key.0, key.1)?),
        )
    }

    /// Reads the two PEM files of a client.
    pub fn from_files(certificate: &Path, key: &Path) -> Result<Self, String> {
        let read = |file: &Path| {
            std::fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
        };
        Self::read(
            (&certificate.to_string_lossy(), &read(certificate)?),
            (&key.to_string_lossy(), &read(key)?),
        )
    }

    /// Parses `tls.crt` and `tls.key`, which Rivven's own programs may read as they are.
    pub fn of_secret(certificate: &[u8], key: &[u8]) -> Result<Self, String> {
        Self::new(
            ("tls.crt", &pem::certificates("tls.crt", certificate)?),
            ("tls.key", pem::private_key("tls.key", key)?),
        )
    }

    fn new(
        (file, chain): (&str, &[CertificateDer<'static>]),
        (key_file, key): (&str, PrivateKeyDer<'static>),
    ) -> Result<Self, String> {
        let key = provider().key_provider.load_private_key(key).map_err(|_| {
            format!("{key_file} is damaged or of an unsupported type: use {KEY_TYPES}")
        })?;
        let pair =
            |chain: &[CertificateDer<'static>]| CertifiedKey::new(chain.to_vec(), key.clone());
        match (0..chain.len()).find(|&start| pair(&chain[start..]).keys_match().is_ok()) {
            Some(0) => Ok(Self(Arc::new(pair(chain)))),
            Some(_) => Err(format!(
                "{file} is in the wrong order: put the certificate of {key_file} first, and its CAs after it"
            )),
            None => Err(match chain.first().map(webpki::EndEntityCert::try_from) {
                Some(Err(error)) => format!("{file} {}", explain::refusal(&error, chain)),
                _ => format!(
                    "{key_file} is not the key of {file}: use the key that the certificate was issued for"
                ),
            }),
        }
    }

    /// The certificate, followed by its chain.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    /// Presents this certificate in every handshake, as a client or as a server.
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(self.0.clone().into())
    }
}

/// Returns the configuration of a client that trusts only `roots`.
pub fn client_config(
    roots: Arc<RootCertStore>,
    identity: Option<&Identity>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);
    Ok(match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    })
}

/// Parses a PEM file with the CAs to trust.
pub fn roots(file: &str, authorities: &[u8]) -> Result<Arc<RootCertStore>, String> {
    store(file, &pem::authorities(file, authorities)?)
}

pub(super) fn store(
    file: &str,
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(authorities.iter().cloned()) {
        (_, 0) => Ok(Arc::new(roots)),
        _ => Err(format!(
            "{file} contains a damaged certificate: remove it, or export it again"
        )),
    }
}

/// Avoids the process default, which is unset if two libraries each enable a provider.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
