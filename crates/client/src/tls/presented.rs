//! Checks the certificate of a broker as its clients would.
//!
//! A certificate with a *problem* is never put into use. One with only a *defect* works for some
//! clients, which may already depend on it, so it is still served if there is no better one.

use std::sync::{Arc, LazyLock};

use chrono::{DateTime, Utc};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, Error, KeyUsage};

use super::config::{Identity, provider, store};
use super::{explain, fields};
use crate::pem;

type Certificates = Vec<CertificateDer<'static>>;

/// Read only for a certificate without `ca.crt`.
static SYSTEM_ROOTS: LazyLock<Certificates> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// The certificate that brokers present, and the CAs that they and their clients trust. It has no key.
///
/// Brokers have one CA file for both peers and clients (read in the released source), so without a proxy,
/// mutual TLS accepts a certificate from either CA.
#[derive(Clone)]
pub struct Presented {
    chain: Certificates,
    authorities: Certificates,
    /// `None` without mutual TLS.
    client_authorities: Option<Certificates>,
    source: Source,
    roots: Arc<RootCertStore>,
    client_roots: Arc<RootCertStore>,
    /// The file in which one certificate ends on the line where the next begins. The parser skips that one.
    joined: Option<&'static str>,
}

/// Where the brokers' CAs come from.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    File,
    System,
    Chain,
}

impl Presented {
    /// Parses `tls.crt`, `tls.key` and `ca.crt` of a Secret, and for mutual TLS the clients' `ca.crt`.
    ///
    /// Without `ca.crt`, clients trust the system's root that verifies the chain, because a public CA
    /// changes its intermediates. If there is none, they trust the chain.
    pub fn read(
        certificate: &[u8],
        key: &[u8],
        authority: Option<&[u8]>,
        clients: Option<&[u8]>,
    ) -> Result<(Self, Identity), String> {
        let identity = Identity::of_secret(certificate, key)?;
        let chain = identity.chain().to_vec();
        let authority = authority.filter(|file| !file.trim_ascii().is_empty());
        let (source, authorities) = match (authority, clients) {
            (Some(file), _) => (Source::File, pem::authorities("ca.crt", file)?),
            // Trusting a public CA would admit all of its customers.
            (None, Some(_)) => {
                return Err(format!(
                    "ca.crt is missing beside tls.crt, and mutual TLS needs it: add {} as ca.crt, unless it is a public CA",
                    explain::issuer(&chain)
                ));
            }
            (None, None) => match system_root(&chain) {
                Some(root) => (Source::System, vec![root.clone()]),
                None => (Source::Chain, chain.clone()),
            },
        };
        let clients = clients.map(|file| pem::authorities("ca.crt of the clients", file));
        let files = [
            ("tls.crt", certificate),
            ("ca.crt", authority.unwrap_or_default()),
        ];
        let is_joined = |file| String::from_utf8_lossy(file).contains("----------BEGIN");
        let presented = Self {
            source,
            joined: files
                .into_iter()
                .find_map(|(name, file)| is_joined(file).then_some(name)),
            ..Self::new(chain, authorities, clients.transpose()?)?
        };
        Ok((presented, identity))
    }

    /// Parses the PEM files that the operator has published. `authorities` includes the clients' CAs.
    pub fn published(shown: &str, authorities: &str, mutual: bool) -> Result<Self, String> {
        Self::new(
            pem::certificates("tls.crt", shown.as_bytes())?,
            pem::certificates("ca.crt", authorities.as_bytes())?,
            mutual.then(Vec::new),
        )
    }

    fn new(
        chain: Certificates,
        authorities: Certificates,
        client_authorities: Option<Certificates>,
    ) -> Result<Self, String> {
        let clients = client_authorities.as_deref().unwrap_or_default();
        Ok(Self {
            roots: store("ca.crt", &[&authorities, clients].concat())?,
            client_roots: store("ca.crt of the clients", clients)?,
            chain,
            authorities,
            client_authorities,
            source: Source::File,
            joined: None,
        })
    }

    /// The CAs of the brokers.
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// The CAs of the clients.
    pub fn client_authorities(&self) -> &[CertificateDer<'static>] {
        self.client_authorities.as_deref().unwrap_or_default()
    }

