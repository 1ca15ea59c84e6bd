//! Certificate authorities and what they issue.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio_rustls::TlsConnector;

pub(crate) const HOST: &str = "broker.test";

pub(crate) struct Ca(CertifiedIssuer<'static, KeyPair>);

/// The files of a TLS Secret.
#[derive(Clone)]
pub(crate) struct Secret {
    pub(crate) certificate: String,
    pub(crate) key: String,
    pub(crate) ca: Option<String>,
}

impl Ca {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(crate) fn issue(&self) -> Secret {
        self.issue_for(HOST, -9000..9000)
    }

    /// `valid` is in seconds from now.
    pub(crate) fn issue_for(&self, host: &str, valid: Range<i64>) -> Secret {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let at =
            |offset| UNIX_EPOCH + Duration::from_secs(now.as_secs().saturating_add_signed(offset));
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        (params.not_before, params.not_after) = (at(valid.start).into(), at(valid.end).into());
        let key = KeyPair::generate().unwrap();
        Secret {
            certificate: params.signed_by(&key, &self.0).unwrap().pem(),
            key: key.serialize_pem(),
            ca: Some(self.pem()),
        }
    }

    /// A client that trusts this CA, and resumes sessions if it can.
    pub(crate) fn connector(
        &self,
        identity: Option<&Secret>,
        version: &'static SupportedProtocolVersion,
    ) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots);
        let config = match identity {
            Some(secret) => {
                let key = PrivateKeyDer::from_pem_slice(secret.key.as_bytes()).unwrap();
                builder
                    .with_client_auth_cert(vec![secret.der()], key)
                    .unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        Arc::new(config).into()
    }
}

impl Secret {
    pub(crate) fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self.certificate.as_bytes()).unwrap()
    }
}
