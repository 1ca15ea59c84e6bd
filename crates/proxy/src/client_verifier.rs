//! Decides which client certificates mutual TLS admits.

use std::sync::Arc;

use rivven_broker_client::tls::{Presented, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

/// Admits the client certificates of the clients' CAs, and any trusted certificate for this broker. The broker's CA
/// may be a shared issuer, whose other certificates belong to strangers.
///
/// Backups mount the broker's Secret, so they present a renewal that lacks the usage `clientAuth` even
/// while the proxy serves the previous one. Whoever has its key could act as the broker anyway.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    clients: Arc<dyn ClientCertVerifier>,
    /// Trusts the broker's CAs too.
    all_clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    broker: ServerName<'static>,
}

impl ClientVerifier {
    pub(crate) fn new(certificate: &Presented, broker: &ServerName<'_>) -> anyhow::Result<Self> {
        let clients =
            |roots| WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
        let roots = certificate.roots();
        Ok(Self {
            clients: clients(certificate.client_roots())?,
            all_clients: clients(roots.clone())?,
            servers: WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?,
            broker: broker.to_owned(),
        })
    }

    fn verify_as_broker(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_server_name(&ParsedCertificate::try_from(certificate)?, &self.broker)?;
        self.servers
            .verify_server_cert(certificate, intermediates, &self.broker, &[], now)
            .map(|_| ClientCertVerified::assertion())
            .or_else(|_| {
                self.all_clients
                    .verify_client_cert(certificate, intermediates, now)
            })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.clients
            .verify_client_cert(certificate, intermediates, now)
            .or_else(|as_client| {
                self.verify_as_broker(certificate, intermediates, now)
                    .map_err(|_| as_client)
            })
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.all_clients.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}
