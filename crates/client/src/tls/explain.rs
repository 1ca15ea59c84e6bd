//! Puts the refusal of a certificate into words, which follow the name of its file.

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::Error;

use super::fields;

pub(super) const KEY_TYPES: &str = "RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519";

pub(super) fn refusal(error: &Error, chain: &[CertificateDer<'_>]) -> String {
    let leaf = chain.first();
    match error {
        Error::CertExpired { not_after, .. }
            if leaf.and_then(fields::not_after) > Some(*not_after) =>
        {
            format!(
                "has an intermediate CA that expired at {}: replace it",
                minute(*not_after)
            )
        }
        Error::CertExpired { not_after, .. } => {
            format!("expired at {}: renew it", minute(*not_after))
        }
        Error::CertNotValidYet { not_before, .. } => format!(
            "is not valid before {}: wait, or check the clocks of its issuer and this node",
            minute(*not_before)
        ),
        Error::UnknownIssuer => format!(
            "is not issued by a CA in ca.crt: add {} to ca.crt or, if it is an intermediate, append it to the certificate",
            issuer(chain)
        ),
        Error::CertNotValidForName(context) => wrong_name(
            &context.expected.to_str(),
            &leaf.map(fields::names).unwrap_or_default(),
        ),
        Error::RequiredEkuNotFoundContext(context) => {
            let is_client = context.required == webpki::KeyUsage::client_auth();
            let usage = if is_client {
                "clientAuth"
            } else {
                "serverAuth"
            };
            format!(
                "lacks the extended key usage {usage}, or its CA does: issue it with that usage"
            )
        }
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => format!(
            "has an unsupported signature, such as P-521 or SHA-1: sign with SHA-256 or SHA-384, by a CA whose key is {KEY_TYPES}"
        ),
        Error::InvalidSignatureForPublicKey => format!(
            "is not issued by a CA in ca.crt: {} has another key there, or one below 2048 bits; add the CA that signed it to ca.crt",
            issuer(chain)
        ),
        error => fixed_text(error).map_or_else(
            || format!("is not a well-formed certificate ({error}): issue it again"),
            str::to_owned,
        ),
    }
}

fn fixed_text(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::CaUsedAsEndEntity => {
            "is the certificate of a CA (CA:TRUE): issue one with basicConstraints=CA:FALSE, which openssl req takes after -addext"
        }
        Error::UnsupportedCertVersion => {
            "is not X.509 version 3: issue it with an extension, such as subjectAltName"
        }
        Error::EndEntityUsedAsCa => {
            "is signed by a certificate that is no CA: issue that one with basicConstraints=CA:TRUE"
        }
        Error::PathLenConstraintViolated | Error::MaximumPathDepthExceeded => {
            "has more intermediate CAs than are allowed: have it issued by a CA nearer to the root"
        }
        Error::NameConstraintViolation => {
            "has a name that the name constraints of its CA forbid: remove that name, or use another CA"
        }
        Error::UnsupportedCriticalExtension => {
            "has a critical extension that clients do not know: issue it without that extension"
        }
        Error::InvalidCertValidity => "expires before it becomes valid: issue it again",
        _ => return None,
    })
}

fn wrong_name(host: &str, names: &[String]) -> String {
    let has = match names {
        [] => "because clients ignore the common name".to_owned(),
        [only] => format!("only for {only}"),
        [first, rest @ ..] => format!("only for {first} and {} more", rest.len()),
    };
    format!("is not valid for {host}, {has}: add that name to its subjectAltName")
}

/// Names the CA at which a chain ends.
pub(super) fn issuer(chain: &[CertificateDer<'_>]) -> String {
    let name = chain.last().and_then(fields::issuer);
    name.map_or_else(|| "its CA".to_owned(), |name| format!("the CA {name:?}"))
}

fn minute(time: UnixTime) -> String {
    fields::date(time).format("%Y-%m-%d %H:%M UTC").to_string()
}
