//! Reads when certificates expire. rustls checks a date only against one time, and never that of a CA.

use chrono::{DateTime, Utc};
use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::time::Time;

/// When a certificate and its CAs expire. `None`: there is no such certificate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Expiry {
    /// When the certificate itself becomes valid.
    pub begins: Option<DateTime<Utc>>,
    pub certificate: Option<DateTime<Utc>>,
    pub ca: Option<DateTime<Utc>>,
    pub client_ca: Option<DateTime<Utc>>,
}

impl Expiry {
    /// A file of CAs may keep old ones during a rotation, so the one that lasts longest counts.
    pub(super) fn of(
        chain: &[CertificateDer<'_>],
        authorities: &[CertificateDer<'_>],
        clients: &[CertificateDer<'_>],
    ) -> Self {
        let chain = parse(chain);
        let signs = |ca: &Certificate, link: &Certificate| {
            ca != link && ca.tbs_certificate().subject() == link.tbs_certificate().issuer()
        };
        let authorities = parse(authorities);
        // The end of the CA that signs each link, which is in the file of CAs or in the chain.
        let issuers = chain.iter().filter_map(|link| {
            let candidates = authorities.iter().chain(&chain);
            candidates
                .filter(|ca| signs(ca, link))
                .filter_map(end)
                .max()
        });
        Self {
            begins: chain
                .first()
                .and_then(|it| date(it.tbs_certificate().validity().not_before)),
            certificate: chain.first().and_then(end),
            ca: issuers.min(),
            client_ca: parse(clients).iter().filter_map(end).max(),
        }
    }
}

fn parse(certificates: &[CertificateDer<'_>]) -> Vec<Certificate> {
    let parsed = certificates.iter().map(|der| Certificate::from_der(der));
    parsed.flatten().collect()
}

fn end(certificate: &Certificate) -> Option<DateTime<Utc>> {
    date(certificate.tbs_certificate().validity().not_after)
}

fn date(time: Time) -> Option<DateTime<Utc>> {
    let since = time.to_unix_duration();
    DateTime::from_timestamp(since.as_secs().try_into().ok()?, 0)
}
