//! Checks the credentials of a request, independently of the library that signed it.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use hyper::http::request::Parts;
use ring::hmac;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use rivven_backup::format::point::sha256;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;

use super::identity::{TEMPORARY_KEY, TOKEN, header};
use super::keys::GOOGLE_RSA;
use crate::bucket::{KEY, SECRET, fields};

pub const ACCOUNT: &str = "company";

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
        .as_ref()
        .to_vec()
}

fn header_lines<'a>(head: &Parts, names: impl IntoIterator<Item = &'a str>) -> String {
    let lines = names
        .into_iter()
        .map(|name| format!("{name}:{}", header(head, name)));
    lines.collect::<Vec<_>>().join("\n")
}

fn names<'a>(head: &'a Parts, prefix: &str) -> BTreeSet<&'a str> {
    let names = head.headers.keys().map(http::HeaderName::as_str);
    names.filter(|name| name.starts_with(prefix)).collect()
}

/// Signature Version 4. Returns the region that the request is signed for, or an error code.
pub fn aws<'a>(head: &'a Parts, body: &[u8]) -> Result<&'a str, &'static str> {
    let part = |name| {
        header(head, "authorization")
            .split([' ', ','])
            .find_map(|part| part.strip_prefix(name))
            .ok_or("AccessDenied")
    };
    let (key, scope) = part("Credential=")?.split_once('/').unwrap();
    if ![(KEY, ""), (TEMPORARY_KEY, TOKEN)].contains(&(key, header(head, "x-amz-security-token"))) {
        return Err("InvalidAccessKeyId");
    }
    let signed = part("SignedHeaders=")?;
    if !names(head, "x-amz-")
        .union(&names(head, "content-md5"))
        .all(|name| signed.contains(name))
    {
        return Err("AccessDenied");
    }
    let mut query: Vec<_> = head.uri.query().unwrap_or_default().split('&').collect();
    query.sort_unstable();
    let payload = match header(head, "x-amz-content-sha256") {
        unsigned @ "UNSIGNED-PAYLOAD" => unsigned.to_owned(),
        _ => sha256(body),
    };
    let request = format!(
        "{}\n{}\n{}\n{}\n\n{signed}\n{payload}",
        head.method,
        head.uri.path(),
        query.join("&"),
        header_lines(head, signed.split(';'))
    );
    let text = format!(
        "AWS4-HMAC-SHA256\n{}\n{scope}\n{}",
        header(head, "x-amz-date"),
        sha256(request.as_bytes())
    );
    let signature = scope
        .split('/')
        .chain([text.as_str()])
        .fold(format!("AWS4{SECRET}").into_bytes(), |key, text| {
            sign(&key, text)
        });
    if part("Signature=")? != format!("{:x}", bytes::Bytes::from(signature)) {
        return Err("SignatureDoesNotMatch");
    }
    Ok(scope.split('/').nth(1).unwrap())
}

/// An access token, or a JWT that the service account has signed itself.
pub fn google(head: &Parts) -> bool {
    let token = header(head, "authorization").trim_start_matches("Bearer ");
    let Some((message, signature)) = token.rsplit_once('.') else {
        return token == TOKEN;
    };
    let key = PrivatePkcs8KeyDer::from_pem_slice(GOOGLE_RSA.as_bytes()).unwrap();
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).unwrap();
    let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
    UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public())
        .verify(message.as_bytes(), &signature)
        .is_ok()
}

/// Shared Key, an access token, or the one SAS that exists.
pub fn azure(head: &Parts) -> bool {
    let query = fields(head.uri.query().unwrap_or_default());
    let standard = "content-encoding content-language content-length content-md5 content-type date \
                    if-modified-since if-match if-none-match if-unmodified-since range";
    let mut lines = vec![head.method.to_string()];
    lines.extend(
        standard
            .split(' ')
            .map(|name| match (name, header(head, name)) {
                ("content-length", "0") => String::new(),
                (_, value) => value.to_owned(),
            }),
    );
    lines.push(header_lines(head, names(head, "x-ms-")));
    lines.push(format!("/{ACCOUNT}{}", head.uri.path()));
    lines.extend(query.iter().map(|(name, value)| format!("{name}:{value}")));
    let signature = sign(&BASE64_STANDARD.decode(SECRET).unwrap(), &lines.join("\n"));
    let shared_key = format!("SharedKey {ACCOUNT}:{}", BASE64_STANDARD.encode(signature));
    let given = header(head, "authorization");
    given == shared_key
        || given == format!("Bearer {TOKEN}")
        || query.get("sig").is_some_and(|sas| sas == SECRET)
}
