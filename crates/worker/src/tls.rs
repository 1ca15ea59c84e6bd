//! The `tls` settings of connectors.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Error, Result, bail};
use rivven_broker_client::pem;
use rivven_broker_client::tls::{self, Identity};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use serde::Deserialize;

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Mode {
    Disable,
    Prefer,
    Require,
    /// Checks who issued the certificate, but not for which name.
    #[serde(alias = "verify_ca")]
    VerifyCa,
    #[serde(alias = "verify_full")]
    VerifyFull,
}

/// Each PEM text is given as a file or inline, because a connector's Secret is not mounted.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Tls {
    pub(crate) mode: Option<Mode>,
    pub(crate) ca_cert: Option<String>,
    pub(crate) ca_cert_path: Option<PathBuf>,
    pub(crate) client_cert: Option<String>,
    pub(crate) client_cert_path: Option<PathBuf>,
    pub(crate) client_key: Option<String>,
    pub(crate) client_key_path: Option<PathBuf>,
}

impl Tls {
    /// The configured mode, or else `default`. Setting a CA turns verification on, so a CA is never
    /// ignored.
    pub(crate) fn mode_or(&self, default: Mode) -> Mode {
        let has_ca = self.ca_cert.is_some() || self.ca_cert_path.is_some();
        match self.mode.unwrap_or(default) {
            Mode::Prefer | Mode::Require if has_ca => Mode::VerifyFull,
            mode => mode,
        }
    }

    /// The given CAs, or else those of the system.
    pub(crate) fn roots(&self) -> Result<Vec<CertificateDer<'static>>> {
        match read(self.ca_cert.as_deref(), self.ca_cert_path.as_deref())? {
            Some(ca) => pem::authorities("the CA", &ca).map_err(Error::msg),
            // `verify-ca` needs an explicit CA, because public CAs issue certificates to anyone.
            None if self.mode == Some(Mode::VerifyCa) => {
                bail!("tls.mode is verify-ca, but there is no CA: set ca_cert or ca_cert_path")
            }
            None => Ok(rustls_native_certs::load_native_certs().certs),
        }
    }

    /// The client's certificate and key, as PEM.
    pub(crate) fn identity(&self) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
        let certificate = read(
            self.client_cert.as_deref(),
            self.client_cert_path.as_deref(),
        )?;
        let key = read(self.client_key.as_deref(), self.client_key_path.as_deref())?;
        if certificate.is_some() != key.is_some() {
            bail!("tls has only one of client certificate and key: set both");
        }
        // The parsers of other libraries quote a malformed key in their errors.
        if let Some(key) = key.as_ref().filter(|key| str::from_utf8(key).is_ok()) {
            pem::private_key("the client key", key).map_err(Error::msg)?;
        }
        Ok(certificate.zip(key))
    }

    /// Reads the files on each call, so that new connections use renewed certificates.
    pub(crate) fn client_config(&self, mode: Mode) -> Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        if matches!(mode, Mode::VerifyCa | Mode::VerifyFull) {
            roots.add_parsable_certificates(self.roots()?);
        }
        let roots = Arc::new(roots);
        let identity = self.identity()?.map(|(certificate, key)| {
            Identity::read(
                ("the client certificate", &certificate),
                ("the client key", &key),
            )
        });
        let identity = identity.transpose().map_err(Error::msg)?;
        let mut config =
            tls::client_config(roots.clone(), identity.as_ref()).map_err(Error::msg)?;
        if mode != Mode::VerifyFull {
            let verifier = AnyName {
                roots: (mode == Mode::VerifyCa).then_some(roots),
                algorithms: config.crypto_provider().signature_verification_algorithms,
            };
            config
                .dangerous()
                .set_certificate_verifier(Arc::new(verifier));
        }
        Ok(config)
    }
}

pub(crate) fn read(inline: Option<&str>, path: Option<&Path>) -> Result<Option<Vec<u8>>> {
    match (inline, path) {
        (Some(_), Some(path)) => bail!(
            "tls has both a text and the file {}: remove one",
            path.display()
        ),
        (None, Some(path)) => std::fs::read(path)
            .map(Some)
            .with_context(|| format!("cannot read {}; check the tls settings", path.display())),
        (inline, None) => Ok(inline.map(Vec::from)),
    }
}

/// Accepts a certificate for any name.
#[derive(Debug)]
struct AnyName {
    /// If `None`, any issuer is accepted, which is what `prefer` and `require` mean in libpq.
    roots: Option<Arc<RootCertStore>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(certificate).map_err(|error| {
            rustls::Error::General(format!(
                "the server's certificate is unreadable ({error}); it must be X.509 version 3"
            ))
        })?;
        if let Some(roots) = &self.roots {
            rustls::client::verify_server_cert_signed_by_trust_anchor(
                &certificate,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
