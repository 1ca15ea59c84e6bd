//! TLS to brokers: server verification and the operator's client certificate.

use std::fmt;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use rivven_broker_client::pem;
use rivven_broker_client::tls::{self, Identity, Presented};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};
use sha2::{Digest, Sha256};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::Error;
use super::expiry::Expiry;

/// The TLS client configuration for the brokers of a cluster. Its key is never printed.
#[derive(Clone)]
pub struct Tls {
    config: Arc<Result<ClientConfig, String>>,
    name: Name,
    clock: Option<Arc<Clock>>,
}

/// The time at which a broker's certificate must be valid.
struct Clock(Arc<dyn Fn() -> DateTime<Utc> + Send + Sync>);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        let since = self.0().signed_duration_since(DateTime::UNIX_EPOCH);
        since.to_std().ok().map(UnixTime::since_unix_epoch)
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

/// The name that a broker's certificate must have.
#[derive(Clone)]
enum Name {
    Host,
    Given(Arc<str>),
    /// The host, or else a name of this certificate.
    Of(Arc<Presented>),
}

impl Tls {
    /// Returns a configuration that fails every connection with `why`, instead of using plaintext.
    pub fn unavailable(why: impl Into<String>) -> Self {
        Self {
            config: Arc::new(Err(why.into())),
            name: Name::Host,
            clock: None,
        }
    }

    /// Parses a client's PEM files: the CAs, and its own certificate and key if it has one.
    pub fn from_pem(
        authorities: &[u8],
        identity: Option<(&[u8], &[u8])>,
        server_name: Option<&str>,
    ) -> Result<Self, String> {
        let roots = tls::roots("the CA", authorities)?;
        let identity = identity
            .map(|(chain, key)| Identity::read(("the certificate", chain), ("the key", key)));
        let name = server_name.map_or(Name::Host, |name| Name::Given(name.into()));
        Self::new(roots, identity.transpose()?.as_ref(), name)
    }

    fn new(
        roots: Arc<RootCertStore>,
        identity: Option<&Identity>,
        name: Name,
    ) -> Result<Self, String> {
        let config = tls::client_config(roots, identity)?;
        Ok(Self {
            config: Arc::new(Ok(config)),
            name,
            clock: None,
        })
    }

    /// Returns the same configuration, which checks dates against the operator's clock.
    pub(crate) fn with_clock(&self, now: Arc<dyn Fn() -> DateTime<Utc> + Send + Sync>) -> Self {
        Self {
            clock: Some(Arc::new(Clock(now))),
            ..self.clone()
        }
    }

    /// Performs the TLS handshake over `stream` with the broker named `host`.
    pub(super) async fn over<S>(&self, host: &str, stream: S) -> Result<TlsStream<S>, Error>
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    {
        let host = match &self.name {
            Name::Host => host.to_owned(),
            Name::Given(name) => name.to_string(),
            Name::Of(certificate) => certificate.server_name(host),
        };
        let mut config = (*self.config).clone().map_err(Error::unreachable)?;
        if let Some(clock) = &self.clock {
            config.time_provider = clock.clone();
        }
        let name = ServerName::try_from(host).map_err(Error::unreachable)?;
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .map_err(|error| Error::unreachable(format!("TLS: {error}")))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.config.is_ok() {
            "Tls(…)"
        } else {
            "Tls(unavailable)"
        })
    }
}

/// The certificate of a cluster's brokers, and the CAs that they and the operator trust.
pub struct Certificate {
    public: Arc<Presented>,
    /// The certificate and its chain as PEM, and nothing else that its file holds. Public.
    pub shown: String,
    /// The authorities as PEM: those of the certificate and those of the clients. Public.
    pub authorities: String,
    /// Changes with the certificate and with the authorities, and with nothing else.
    pub hash: String,
    /// The operator's client configuration, which presents this certificate too.
    pub tls: Tls,
    pub(crate) expiry: Expiry,
}

impl Certificate {
    /// Parses PEM from Secrets: the certificate's `tls.crt`, `tls.key` and `ca.crt`, and the
    /// clients' `ca.crt`. Without a CA, clients trust the system's root that verifies the chain, or
    /// else the chain.
    pub fn read(
        certificate: &[u8],
        key: &[u8],
        authority: Option<&[u8]>,
        clients: Option<&[u8]>,
    ) -> Result<Self, String> {
        let (public, identity) = Presented::read(certificate, key, authority, clients)?;
        let (public, chain) = (Arc::new(public), identity.chain());
        let expiry = Expiry::of(chain, public.authorities(), public.client_authorities());
        let trusted = [public.authorities(), public.client_authorities()].concat();
        let tls = Tls::new(public.roots(), Some(&identity), Name::Of(public.clone()))?;
        // Another image has other roots, and that must restart no broker.
        let hashed = if public.has_system_root() {
            chain
        } else {
            &trusted
        };
        let mut hash = Sha256::new();
        chain.iter().chain(hashed).for_each(|der| hash.update(der));
        Ok(Self {
            shown: pem::text(chain),
            authorities: pem::text(&trusted),
            public,
            hash: hex::encode(&hash.finalize()[..8]),
            tls,
            expiry,
        })
    }

