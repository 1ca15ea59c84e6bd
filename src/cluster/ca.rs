//! The content of the two Secrets of the operator's CA: creates it, and reads it back.
//!
//! | Secret | Keys |
//! |---|---|
//! | the CA's | for each CA `ID.crt` and `ID.key`, and for a successor `ID.published` with a time |
//! | the brokers' | `tls.crt`, `tls.key` and `ca.crt` |
//!
//! No error quotes this content.

use std::collections::BTreeSet;

use chrono::{DateTime, TimeDelta, Utc};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rivven_broker_client::pem;
use rivven_fsm::cluster::plan::own_ca::{CA_LIFETIME, CERTIFICATE_LIFETIME};
use rivven_fsm::cluster::{Ca, Issued};
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;
use x509_cert::time::Time;

use crate::broker::Certificate;
use crate::k8s::secret::Texts;
use crate::names::{AUTHORITIES_KEY, CERTIFICATE_KEY};

const PRIVATE_KEY: &str = "tls.key";
/// The common name of a CA, before its id.
const CA_NAME: &str = "Rivven operator CA ";
/// Validity begins earlier, for clients whose clocks are behind.
const BACKDATING: TimeDelta = TimeDelta::hours(1);

/// Returns the entries of a new CA.
pub(super) fn create(id: &str, now: DateTime<Utc>) -> Result<Texts, rcgen::Error> {
    let key = KeyPair::generate()?;
    let certificate = ca_parameters(id, now).self_signed(&key)?;
    Ok(Texts::from([
        (format!("{id}.crt"), certificate.pem()),
        (format!("{id}.key"), key.serialize_pem()),
    ]))
}

/// Returns the entry that records when a CA was published.
pub(super) fn publication(id: &str, now: DateTime<Utc>) -> Texts {
    Texts::from([(format!("{id}.published"), now.to_rfc3339())])
}

/// Returns the content of the brokers' Secret, with a new key.
pub(super) fn issue(
    cas: &Texts,
    issuer: &str,
    trusted: &BTreeSet<String>,
    names: &BTreeSet<String>,
    now: DateTime<Utc>,
) -> Result<Texts, rcgen::Error> {
    let mut parameters = parameters("Rivven broker", now, CERTIFICATE_LIFETIME);
    for name in names {
        let name = SanType::DnsName(name.as_str().try_into()?);
        parameters.subject_alt_names.push(name);
    }
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.use_authority_key_identifier_extension = true;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // With mutual TLS, the operator and backups present it as clients.
    parameters.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let signing_key = key_of(cas, issuer).ok_or(rcgen::Error::CouldNotParseKeyPair)?;
    let issuer = Issuer::new(ca_parameters(issuer, now), signing_key);
    let key = KeyPair::generate()?;
    let certificate = parameters.signed_by(&key, &issuer)?;
    let authorities = trusted
        .iter()
        .filter_map(|id| cas.get(&format!("{id}.crt")));
    Ok(Texts::from([
        (CERTIFICATE_KEY.to_owned(), certificate.pem()),
        (PRIVATE_KEY.to_owned(), key.serialize_pem()),
        (
            AUTHORITIES_KEY.to_owned(),
            authorities.map(String::as_str).collect(),
        ),
    ]))
}

fn ca_parameters(id: &str, now: DateTime<Utc>) -> CertificateParams {
    let mut parameters = parameters(&format!("{CA_NAME}{id}"), now, CA_LIFETIME);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}

fn parameters(common_name: &str, now: DateTime<Utc>, lifetime: TimeDelta) -> CertificateParams {
    let at = |time: DateTime<Utc>| {
        let since_1970 = (time - DateTime::UNIX_EPOCH).to_std().unwrap_or_default();
        rcgen::date_time_ymd(1970, 1, 1) + since_1970
    };
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters
        .distinguished_name
        .push(DnType::CommonName, common_name);
    parameters.not_before = at(now - BACKDATING);
    parameters.not_after = at(now + lifetime);
    parameters
}

