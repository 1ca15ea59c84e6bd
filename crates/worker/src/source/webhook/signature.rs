//! Checks the HMAC-SHA256 signature of a request, and its age.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine};
use chrono::Utc;
use hmac::{Hmac, Mac};
use hyper::HeaderMap;
use hyper::header::HeaderName;
use sha2::Sha256;

use super::config::{Config, Encoding, Scheme, header_name};
use super::outcome::Outcome;

pub(super) type Key = Hmac<Sha256>;

/// The tolerance of Stripe's and Slack's own libraries.
const MAX_AGE_SECS: u64 = 300;

pub(super) struct Verifier {
    keys: Vec<Key>,
    scheme: Scheme,
    header: HeaderName,
    prefix: String,
    encoding: Encoding,
    max_age_secs: u64,
}

/// What the headers of a request say about its body.
pub(super) struct Claim<'a> {
    verifier: &'a Verifier,
    /// For each key, the hash of what is signed, as far as it has arrived.
    hashes: Vec<Key>,
    time: Option<i64>,
    /// A sender that rotates its secret signs with each.
    digests: Vec<[u8; 32]>,
}

impl Verifier {
    pub(super) fn new(secret: &str, config: &Config) -> Result<Self> {
        let settings = config.signature.clone().unwrap_or_default();
        let scheme = settings.scheme;
        let (header, prefix, encoding) = match scheme {
            Scheme::Body => ("X-Hub-Signature-256", "sha256=", Encoding::Hex),
            Scheme::Stripe => ("Stripe-Signature", "v1=", Encoding::Hex),
            Scheme::Slack => ("X-Slack-Signature", "v0=", Encoding::Hex),
            Scheme::Standard => ("webhook-signature", "v1,", Encoding::Base64),
        };
        ensure!(
            scheme != Scheme::Body || settings.max_age_secs.is_none(),
            "a signature of the body alone has no age: set signature.scheme, or remove signature.max_age_secs"
        );
        ensure!(
            settings.max_age_secs != Some(0),
            "signature.max_age_secs is 0: set more, or remove it"
        );
        let mut keys = vec![key("secret", secret, scheme)?];
        if let Some(previous) = &config.previous_secret {
            keys.push(key("previous_secret", previous, scheme)?);
        }
        Ok(Self {
            keys,
            scheme,
            header: header_name(
                "signature.header",
                settings.header.as_deref().unwrap_or(header),
            )?,
            prefix: settings.prefix.unwrap_or_else(|| prefix.to_owned()),
            encoding: settings.encoding.unwrap_or(encoding),
            max_age_secs: settings.max_age_secs.unwrap_or(MAX_AGE_SECS),
        })
    }

    /// Returns `None` unless the headers have a well-formed signature.
    pub(super) fn claim(&self, headers: &HeaderMap) -> Option<Claim<'_>> {
        // Svix sends the headers of Standard Webhooks under its own name.
        let header = |name: &str| {
            let of_svix = || headers.get(format!("svix-{}", name.strip_prefix("webhook-")?));
            headers.get(name).or_else(of_svix)?.to_str().ok()
        };
        let value = header(self.header.as_str())?;
        let (parts, preamble, time) = match self.scheme {
            Scheme::Body => (vec![value], String::new(), None),
            Scheme::Stripe => {
                let parts: Vec<_> = value.split(',').map(str::trim).collect();
                let time = parts.iter().find_map(|part| part.strip_prefix("t="))?;
                (parts, format!("{time}."), Some(time))
            }
            Scheme::Slack => {
                let time = header("x-slack-request-timestamp")?;
                (vec![value], format!("v0:{time}:"), Some(time))
            }
            Scheme::Standard => {
                let id = header("webhook-id")?;
                let time = header("webhook-timestamp")?;
                (
                    value.split(' ').collect(),
                    format!("{id}.{time}."),
                    Some(time),
                )
            }
        };
        let begin = |key: &Key| key.clone().chain_update(&preamble);
        let claim = Claim {
            verifier: self,
            hashes: self.keys.iter().map(begin).collect(),
            time: time.map(str::parse).transpose().ok()?,
            digests: parts.iter().filter_map(|part| self.digest(part)).collect(),
        };
        (!claim.digests.is_empty()).then_some(claim)
    }

    fn digest(&self, text: &str) -> Option<[u8; 32]> {
        let text = text.strip_prefix(&self.prefix)?;
        let bytes = match self.encoding {
            Encoding::Base64 => BASE64_STANDARD.decode(text).ok()?,
            Encoding::Hex => hex::decode(text).ok()?,
        };
        bytes.try_into().ok()
    }
}

impl Claim<'_> {
    /// Takes the next part of the body. It is hashed once for each key, however many signatures a request lists.
    pub(super) fn hash(&mut self, part: &[u8]) {
        for hash in &mut self.hashes {
            hash.update(part);
        }
    }

    /// Checks the signature, after the whole body was hashed.
    pub(super) fn check(&self) -> Result<(), Outcome> {
        let is_signed = |hash: &Key| {
            self.digests
                .iter()
                .any(|digest| hash.clone().verify_slice(digest).is_ok())
        };
        if !self.hashes.iter().any(is_signed) {
            return Err(Outcome::Unauthorized);
        }
        // Checked second, so that this outcome means a wrong clock or a replay, and never a wrong secret.
        let age = self.time.map(|time| time.abs_diff(Utc::now().timestamp()));
        if age.is_some_and(|age| age > self.verifier.max_age_secs) {
            return Err(Outcome::Expired);
        }
        Ok(())
    }
}

fn key(setting: &str, secret: &str, scheme: Scheme) -> Result<Key> {
    // A Secret that was made from a file ends with a line break, which the sender does not have.
    let secret = secret.trim_end_matches(['\r', '\n']);
    // Stripe's secrets have the same prefix, but are used as they are.
    let bytes = if scheme == Scheme::Standard {
        let encoded = secret.strip_prefix("whsec_").unwrap_or(secret);
        let bytes = BASE64_STANDARD_NO_PAD.decode(encoded.trim_end_matches('='));
        bytes.ok().with_context(|| {
            format!("{setting} is not base64: set the sender's, which begins with whsec_")
        })?
    } else {
        secret.into()
    };
    ensure!(!bytes.is_empty(), "{setting} is empty: set the sender's");
    Ok(Key::new_from_slice(&bytes)?)
}
