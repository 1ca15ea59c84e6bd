//! Checks the token and the signature of a request, in constant time.

use anyhow::{Result, ensure};
use hmac::Mac;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderName};
use rivven_contract::trim::trim;

use super::config::{Config, header_name};
use super::outcome::Outcome;
use super::signature::{Claim, Key, Verifier};

pub(super) struct Auth {
    /// A request needs one of these, unless there are none.
    tokens: Vec<Token>,
    token_header: Option<HeaderName>,
    verifier: Option<Verifier>,
}

/// Tokens are compared by their digests, so that the time does not even reveal the length.
pub(super) struct Token {
    key: Key,
    digest: Vec<u8>,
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
            "allow_unauthenticated contradicts token and secret, so remove one of these settings"
        );
        let token = ("token", &config.token);
        let secret = ("secret", &config.secret);
        for (setting, is_set, (needed, value)) in [
            ("signature", config.signature.is_some(), secret),
            ("previous_secret", config.previous_secret.is_some(), secret),
            ("token_header", config.token_header.is_some(), token),
            ("previous_token", config.previous_token.is_some(), token),
        ] {
            ensure!(
                !is_set || value.is_some(),
                "{setting} has no effect without {needed}, so set {needed} or remove {setting}"
            );
        }
        let tokens = [token, ("previous_token", &config.previous_token)].into_iter();
        let tokens =
            tokens.filter_map(|(setting, token)| Some(Token::new(setting, token.as_ref()?)));
        let header = config.token_header.as_deref();
        let secret = config.secret.as_deref();
        Ok(Self {
            tokens: tokens.collect::<Result<_>>()?,
            token_header: header
                .map(|name| header_name("token_header", name))
                .transpose()?,
            verifier: secret.map(|it| Verifier::new(it, config)).transpose()?,
        })
    }

    /// Checks the headers alone, so that most unauthenticated requests are refused before the body is
    /// read. Returns the signature that the body must have.
    pub(super) fn admit(&self, headers: &HeaderMap) -> Result<Option<Claim<'_>>, Outcome> {
        let is_valid = |text| self.tokens.iter().any(|token| token.is(text));
        if !self.tokens.is_empty() && !self.token_in(headers).is_some_and(is_valid) {
            return Err(Outcome::Unauthorized);
        }
        let claim = self.verifier.as_ref().map(|it| it.claim(headers));
        claim.map(|it| it.ok_or(Outcome::Unauthorized)).transpose()
    }

    /// Whether an admitted request has shown a valid token.
    pub(super) const fn needs_token(&self) -> bool {
        !self.tokens.is_empty()
    }

    fn token_in<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        if let Some(name) = &self.token_header {
            return headers.get(name)?.to_str().ok();
        }
        let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(token)
    }
}

impl Token {
    pub(super) fn new(setting: &str, token: &str) -> Result<Self> {
        let token = trim(token);
        ensure!(
            !token.is_empty() && token.bytes().all(|byte| matches!(byte, b' '..=b'~')),
            "{setting} is empty or does not fit into a header: use letters, digits and punctuation"
        );
        let key = Key::new_from_slice(token.as_bytes())?;
        let digest = key.clone().chain_update(token).finalize().into_bytes();
        Ok(Self {
            key,
            digest: digest.to_vec(),
        })
    }

    pub(super) fn is(&self, text: &str) -> bool {
        let mac = self.key.clone().chain_update(text.trim());
        mac.verify_slice(&self.digest).is_ok()
    }
}