    /// Returns the error, if any, from verifying the certificate for `host` against its own CAs.
    pub fn problem(&self, host: &str, now: DateTime<Utc>) -> Option<String> {
        self.public.problem(host, now)
    }

    pub(crate) fn public(&self) -> &Presented {
        &self.public
    }
}

/// Checks the certificate and key of a client, and returns when they expire. With `brokers` that verify
/// clients, also checks that they trust it, apart from its dates.
pub(crate) fn check_client(
    certificate: &[u8],
    key: &[u8],
    brokers: Option<&Presented>,
    now: DateTime<Utc>,
) -> Result<Expiry, String> {
    let identity = Identity::of_secret(certificate, key)?;
    let Some(brokers) = brokers else {
        return Ok(Expiry::default());
    };
    match brokers.refusal_of(&identity, now) {
        Some(why) => Err(format!("the brokers do not accept its certificate: {why}")),
        None => Ok(Expiry::of(identity.chain(), brokers.authorities(), &[])),
    }
}

/// Returns the reason if brokers that trust `authorities` reject the certificate `shown` for
/// `host`. Brokers read both at startup, so old and new pods in a rollout must trust each other.
pub fn disbelief(authorities: &str, shown: &str, host: &str, now: DateTime<Utc>) -> Option<String> {
    match Presented::published(shown, authorities, false) {
        // Expiry is not a trust problem, and must not block the rollout of a renewal.
        Ok(certificate) if certificate.has_expired(now) => None,
        Ok(certificate) => certificate.problem(host, now),
        Err(why) => Some(why),
    }
}

#[cfg(test)]
mod tests {
    use chrono::TimeDelta;
    use rivven_test_support::certificates::Ca;

    use super::*;

    const HOST: &str = "rivven-x-0.rivven-x-headless.ns.svc.cluster.local";

    /// Certificate and key as PEM, valid from 2020 to 2040.
    fn issued(by: &Ca, host: &str) -> (String, String) {
        let secret = by.issue_valid(&[host], 1_577_836_800..2_208_988_800);
        (secret.certificate, secret.key)
    }

    fn read(by: &Ca, host: &str, trusted: &str) -> Certificate {
        let (certificate, key) = issued(by, host);
        Certificate::read(
            certificate.as_bytes(),
            key.as_bytes(),
            Some(trusted.as_bytes()),
            None,
        )
        .unwrap()
    }

