//! Recognizes the request with which a sender tests a new address.

use anyhow::{Result, ensure};
use reqwest::Url;
use serde::Deserialize;

use super::auth::Token;
use super::config::{Challenger, Config, Scheme};
use super::outcome::Outcome;

/// Responses are not charged to the source's memory, so they must be small.
const MAX_BYTES: usize = 4 << 10;

pub(super) struct Challenges {
    sender: Option<Challenger>,
    verify_token: Option<Token>,
}

#[derive(Deserialize)]
struct SlackEvent {
    r#type: String,
    challenge: String,
}

impl Challenges {
    pub(super) fn new(config: &Config) -> Result<Self> {
        let is_slack = config.signature.iter().any(|it| it.scheme == Scheme::Slack);
        let sender = config.challenge.or(is_slack.then_some(Challenger::Slack));
        let token = config.verify_token.as_deref();
        if sender == Some(Challenger::Meta) {
            ensure!(
                token.is_some() || config.allow_unauthenticated,
                "Meta does not sign its challenge: set verify_token as in the app's settings"
            );
        } else {
            ensure!(
                token.is_none(),
                "verify_token has no effect: set challenge: meta, or remove it"
            );
        }
        Ok(Self {
            sender,
            verify_token: token.map(|it| Token::new("verify_token", it)).transpose()?,
        })
    }

    /// Returns Meta's challenge, if the query of a `GET` has one.
    pub(super) fn in_query(&self, query: Option<&str>) -> Option<Result<String, Outcome>> {
        if self.sender != Some(Challenger::Meta) {
            return None;
        }
        let query = query?;
        let url = Url::parse(&format!("query:?{query}")).ok()?;
        let value = |name: &str| {
            url.query_pairs()
                .find_map(|(key, value)| (key == name).then_some(value))
        };
        value("hub.mode").filter(|mode| mode == "subscribe")?;
        let given = value("hub.verify_token").unwrap_or_default();
        if self.verify_token.as_ref().is_some_and(|it| !it.is(&given)) {
            return Some(Err(Outcome::Unauthorized));
        }
        Some(Ok(value("hub.challenge")?.into_owned()))
    }

    /// Returns Slack's challenge, if an authenticated body is one.
    pub(super) fn in_body(&self, body: &[u8]) -> Option<String> {
        if self.sender != Some(Challenger::Slack) || body.len() > MAX_BYTES {
            return None;
        }
        let event: SlackEvent = serde_json::from_slice(body).ok()?;
        (event.r#type == "url_verification").then_some(event.challenge)
    }
}
