//! Parses PEM certificates and keys, and diagnoses common formatting mistakes.
//!
//! The PEM parser's errors are replaced, because they quote a line that may be a whole key.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// The prefix of PEM that was Base64-encoded again.
const ENCODED_TWICE: &[u8] = b"LS0tLS1CRUdJTi";
/// The conventional PEM line length.
const LINE: usize = 64;

/// The certificates in a file that brokers read as it is.
pub fn certificates(file: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    // After a byte-order mark, the parser would skip the first certificate and use the next.
    if pem.starts_with(BYTE_ORDER_MARK) {
        return Err(unreadable(file, pem, "certificate", &Error::NoItemsFound));
    }
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let all = all.and_then(|all| {
        if all.is_empty() {
            Err(Error::NoItemsFound)
        } else {
            Ok(all)
        }
    });
    all.map_err(|error| unreadable(file, pem, "certificate", &error))
}

/// Parses CA certificates. A byte-order mark is allowed: brokers get the output of [`text`].
pub fn authorities(file: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    certificates(file, pem.strip_prefix(BYTE_ORDER_MARK).unwrap_or(pem))
}

/// The private key in a file that brokers read as it is.
pub fn private_key(file: &str, pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let key = if pem.starts_with(BYTE_ORDER_MARK) {
        Err(Error::NoItemsFound)
    } else {
        PrivateKeyDer::from_pem_slice(pem)
    };
    key.map_err(|error| unreadable(file, pem, "private key", &error))
}

/// Encodes the certificates as PEM, without any other content of their file.
pub fn text(certificates: &[CertificateDer<'_>]) -> String {
    let mut pem = String::new();
    for certificate in certificates {
        pem.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in BASE64.encode(certificate).as_bytes().chunks(LINE) {
            pem.extend(line.iter().copied().map(char::from));
            pem.push('\n');
        }
        pem.push_str("-----END CERTIFICATE-----\n");
    }
    pem
}

fn unreadable(file: &str, pem: &[u8], wanted: &str, error: &Error) -> String {
    let why = diagnose(pem).map_or_else(|| damage(error, wanted), str::to_owned);
    format!("{file} {why}")
}

/// Returns the likely reason that a file cannot be parsed.
fn diagnose(pem: &[u8]) -> Option<&'static str> {
    let contains = |part: &[u8]| pem.windows(part.len()).any(|window| window == part);
    let joins_lines = |line: &[u8]| line.starts_with(b"-----BEGIN ") && line.len() > LINE;
    let shapes = [
        (pem.trim_ascii().is_empty(), "is empty"),
        (
            pem.starts_with(BYTE_ORDER_MARK),
            "begins with a byte-order mark, which brokers cannot read: save it as UTF-8 without one",
        ),
        (
            pem.starts_with(b"\xff\xfe") || pem.starts_with(b"\xfe\xff"),
            "is saved as UTF-16, which brokers cannot read: save it as UTF-8",
        ),
        (
            pem.starts_with(b"\x30\x82"),
            "is binary (DER): convert it to PEM, for example with openssl",
        ),
        (
            pem.starts_with(ENCODED_TWICE),
            "is Base64 of a PEM file: it was encoded twice",
        ),
        (
            contains(b"\\n"),
            r"has lost its line breaks: there is \n in their place, as two characters",
        ),
        (
            pem.split(|byte| matches!(byte, b'\n' | b'\r'))
                .any(joins_lines),
            "has lost its line breaks",
        ),
        (
            contains(b"ENCRYPTED"),
            "is encrypted, and brokers do not support passphrases: decrypt it, for example with openssl",
        ),
    ];
    shapes
        .into_iter()
        .find_map(|(applies, words)| applies.then_some(words))
}

fn damage(error: &Error, wanted: &str) -> String {
    match error {
        Error::NoItemsFound => format!("holds no {wanted}"),
        Error::MissingSectionEnd { .. } => "is cut off: a line with END is missing".to_owned(),
        Error::IllegalSectionStart { .. } => {
            "is damaged: a line with BEGIN is not complete".to_owned()
        }
        Error::Base64Decode(_) => "is damaged between BEGIN and END".to_owned(),
        _ => "cannot be read as PEM".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pem_errors_name_the_problem_without_leaking_content() {
        let key = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n";
        assert!(private_key("tls.key", key.as_bytes()).is_ok());
        let utf_16: Vec<u8> = format!("\u{feff}{key}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for (file, why) in [
            (b" \n".to_vec(), "is empty"),
            (utf_16, "UTF-16"),
            (b"\x30\x82\x01\x02".to_vec(), "DER"),
            (BASE64.encode(key).into_bytes(), "encoded twice"),
            (
                key.replace("PRIVATE", "ENCRYPTED PRIVATE").into_bytes(),
                "passphrase",
            ),
            (key.replace('\n', "\\n").into_bytes(), r"\n in their place"),
            (
                key.replace("KEY-----\nc2V", "KEY----\nc2V").into_bytes(),
                "BEGIN is not complete",
            ),
            (
                key.replace("c2V", "c*V").into_bytes(),
                "between BEGIN and END",
            ),
            (key.split_at(40).0.as_bytes().to_vec(), "END is missing"),
            (
                key.replace("PRIVATE", "PUBLIC").into_bytes(),
                "holds no private key",
            ),
        ] {
            let told = private_key("tls.key", &file).unwrap_err();
            assert!(
                told.starts_with("tls.key ") && told.contains(why),
                "{why}: {told}"
            );
            assert!(!told.contains("c2V") && !told.contains("99, 50"), "{told}");
        }
    }
}
