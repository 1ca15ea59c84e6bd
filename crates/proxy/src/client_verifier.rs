//! Decides which client certificates mutual TLS admits.

use std::sync::Arc;

use rivven_broker_client::tls::provider;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

/// Admits the client certificates of the trusted CAs, and their server certificates for this broker.
///
/// Backups mount the broker's Secret, so they present a renewal that lacks the usage `clientAuth` even
/// while the proxy serves the previous one. Whoever has its key could act as the broker anyway.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    broker: ServerName<'static>,
}

impl ClientVerifier {
    pub(crate) fn new(
        roots: Arc<RootCertStore>,
        broker: &ServerName<'_>,
    ) -> Result<Self, VerifierBuilderError> {
        Ok(Self {
            clients: WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
                .build()?,
            servers: WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?,
            broker: broker.to_owned(),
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
        let as_broker = || {
            self.servers
                .verify_server_cert(certificate, intermediates, &self.broker, &[], now)
        };
        match self
            .clients
            .verify_client_cert(certificate, intermediates, now)
        {
            Err(_) if as_broker().is_ok() => Ok(ClientCertVerified::assertion()),
            as_client => as_client,
        }
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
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