    /// All CAs that are trusted.
    pub fn roots(&self) -> Arc<RootCertStore> {
        self.roots.clone()
    }

    /// Only the CAs of the clients.
    pub fn client_roots(&self) -> Arc<RootCertStore> {
        self.client_roots.clone()
    }

    /// Whether the brokers' CA is a root of this system.
    pub fn has_system_root(&self) -> bool {
        self.source == Source::System
    }

    /// The host names and addresses in the certificate.
    pub fn names(&self) -> Vec<String> {
        self.chain.first().map(fields::names).unwrap_or_default()
    }

    /// Whether the certificate has the name `host`.
    pub fn covers(&self, host: &str) -> bool {
        verify_name(&self.chain, host).is_ok()
    }

    /// The name that clients verify: the `internal` one, or else the first that the certificate has.
    /// Mutual TLS always needs the internal one.
    pub fn server_name(&self, internal: &str) -> String {
        if self.client_authorities.is_some() || self.covers(internal) {
            return internal.to_owned();
        }
        let mut names = self.names();
        // It was made for another cluster, namespace or cluster domain, and got here by mistake.
        if names.iter().any(|name| is_broker_pod(name)) {
            return internal.to_owned();
        }
        names.sort_by_key(|name| name.starts_with('*'));
        let mut hosts = names.iter().map(|name| name.replace('*', "rivven"));
        let host = hosts.find(|host| self.covers(host));
        host.unwrap_or_else(|| internal.to_owned())
    }

    /// When the certificate itself becomes valid.
    pub fn begins(&self) -> Option<DateTime<Utc>> {
        fields::not_before(self.chain.first()?).map(fields::date)
    }

    /// When the certificate itself expires.
    pub fn expires(&self) -> Option<DateTime<Utc>> {
        fields::not_after(self.chain.first()?).map(fields::date)
    }

    /// Whether clients refuse the certificate because it or an intermediate CA has expired.
    pub fn has_expired(&self, now: DateTime<Utc>) -> bool {
        matches!(self.verify_server(now), Err(Error::CertExpired { .. }))
    }

    /// Returns why a client that verifies `host` refuses the certificate.
    pub fn problem(&self, host: &str, now: DateTime<Utc>) -> Option<String> {
        let verified = self
            .verify_server(now)
            .and_then(|()| verify_name(&self.chain, host));
        Some(match (verified.err()?, self.joined) {
            (Error::UnknownIssuer, Some(file)) => format!(
                "{file} has two certificates without a line break between them: add one before -----BEGIN"
            ),
            (Error::UnknownIssuer, None) if self.source == Source::Chain => format!(
                "ca.crt is missing, and tls.crt has no chain: add {} as ca.crt, or use the full chain as tls.crt",
                explain::issuer(&self.chain)
            ),
            (error, _) => format!("tls.crt {}", explain::refusal(&error, &self.chain)),
        })
    }

    /// Like [`Self::problem`] for a single broker, whose clients verify [`Self::server_name`].
    pub fn problem_alone(&self, internal: &str, now: DateTime<Utc>) -> Option<String> {
        self.problem(&self.server_name(internal), now)
    }

    /// Returns why our own clients cannot use the certificate, although others can.
    pub fn defect(&self) -> Option<String> {
        self.client_authorities.as_ref()?;
        // The dates are checked first, so this needs a time at which the whole chain is valid.
        let mut times = self.chain.iter().filter_map(fields::not_before);
        let error = times.find_map(|time| {
            let verified = verify(
                &self.chain,
                &self.roots.roots,
                KeyUsage::client_auth(),
                time,
            );
            verified
                .err()
                .filter(|error| matches!(error, Error::RequiredEkuNotFoundContext(_)))
        })?;
        Some(format!(
            "tls.crt {}, because with mutual TLS the operator and backups present it as clients",
            explain::refusal(&error, &self.chain)
        ))
    }

    /// Returns the defect for which this certificate must not replace the `served` one. That is only
    /// so while the served one works for all clients.
    pub fn held_back_by(
        &self,
        served: &Self,
        internal: &str,
        now: DateTime<Utc>,
    ) -> Option<String> {
        self.defect()
            .filter(|_| served.problem_alone(internal, now).is_none() && served.defect().is_none())
    }

