//! Builds the server's TLS configurations from files.

use std::sync::Arc;

use rivven_broker_client::tls::{Identity, Presented, provider};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{Error, ServerConfig};
use tokio_rustls::TlsAcceptor;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;

use crate::client_verifier::ClientVerifier;
use crate::files::Files;
use crate::log::printable;

#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) clients: TlsAcceptor,
    /// Asks for no client certificate, because the broker checks a token.
    pub(crate) http: TlsAcceptor,
    pub(crate) certificate: Arc<Presented>,
}

impl Tls {
    pub(crate) fn parse(files: &Files, broker: &ServerName<'_>) -> Result<Self, String> {
        let clients = files.client_ca.as_ref().map(Result::as_deref);
        let (certificate, identity) = Presented::read(
            files.certificate.as_ref()?,
            files.key.as_ref()?,
            Some(files.ca.as_ref()?),
            clients.transpose()?,
        )?;
        Self::new(certificate, &identity, clients.is_some(), broker)
            .map_err(|error| error.to_string())
    }

    fn new(
        certificate: Presented,
        identity: &Identity,
        mutual: bool,
        broker: &ServerName<'_>,
    ) -> anyhow::Result<Self> {
        let http = acceptor(identity, WebPkiClientVerifier::no_client_auth())?;
        let clients = if mutual {
            let verifier = ClientVerifier::new(&certificate, broker)?;
            acceptor(identity, Arc::new(verifier))?
        } else {
            http.clone()
        };
        Ok(Self {
            clients,
            http,
            certificate: Arc::new(certificate),
        })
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

fn acceptor(
    identity: &Identity,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<TlsAcceptor, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(identity.resolver());
    // A resumed session would skip the check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}
