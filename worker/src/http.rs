//! The HTTP client of connectors. Its errors never quote a URL, because webhook paths are secrets.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, RequestBuilder, Response, Url};
use serde::Deserialize;

use crate::tls::{Mode, Tls};

pub(crate) type Headers = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Auth {
    Bearer { token: String },
    Basic { username: String, password: String },
    ApiKey { header_name: String, key: String },
}

impl Auth {
    fn header(&self) -> (&str, String) {
        match self {
            Self::Bearer { token } => ("authorization", format!("Bearer {token}")),
            Self::Basic { username, password } => {
                let login = BASE64_STANDARD.encode(format!("{username}:{password}"));
                ("authorization", format!("Basic {login}"))
            }
            Self::ApiKey { header_name, key } => (header_name, key.clone()),
        }
    }
}

pub(crate) fn client(
    headers: &Headers,
    auth: Option<&Auth>,
    tls: &Tls,
    timeout_secs: u64,
) -> Result<Client> {
    let mut defaults = HeaderMap::new();
    defaults.insert("content-type", HeaderValue::from_static("application/json"));
    let given = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.clone()));
    for (name, value) in given.chain(auth.map(Auth::header)) {
        let invalid =
            || format!("the header {name:?} is invalid; remove line breaks and special characters");
        defaults.insert(
            HeaderName::try_from(name).with_context(invalid)?,
            HeaderValue::try_from(value).with_context(invalid)?,
        );
    }
    let mode = tls.mode_or(Mode::VerifyFull);
    ensure!(
        matches!(mode, Mode::Require | Mode::VerifyFull),
        "the URL decides whether TLS is used: set tls.mode to require or verify-full, or remove it"
    );
    Ok(Client::builder()
        .user_agent("rivven-worker")
        .default_headers(defaults)
        .https_only(tls.mode.is_some())
        .tls_backend_preconfigured(tls.client_config(mode)?)
        // A redirected POST becomes a GET, whose success would commit a record that nobody has.
        .redirect(reqwest::redirect::Policy::none())
        .timeout(Duration::from_secs(timeout_secs))
        .build()?)
}

pub(crate) fn url(text: &str) -> Result<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .context("the URL is invalid: write it as http://HOST/PATH or https://HOST/PATH")
}

pub(crate) async fn send(request: RequestBuilder) -> Result<Response> {
    request
        .send()
        .await
        .map_err(reqwest::Error::without_url)
        .context("the HTTP server is unavailable; check the URL and the server")
}

pub(crate) async fn body(mut response: Response, limit: usize) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(reqwest::Error::without_url)?
    {
        ensure!(
            body.len() + chunk.len() <= limit,
            "the response is larger than {limit} bytes: request less at a time"
        );
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