    /// Returns why brokers with mutual TLS refuse a client's certificate, unless it has only expired.
    pub fn refusal_of(&self, client: &Identity, now: DateTime<Utc>) -> Option<String> {
        let (chain, time) = (client.chain(), fields::unix_time(now));
        match verify(chain, &self.roots.roots, KeyUsage::client_auth(), time).err()? {
            Error::CertExpired { .. } => None,
            Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => Some(format!(
                "tls.crt is from {}, which they do not trust: have it issued by the CA in the cluster's tls.clientCaSecretName, and append any intermediate",
                explain::issuer(chain)
            )),
            error => Some(format!("tls.crt {}", explain::refusal(&error, chain))),
        }
    }

    fn verify_server(&self, now: DateTime<Utc>) -> Result<(), Error> {
        let time = fields::unix_time(now);
        verify(
            &self.chain,
            &self.roots.roots,
            KeyUsage::server_auth(),
            time,
        )
    }
}

impl Identity {
    /// Returns why the proxy of the `broker` refuses this certificate of a trusted CA. `clients` is the clients' `ca.crt`.
    pub fn refusal_by_proxy(
        &self,
        clients: &[u8],
        broker: &str,
        now: DateTime<Utc>,
    ) -> Option<String> {
        let (file, chain) = ("ca.crt of the clients", self.chain());
        let roots = store(file, &pem::authorities(file, clients).ok()?).ok()?;
        let verified = verify(
            chain,
            &roots.roots,
            KeyUsage::client_auth(),
            fields::unix_time(now),
        );
        let is_stranger = matches!(
            verified,
            Err(Error::UnknownIssuer | Error::InvalidSignatureForPublicKey)
        );
        (is_stranger && verify_name(chain, broker).is_err()).then(|| {
            format!(
                "tls.crt is from {}, the CA of the broker, whose proxy refuses such clients once it has restarted with version 0.3.0 or later: have it issued by the CA in the cluster's tls.clientCaSecretName, or add its CA there",
                explain::issuer(chain)
            )
        })
    }
}

fn verify_name(chain: &[CertificateDer<'_>], host: &str) -> Result<(), Error> {
    let name = ServerName::try_from(host).map_err(|_| Error::MalformedDnsIdentifier)?;
    EndEntityCert::try_from(chain.first().ok_or(Error::BadDer)?)?
        .verify_is_valid_for_subject_name(&name)
}

/// Whether a name has the form `POD.SERVICE-headless.NAMESPACE.svc`, with any cluster domain.
fn is_broker_pod(name: &str) -> bool {
    let labels: Vec<_> = name.split('.').collect();
    matches!(labels[..], [_, service, _, "svc", ..] if service.ends_with("-headless"))
}

/// Returns the root that verifies a chain until its certificate expires, so that it does not depend on the time.
fn system_root(chain: &[CertificateDer<'_>]) -> Option<&'static CertificateDer<'static>> {
    let (leaf, rest) = chain.split_first()?;
    let end = fields::not_after(leaf)?;
    let anchor = |root| webpki::anchor_from_trusted_cert(root).ok();
    let anchors: Vec<_> = SYSTEM_ROOTS.iter().filter_map(anchor).collect();
    let algorithms = provider().signature_verification_algorithms.all;
    let (leaf, usage) = (EndEntityCert::try_from(leaf).ok()?, KeyUsage::server_auth());
    let path = leaf.verify_for_usage(algorithms, &anchors, rest, end, usage, None, None);
    let path = path.ok()?;
    SYSTEM_ROOTS
        .iter()
        .find(|&root| anchor(root).as_ref() == Some(path.anchor()))
}

fn verify(
    chain: &[CertificateDer<'_>],
    roots: &[TrustAnchor<'_>],
    usage: KeyUsage,
    time: UnixTime,
) -> Result<(), Error> {
    let (leaf, rest) = chain.split_first().ok_or(Error::BadDer)?;
    let algorithms = provider().signature_verification_algorithms.all;
    EndEntityCert::try_from(leaf)?
        .verify_for_usage(algorithms, roots, rest, time, usage, None, None)
        .map(drop)
}
