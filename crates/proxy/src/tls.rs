//! Builds TLS configurations from files, by the rules of the operator's `broker/tls.rs`.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use chrono::{DateTime, Utc};
use rivven_broker_client::pem;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, Error, RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;

use crate::files::Files;
use crate::log::printable;

#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) clients: TlsAcceptor,
    /// Asks for no client certificate, because the broker checks a token.
    pub(crate) http: TlsAcceptor,
    key: Arc<CertifiedKey>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl Tls {
    pub(crate) fn parse(files: &Files) -> Result<Self, String> {
        let chain = pem::certificates("tls.crt", files.certificate.as_ref()?)?;
        let key = pem::private_key("tls.key", files.key.as_ref()?)?;
        let roots = Arc::new(roots(files, &chain)?);
        let key = CertifiedKey::from_der(chain, key, &provider())
            .map_err(|error| format!("tls.key is not the key of tls.crt: {error}"))?;
        Self::new(Arc::new(key), roots, files.client_ca.is_some())
            .map_err(|error| error.to_string())
    }

    fn new(
        key: Arc<CertifiedKey>,
        roots: Arc<RootCertStore>,
        mutual: bool,
    ) -> anyhow::Result<Self> {
        let http = acceptor(&key, WebPkiClientVerifier::no_client_auth())?;
        let clients = if mutual {
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
            acceptor(&key, verifier.build()?)?
        } else {
            http.clone()
        };
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?;
        Ok(Self {
            clients,
            http,
            key,
            verifier,
        })
    }

    /// Checks the certificate as a client would at this moment.
    pub(crate) fn verify(&self, name: &ServerName<'_>) -> Result<(), String> {
        let (leaf, rest) = self.key.cert.split_first().ok_or("tls.crt is empty")?;
        let date = |time: UnixTime| {
            DateTime::<Utc>::from(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
        };
        match self
            .verifier
            .verify_server_cert(leaf, rest, name, &[], UnixTime::now())
        {
            Ok(_) => Ok(()),
            // The texts of rustls contain the current time, so they would be logged every second.
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => Err(format!("tls.crt expired at {}", date(not_after))),
            Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) => Err(format!("tls.crt is not valid before {}", date(not_before))),
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                Err("tls.crt is not issued by a CA in ca.crt".to_owned())
            }
            Err(error) => Err(format!("tls.crt is refused: {error}")),
        }
    }
}

/// The login that a verified client certificate stands for: its common name.
pub(crate) fn login(certificate: &CertificateDer<'_>, broker: &ServerName<'_>) -> Option<String> {
    // Backups and workers present the brokers' certificate, and must not share its name's rights.
    if verify_server_name(&ParsedCertificate::try_from(certificate).ok()?, broker).is_ok() {
        return None;
    }
    let certificate = Certificate::from_der(certificate).ok()?;
    let subject = certificate.tbs_certificate().subject();
    // Of several names, the issuer may have checked only one.
    let names = subject.iter().filter(|part| part.oid == COMMON_NAME);
    let name = String::from(subject.common_name().ok()??);
    // A colon marks the operator's own logins, and `*` stands for everybody.
    let is_valid = !name.is_empty() && !name.contains([':', '*']) && printable(&name) == name;
    (is_valid && names.count() == 1).then_some(name)
}

fn roots(files: &Files, chain: &[CertificateDer<'static>]) -> Result<RootCertStore, String> {
    let ca = files.ca.as_ref()?;
    let mut trusted = if !ca.trim_ascii().is_empty() {
        pem::authorities("ca.crt", ca)?
    } else if files.client_ca.is_none() {
        chain.to_vec()
    } else {
        // Trusting the chain would admit every customer of a public CA.
        return Err("ca.crt is missing beside tls.crt, and mutual TLS needs it".to_owned());
    };
    if let Some(clients) = &files.client_ca {
        trusted.extend(pem::authorities(
            "ca.crt of the clients",
            clients.as_ref()?,
        )?);
    }
    let mut roots = RootCertStore::empty();
    for root in trusted {
        roots
            .add(root)
            .map_err(|error| format!("ca.crt: {error}"))?;
    }
    Ok(roots)
}

fn acceptor(
    key: &Arc<CertifiedKey>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<TlsAcceptor, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    // A resumed session would skip the check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
