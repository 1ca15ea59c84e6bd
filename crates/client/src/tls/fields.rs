//! Reads single fields of a certificate.

use std::net::IpAddr;

use chrono::{DateTime, Utc};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

fn parse(certificate: &CertificateDer<'_>) -> Option<Certificate> {
    Certificate::from_der(certificate).ok()
}

pub(super) fn not_before(certificate: &CertificateDer<'_>) -> Option<UnixTime> {
    let time = parse(certificate)?.tbs_certificate().validity().not_before;
    Some(UnixTime::since_unix_epoch(time.to_unix_duration()))
}

pub(super) fn not_after(certificate: &CertificateDer<'_>) -> Option<UnixTime> {
    let time = parse(certificate)?.tbs_certificate().validity().not_after;
    Some(UnixTime::since_unix_epoch(time.to_unix_duration()))
}

/// The common name of the issuer.
pub(super) fn issuer(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = parse(certificate)?;
    let name = certificate.tbs_certificate().issuer().common_name();
    Some(name.ok()??.into())
}

/// The host names, and then the addresses, that a certificate is for.
pub(super) fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let leaf = webpki::EndEntityCert::try_from(certificate);
    let hosts = leaf.iter().flat_map(|leaf| leaf.valid_dns_names());
    let extension = parse(certificate).and_then(|certificate| {
        let fields = certificate.tbs_certificate();
        fields.get_extension::<SubjectAltName>().ok()?
    });
    let all = extension.iter().flat_map(|(_, names)| &names.0);
    let addresses = all.filter_map(address).map(|it| it.to_string());
    hosts.map(str::to_lowercase).chain(addresses).collect()
}

fn address(name: &GeneralName) -> Option<IpAddr> {
    let GeneralName::IpAddress(octets) = name else {
        return None;
    };
    let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
    v4.or(v6).ok()
}

pub(super) fn date(time: UnixTime) -> DateTime<Utc> {
    DateTime::from_timestamp(time.as_secs().cast_signed(), 0).unwrap_or_default()
}

pub(super) fn unix_time(time: DateTime<Utc>) -> UnixTime {
    let since = time.signed_duration_since(DateTime::UNIX_EPOCH);
    UnixTime::since_unix_epoch(since.to_std().unwrap_or_default())
}
