//! Certificate authorities, what they issue, and TLS with that.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::process::address;

/// From 1970 to beyond the year 3000, in Unix time.
const ALWAYS: Range<i64> = 0..1 << 35;

/// A certificate authority.
pub struct Ca {
    issuer: CertifiedIssuer<'static, KeyPair>,
    files: OnceLock<TempDir>,
}

/// The content of a TLS Secret, as PEM.
#[derive(Clone)]
pub struct Secret {
    /// `tls.crt`
    pub certificate: String,
    /// `tls.key`
    pub key: String,
    /// `ca.crt`
    pub ca: Option<String>,
}

fn parameters(names: &[&str], valid: Range<i64>) -> CertificateParams {
    let names: Vec<_> = names.iter().map(|&name| name.to_owned()).collect();
    let at = |time: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(time.try_into().unwrap())
    };
    let mut parameters = CertificateParams::new(names).unwrap();
    (parameters.not_before, parameters.not_after) = (at(valid.start), at(valid.end));
    parameters
}

fn ca_parameters(name: &str, valid: Range<i64>) -> CertificateParams {
    let mut parameters = parameters(&[], valid);
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Python requires this, and the key identifier in what is issued.
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}

fn roots(pem: &str) -> RootCertStore {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap())
        .unwrap();
    roots
}

impl Ca {
    /// A CA that does not expire.
    pub fn new(name: &str) -> Self {
        Self::valid(name, ALWAYS)
    }

    /// A CA that is valid between two Unix times.
    pub fn valid(name: &str, valid: Range<i64>) -> Self {
        let parameters = ca_parameters(name, valid);
        Self {
            issuer: CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap(),
            files: OnceLock::new(),
        }
    }

    /// A CA that this one signs.
    #[must_use]
    pub fn intermediate(&self, name: &str) -> Self {
        let (parameters, key) = (ca_parameters(name, ALWAYS), KeyPair::generate().unwrap());
        Self {
            issuer: CertifiedIssuer::signed_by(parameters, key, &self.issuer).unwrap(),
            files: OnceLock::new(),
        }
    }

    /// Its certificate, as PEM.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Its certificate, as DER.
    pub fn der(&self) -> Vec<u8> {
        self.issuer.der().to_vec()
    }

    /// Issues a certificate for host names and addresses, which does not expire.
    pub fn issue(&self, names: &[&str]) -> Secret {
        self.issue_valid(names, ALWAYS)
    }

    /// Issues a certificate that is valid between two Unix times.
    pub fn issue_valid(&self, names: &[&str], valid: Range<i64>) -> Secret {
        self.sign(parameters(names, valid))
    }

    /// Issues a certificate whose fields are changed first.
    pub fn issue_with(
        &self,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> Secret {
        let mut parameters = parameters(names, ALWAYS);
        change(&mut parameters);
        self.sign(parameters)
    }

    /// Issues a certificate that no client can present, as public CAs do.
    pub fn issue_server_only(&self, names: &[&str]) -> Secret {
        self.issue_with(names, |it| {
            it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
        })
    }

    fn sign(&self, mut parameters: CertificateParams) -> Secret {
        let key = KeyPair::generate().unwrap();
        parameters.use_authority_key_identifier_extension = true;
        Secret {
            certificate: parameters.signed_by(&key, &self.issuer).unwrap().pem(),
            key: key.serialize_pem(),
            ca: Some(self.pem()),
        }
    }

    /// A folder that has `ca.crt`, and is deleted with the CA.
    pub fn folder(&self) -> &Path {
        let create = || {
            let folder = TempDir::new().unwrap();
            std::fs::write(folder.path().join("ca.crt"), self.pem()).unwrap();
            folder
        };
        self.files.get_or_init(create).path()
    }

    /// The path of its certificate.
    pub fn file(&self) -> PathBuf {
        self.folder().join("ca.crt")
    }

    /// Issues a certificate and its key as files, which are named after the first name.
    pub fn issue_files(&self, names: &[&str]) -> [PathBuf; 2] {
        self.issue(names).write(self.folder(), names[0])
    }

    /// A client that trusts this CA, and resumes sessions if it can.
    pub fn connector(
        &self,
        identity: Option<&Secret>,
        version: &'static SupportedProtocolVersion,
    ) -> TlsConnector {
        let roots = roots(&self.pem());
        let builder =
            ClientConfig::builder_with_protocol_versions(&[version]).with_root_certificates(roots);
        let config = match identity {
            Some(own) => builder
                .with_client_auth_cert(vec![own.der()], own.key_der())
                .unwrap(),
            None => builder.with_no_client_auth(),
        };
        Arc::new(config).into()
    }
}

impl Secret {
    /// A certificate without a CA.
    pub fn self_signed(names: &[&str]) -> Self {
        let key = KeyPair::generate().unwrap();
        Self {
            certificate: parameters(names, ALWAYS).self_signed(&key).unwrap().pem(),
            key: key.serialize_pem(),
            ca: None,
        }
    }

    /// The same certificate, with these CAs in `ca.crt`.
    #[must_use]
    pub fn trusting(self, ca: &str) -> Self {
        let ca = Some(ca.to_owned());
        Self { ca, ..self }
    }

    /// The keys and values of the Secret.
    pub fn data(&self) -> Vec<(&str, &str)> {
        let mut data = vec![("tls.crt", &*self.certificate), ("tls.key", &*self.key)];
        data.extend(self.ca.as_deref().map(|ca| ("ca.crt", ca)));
        data
    }

    /// The certificate, as DER.
    pub fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self.certificate.as_bytes()).unwrap()
    }

    fn key_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::from_pem_slice(self.key.as_bytes()).unwrap()
    }

    /// Writes `NAME.crt` and `NAME.key`, and returns their paths.
    pub fn write(&self, folder: &Path, name: &str) -> [PathBuf; 2] {
        [("crt", &self.certificate), ("key", &self.key)].map(|(kind, pem)| {
            let path = folder.join(format!("{name}.{kind}"));
            std::fs::write(&path, pem).unwrap();
            path
        })
    }

    /// A server with this certificate. With `client_ca`, it requires client certificates.
    pub fn server(&self, client_ca: Option<&str>) -> Arc<ServerConfig> {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let verifier = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
            WebPkiClientVerifier::builder(roots(ca).into())
                .build()
                .unwrap()
        });
        let config = ServerConfig::builder()
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![self.der()], self.key_der());
        Arc::new(config.unwrap())
    }

    /// Starts a proxy that adds the TLS of [`Self::server`] to another server.
    pub async fn proxy(&self, server: SocketAddr, client_ca: Option<&str>) -> SocketAddr {
        let (address, acceptor) = (address(), TlsAcceptor::from(self.server(client_ca)));
        let listener = TcpListener::bind(address).await.unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let handshake = acceptor.accept(stream);
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(server).await?;
                    server.set_nodelay(true)?;
                    tokio::io::copy_bidirectional(&mut handshake.await?, &mut server).await
                });
            }
        });
        address
    }
}
