//! Checks the token and the signature of a request, in constant time.

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{Hmac, Mac};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderName};
use sha2::Sha256;

use super::config::{Config, Encoding, header_name};

type Key = Hmac<Sha256>;

pub(super) struct Auth {
    token: Option<Token>,
    signature: Option<Signature>,
}

/// Tokens are compared by their digests, so that the time does not even reveal the length.
struct Token {
    key: Key,
    digest: Vec<u8>,
}

struct Signature {
    key: Key,
    header: HeaderName,
    prefix: String,
    encoding: Encoding,
}

impl Auth {
    pub(super) fn new(config: &Config) -> Result<Self> {
        let has_login = config.token.is_some() || config.secret.is_some();
        ensure!(
            has_login || config.allow_unauthenticated,
            "anybody could publish: set token or secret, or else allow_unauthenticated: true"
        );
        ensure!(
            !(has_login && config.allow_unauthenticated),
            "allow_unauthenticated contradicts token and secret: remove one"
        );
        ensure!(
            config.secret.is_some() || config.signature.is_none(),
            "signature has no effect without secret: set secret, or remove signature"
        );
        let token = config.token.as_deref().map(Token::new);
        let signature = config.secret.as_deref();
        let signature = signature.map(|secret| Signature::new(secret, config));
        Ok(Self {
            token: token.transpose()?,
            signature: signature.transpose()?,
        })
    }

    /// Checks the headers alone, so that most unauthenticated requests are refused before the body is
    /// read.
    pub(super) fn admits(&self, headers: &HeaderMap) -> bool {
        let has_signature = |signature: &Signature| signature.claimed(headers).is_some();
        self.token.as_ref().is_none_or(|token| token.is_in(headers))
            && self.signature.as_ref().is_none_or(has_signature)
    }

    pub(super) fn admits_body(&self, headers: &HeaderMap, body: &[u8]) -> bool {
        self.signature.as_ref().is_none_or(|signature| {
            let claimed = signature.claimed(headers);
            claimed.is_some_and(|claimed| has_digest(&signature.key, body, &claimed))
        })
    }
}

impl Token {
    fn new(token: &str) -> Result<Self> {
        let token = token.trim();
        ensure!(
            !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()),
            "token is empty or does not fit into a header: use letters, digits and punctuation"
        );
        let key = Key::new_from_slice(token.as_bytes())?;
        let digest = key.clone().chain_update(token).finalize().into_bytes();
        Ok(Self {
            key,
            digest: digest.to_vec(),
        })
    }

    fn is_in(&self, headers: &HeaderMap) -> bool {
        let value = headers.get(AUTHORIZATION);
        let parts = value.and_then(|value| value.to_str().ok()?.split_once(' '));
        parts.is_some_and(|(scheme, token)| {
            scheme.eq_ignore_ascii_case("bearer")
                && has_digest(&self.key, token.trim().as_bytes(), &self.digest)
        })
    }
}

impl Signature {
    fn new(secret: &str, config: &Config) -> Result<Self> {
        // A Secret that was made from a file ends with a line break, which the sender does not have.
        let secret = secret.trim_end_matches(['\r', '\n']);
        ensure!(!secret.is_empty(), "secret is empty: set the sender's");
        let settings = config.signature.clone().unwrap_or_default();
        Ok(Self {
            key: Key::new_from_slice(secret.as_bytes())?,
            header: header_name("signature.header", &settings.header)?,
            prefix: settings.prefix,
            encoding: settings.encoding,
        })
    }

    fn claimed(&self, headers: &HeaderMap) -> Option<[u8; 32]> {
        let text = headers.get(&self.header)?.to_str().ok()?;
        let text = text.strip_prefix(&self.prefix)?;
        let bytes = match self.encoding {
            Encoding::Base64 => BASE64_STANDARD.decode(text).ok()?,
            Encoding::Hex => text.as_bytes().chunks(2).map(hex).collect::<Option<_>>()?,
        };
        bytes.try_into().ok()
    }
}

fn hex(pair: &[u8]) -> Option<u8> {
    let digit = |index: usize| char::from(*pair.get(index)?).to_digit(16);
    u8::try_from(digit(0)? * 16 + digit(1)?).ok()
}

fn has_digest(key: &Key, text: &[u8], digest: &[u8]) -> bool {
    key.clone().chain_update(text).verify_slice(digest).is_ok()
}