/// Returns the CAs that have their key, the oldest first.
pub(super) fn read_cas(data: &Texts) -> Vec<Ca> {
    let read = |(file, content): (&String, &String)| {
        let id = file.strip_suffix(".crt")?;
        let certificate = parse(content).into_iter().next()?;
        let fields = certificate.tbs_certificate();
        if id_in(fields.subject())? != id
            || public_key(&certificate) != key_of(data, id)?.public_key_raw()
        {
            return None;
        }
        let published_at = data.get(&format!("{id}.published"));
        Some(Ca {
            id: id.to_owned(),
            expires: date(fields.validity().not_after),
            published_at: published_at.and_then(|it| it.parse().ok()),
        })
    };
    let mut cas: Vec<Ca> = data.iter().filter_map(read).collect();
    cas.sort_by_key(|it| it.expires);
    cas
}

/// Returns the brokers' certificate and its names, unless it is damaged or from another CA.
pub(super) fn read_certificate(data: &Texts) -> Option<(Issued, BTreeSet<String>)> {
    let file = |key| data.get(key).map(String::as_bytes);
    let read = Certificate::read(
        file(CERTIFICATE_KEY)?,
        file(PRIVATE_KEY)?,
        Some(file(AUTHORITIES_KEY)?),
        None,
    )
    .ok()?;
    let certificate = parse(&read.shown).into_iter().next()?;
    let fields = certificate.tbs_certificate();
    let issued = Issued {
        issuer: id_in(fields.issuer())?,
        trusted: ids(&read.authorities),
        begins: date(fields.validity().not_before),
        expires: date(fields.validity().not_after),
        ..Issued::default()
    };
    Some((issued, issued_names(&read.shown)?))
}

/// Returns the names of a certificate from one of the operator's CAs, as they are written in it. A TLS library
/// leaves out those that it rejects, and the certificate would then be issued again without end.
pub(super) fn issued_names(chain: &str) -> Option<BTreeSet<String>> {
    let certificate = parse(chain).into_iter().next()?;
    let fields = certificate.tbs_certificate();
    id_in(fields.issuer())?;
    let extension = fields.get_extension::<SubjectAltName>().ok()?;
    let host = |name: &GeneralName| match name {
        GeneralName::DnsName(host) => Some(host.to_string()),
        _ => None,
    };
    Some(
        extension
            .iter()
            .flat_map(|(_, names)| &names.0)
            .filter_map(host)
            .collect(),
    )
}

/// Returns the ids of the operator's CAs in a PEM file.
pub(super) fn ids(authorities: &str) -> BTreeSet<String> {
    let all = parse(authorities);
    all.iter()
        .filter_map(|it| id_in(it.tbs_certificate().subject()))
        .collect()
}

/// Returns the public keys of the CAs in a PEM file. A CA that is renewed with its key stays the same CA.
pub(super) fn public_keys(authorities: &str) -> BTreeSet<Vec<u8>> {
    parse(authorities)
        .iter()
        .map(|it| public_key(it).to_vec())
        .collect()
}

fn public_key(certificate: &x509_cert::Certificate) -> &[u8] {
    let info = certificate.tbs_certificate().subject_public_key_info();
    info.subject_public_key.raw_bytes()
}

fn key_of(cas: &Texts, id: &str) -> Option<KeyPair> {
    KeyPair::from_pem(cas.get(&format!("{id}.key"))?).ok()
}

fn parse(file: &str) -> Vec<x509_cert::Certificate> {
    let all = pem::certificates("", file.as_bytes()).unwrap_or_default();
    all.iter()
        .flat_map(|der| x509_cert::Certificate::from_der(der))
        .collect()
}

fn id_in(name: &Name) -> Option<String> {
    let common_name = String::from(name.common_name().ok()??);
    common_name.strip_prefix(CA_NAME).map(str::to_owned)
}

fn date(time: Time) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + time.to_unix_duration()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn every_name_that_the_crd_accepts_is_read_back(
            names in prop::collection::btree_set(r"(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.){0,2}[a-z]([-a-z0-9]{0,61}[a-z0-9])?", 1..20),
        ) {
            let now = Utc::now();
            let cas = create("a", now).unwrap();
            let secret = issue(&cas, "a", &["a".to_owned()].into(), &names, now).unwrap();
            prop_assert_eq!(read_certificate(&secret).unwrap().1, names);
        }
    }
}
