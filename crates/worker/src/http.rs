//! The HTTP client of connectors. Its errors never quote a URL, because webhook paths are secrets.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::{DATE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use rivven_contract::trim::trim;
use serde::Deserialize;

use crate::retry::RetryAfter;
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
            Self::Bearer { token } => ("authorization", format!("Bearer {}", trim(token))),
            Self::Basic { username, password } => {
                let login = BASE64_STANDARD.encode(format!("{}:{password}", trim(username)));
                ("authorization", format!("Basic {login}"))
            }
            Self::ApiKey { header_name, key } => (header_name, key.clone()),
        }
    }
}

pub(crate) struct Client {
    requests: reqwest::Client,
    /// A password is sent as it is, although a Secret that was made from a file usually adds a line break.
    password_has_line_break: bool,
}

impl Client {
    pub(crate) fn request(&self, method: Method, url: Url) -> RequestBuilder {
        self.requests.request(method, url)
    }

    /// The error for an unwanted status. It carries the response's `Retry-After`.
    pub(crate) fn failure(&self, response: &Response, server: &str, remedy: &str) -> anyhow::Error {
        let status = response.status();
        let is_login_refused = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        let hint = if is_login_refused && self.password_has_line_break {
            "the password ends with a line break: remove it, or else "
        } else {
            ""
        };
        let message = format!("{server} answered {status}: {hint}{remedy}");
        match retry_after(response.headers()) {
            Some(pause) => anyhow::Error::new(RetryAfter(pause)).context(message),
            None if status == StatusCode::INTERNAL_SERVER_ERROR => InternalError(message).into(),
            None => anyhow!(message),
        }
    }
}

pub(crate) fn client(
    headers: &Headers,
    auth: Option<&Auth>,
    tls: &Tls,
    timeout_secs: u64,
) -> Result<Client> {
    ensure!(
        timeout_secs > 0,
        "timeout_secs: 0 would end every request at once: raise it, or remove it"
    );
    let mut defaults = HeaderMap::new();
    defaults.insert("content-type", HeaderValue::from_static("application/json"));
    let given = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.clone()));
    for (name, value) in given.chain(auth.map(Auth::header)) {
        let invalid =
            || format!("the header {name:?} is invalid; remove line breaks and special characters");
        defaults.insert(
            HeaderName::try_from(trim(name)).with_context(invalid)?,
            HeaderValue::try_from(trim(&value)).with_context(invalid)?,
        );
    }
    let mode = tls.mode_or(Mode::VerifyFull);
    ensure!(
        matches!(mode, Mode::Require | Mode::VerifyCa | Mode::VerifyFull),
        "the URL decides whether TLS is used: set tls.mode to require, verify-ca or verify-full, or remove it"
    );
    let requests = reqwest::Client::builder()
        .user_agent("rivven-worker")
        .default_headers(defaults)
        .https_only(tls.mode.is_some())
        .tls_backend_preconfigured(tls.client_config(mode)?)
        // A redirected POST becomes a GET, whose success would commit an undelivered record.
        .redirect(reqwest::redirect::Policy::none())
        .timeout(Duration::from_secs(timeout_secs))
        .build()?;
    Ok(Client {
        requests,
        password_has_line_break: matches!(auth, Some(Auth::Basic { password, .. }) if password.ends_with(['\n', '\r'])),
    })
}

pub(crate) fn url(text: &str) -> Result<Url> {
    Url::parse(trim(text))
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

/// Status 500, which servers use both for their own faults and for content that they cannot handle.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct InternalError(pub(crate) String);

pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let header = |name| headers.get(name)?.to_str().ok();
    let text = header(RETRY_AFTER)?.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(text.parse().unwrap_or(u64::MAX)));
    }
    let date = |text| httpdate::parse_http_date(text).ok();
    // Use the server's clock, which may differ from the worker's.
    let now = header(DATE).and_then(date).unwrap_or_else(SystemTime::now);
    date(text)?.duration_since(now).ok()
}

/// A warning if `tls` has certificates that a URL does not use.
pub(crate) fn unused_tls(url: &Url, tls: &Tls) -> Option<String> {
    let has_certificates = tls.ca_cert.is_some()
        || tls.ca_cert_path.is_some()
        || tls.client_cert.is_some()
        || tls.client_cert_path.is_some();
    (has_certificates && url.scheme() == "http").then(|| {
        "tls has certificates, but requests are not encrypted: begin the URL with https".to_owned()
    })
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