    fn day() -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::days(60 * 365)
    }

    #[test]
    fn invalid_tls_secret_names_the_file() {
        let (ca, other) = (Ca::new("ca"), Ca::new("other"));
        let (certificate, key) = issued(&ca, HOST);
        let (_, foreign) = issued(&other, HOST);
        let read =
            |certificate: &str, key: &str, authority: Option<&str>, clients: Option<&str>| {
                let bytes = |text: Option<&str>| text.map(|text| text.as_bytes().to_vec());
                let (authority, clients) = (bytes(authority), bytes(clients));
                Certificate::read(
                    certificate.as_bytes(),
                    key.as_bytes(),
                    authority.as_deref(),
                    clients.as_deref(),
                )
                .err()
            };
        assert_eq!(
            read(&certificate, &key, Some(&ca.pem()), Some(&other.pem())),
            None
        );
        assert!(read("", &key, None, None).unwrap().contains("tls.crt"));
        assert!(
            read(&certificate, "", None, None)
                .unwrap()
                .contains("tls.key")
        );
        assert!(
            read(&certificate, &foreign, None, None)
                .unwrap()
                .contains("not the key")
        );
        assert!(
            read(&certificate, &key, Some("nothing"), None)
                .unwrap()
                .contains("ca.crt")
        );
        assert!(
            read(&certificate, &key, None, Some(&other.pem()))
                .unwrap()
                .contains("ca.crt is missing")
        );
    }

    #[test]
    fn hostname_expiry_and_issuer_are_verified() {
        let ca = Ca::new("ca");
        let certificate = read(&ca, HOST, &ca.pem());
        assert_eq!(certificate.problem(HOST, day()), None);
        assert!(certificate.problem("elsewhere.svc", day()).is_some());
        assert!(
            certificate
                .problem(HOST, day() + TimeDelta::days(20 * 365))
                .is_some()
        );
        let stranger = read(&ca, HOST, &Ca::new("other").pem());
        assert!(
            stranger.problem(HOST, day()).is_some(),
            "its own authorities do not believe it"
        );
    }

    #[test]
    fn ca_rotation_steps_trust_each_other() {
        let (old, new) = (Ca::new("old"), Ca::new("new"));
        let both = format!("{}{}", old.pem(), new.pem());
        let steps = [
            read(&old, HOST, &old.pem()),
            read(&old, HOST, &both),
            read(&new, HOST, &both),
            read(&new, HOST, &new.pem()),
        ];
        for pair in steps.windows(2) {
            assert_eq!(
                disbelief(&pair[0].authorities, &pair[1].shown, HOST, day()),
                None
            );
            assert_eq!(
                disbelief(&pair[1].authorities, &pair[0].shown, HOST, day()),
                None
            );
            assert_ne!(pair[0].hash, pair[1].hash, "each step is a rollout");
        }
        assert!(disbelief(&steps[0].authorities, &steps[3].shown, HOST, day()).is_some());
        assert!(disbelief(&steps[3].authorities, &steps[0].shown, HOST, day()).is_some());
        let ended = day() + TimeDelta::days(20 * 365);
        assert_eq!(
            disbelief(&steps[1].authorities, &steps[0].shown, HOST, ended),
            None,
            "a newer one is the way out"
        );
    }

    /// A spec may rely on this, so separate roots for servers would refuse a working cluster.
    #[test]
    fn brokers_certificate_may_come_from_the_clients_ca() {
        let (own, clients) = (Ca::new("own"), Ca::new("clients"));
        let (certificate, key) = issued(&clients, HOST);
        let certificate = Certificate::read(
            certificate.as_bytes(),
            key.as_bytes(),
            Some(own.pem().as_bytes()),
            Some(clients.pem().as_bytes()),
        )
        .unwrap();
        assert_eq!(certificate.problem(HOST, day()), None);
    }

    #[test]
    fn a_key_is_never_shown() {
        let ca = Ca::new("ca");
        let certificate = read(&ca, HOST, &ca.pem());
        let shown = format!(
            "{:?}{}{}",
            certificate.tls, certificate.shown, certificate.authorities
        );
        assert!(!shown.contains("PRIVATE"));
    }

    /// Returns common variations of a saved PEM file, each with a description.
    fn as_saved(pem: &str) -> [(&'static str, String); 6] {
        [
            ("line breaks as two characters", pem.replace('\n', "\\n")),
            ("line breaks as spaces", pem.replace('\n', " ")),
            ("no line breaks", pem.replace('\n', "")),
            ("a byte-order mark", format!("\u{feff}{pem}")),
            ("Windows line ends", pem.replace('\n', "\r\n")),
            ("more empty lines at its end", format!("{pem}\n\n")),
        ]
    }

    #[test]
    fn private_key_in_certificate_file_is_not_published() {
        let ca = Ca::new("ca");
        let (certificate, key) = issued(&ca, HOST);
        let clean = Certificate::read(
            certificate.as_bytes(),
            key.as_bytes(),
            Some(ca.pem().as_bytes()),
            None,
        )
        .unwrap();
        for combined in [format!("{certificate}{key}"), format!("{key}{certificate}")] {
            let trusted = format!("{}{key}", ca.pem());
            let read = Certificate::read(
                combined.as_bytes(),
                combined.as_bytes(),
                Some(trusted.as_bytes()),
                None,
            );
            let read = read.unwrap();
            assert_eq!(
                (&read.shown, &read.authorities, &read.hash),
                (&clean.shown, &clean.authorities, &clean.hash)
            );
            assert!(!read.shown.contains("PRIVATE") && !read.authorities.contains("PRIVATE"));
        }
    }

    #[test]
    fn malformed_pem_is_rejected_without_leaking_content() {
        let ca = Ca::new("ca");
        let (certificate, key) = issued(&ca, HOST);
        let read = |certificate: &str, key: &str| {
            Certificate::read(
                certificate.as_bytes(),
                key.as_bytes(),
                Some(ca.pem().as_bytes()),
                None,
            )
            .map(|_| ())
        };
        for ((shape, key_file), (_, combined)) in as_saved(&key)
            .into_iter()
            .zip(as_saved(&format!("{certificate}{key}")))
        {
            let is_readable = shape.starts_with("Windows") || shape.starts_with("more");
            for outcome in [read(&certificate, &key_file), read(&combined, &key)] {
                assert_eq!(outcome.is_ok(), is_readable, "{shape}: {outcome:?}");
                let why = outcome.err().unwrap_or_default();
                assert!(
                    is_readable || why.contains("line breaks") || why.contains("byte-order mark"),
                    "{shape}: {why}"
                );
                assert!(why.len() < 200, "{shape}: {why}");
            }
        }
    }
}
