//! Requests to the nodes of a cluster.

use std::fmt::{self, Display, Formatter};
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::http::{self, Client};

/// An error can quote the largest value of its document more than once.
const MAX_RESPONSE_BYTES: usize = 40 << 20;
/// The characters that are escaped in a path. `Url` itself would drop a line break from the name of an index.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'_')
    .remove(b'-')
    .remove(b'.')
    .remove(b'*');

pub(super) struct Cluster {
    client: Client,
    urls: Vec<Url>,
    /// The index in `urls` of the node that answered last.
    last_answered: AtomicUsize,
}

pub(super) struct Request<'a> {
    pub(super) method: Method,
    pub(super) path: &'a [&'a str],
    pub(super) query: &'a [(&'a str, &'a str)],
    pub(super) body: Bytes,
}

/// The context of the error for a request that the cluster has answered with a failure.
#[derive(Debug)]
pub(super) struct Refusal {
    path: String,
    status: StatusCode,
    /// The type of the error, if the response names one.
    kind: Option<String>,
}

impl Refusal {
    /// Whether the login lacks a privilege, or a gateway in front of the cluster does not pass such requests.
    pub(super) fn is_denial(&self) -> bool {
        match self.status {
            // The cluster also answers 403 while it blocks writes or new indices, as when its disks are full.
            StatusCode::FORBIDDEN => {
                matches!(self.kind.as_deref(), None | Some("security_exception"))
            }
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => self.kind.is_none(),
            _ => false,
        }
    }

    /// Whether the cluster does not allow the index to be created by name.
    pub(super) fn is_invalid_creation(&self, index: &str) -> bool {
        self.path == index && self.kind.as_deref() == Some("illegal_argument_exception")
    }
}

impl Display for Refusal {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "the request to /{} failed", self.path)?;
        match &self.kind {
            Some(kind) => write!(formatter, " ({kind})"),
            None => Ok(()),
        }
    }
}

impl<'a> Request<'a> {
    pub(super) fn post(path: &'a [&'a str], query: &'a [(&'a str, &'a str)], body: String) -> Self {
        Self {
            method: Method::POST,
            path,
            query,
            body: body.into(),
        }
    }

    pub(super) fn get(path: &'a [&'a str]) -> Self {
        Self {
            method: Method::GET,
            ..Self::post(path, &[], String::new())
        }
    }

    pub(super) fn put(path: &'a [&'a str], body: &Value) -> Self {
        Self {
            method: Method::PUT,
            ..Self::post(path, &[], body.to_string())
        }
    }
}

impl Cluster {
    pub(super) fn new(client: Client, urls: Vec<Url>) -> Self {
        Self {
            client,
            urls,
            last_answered: AtomicUsize::new(0),
        }
    }

    pub(super) async fn send<T: DeserializeOwned>(&self, request: &Request<'_>) -> Result<T> {
        let response = self.send_expecting(request, &[]).await?;
        response.map_err(|status| anyhow!("Elasticsearch answered {status}"))
    }

    /// Tries each node once. It begins at the one that answered last, so that a node that hangs costs one
    /// timeout, and not one for each request. A status listed in `expected` is not treated as an error.
    pub(super) async fn send_expecting<T: DeserializeOwned>(
        &self,
        request: &Request<'_>,
        expected: &[u16],
    ) -> Result<Result<T, StatusCode>> {
        let mut errors = Vec::new();
        let first = self.last_answered.load(Ordering::Relaxed);
        for node in (first..self.urls.len()).chain(0..first) {
            let url = self.urls[node].clone();
            match self.send_to(url, request, expected).await {
                Ok(answer) => {
                    self.last_answered.store(node, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) => errors.push(error),
            }
        }
        // Prefer the error of a node that responded: it has more detail, and perhaps a `Retry-After`.
        match errors
            .into_iter()
            .min_by_key(anyhow::Error::is::<reqwest::Error>)
        {
            Some(error) => Err(error),
            None => bail!("urls is empty: add the URL of a node"),
        }
    }

    async fn send_to<T: DeserializeOwned>(
        &self,
        mut url: Url,
        request: &Request<'_>,
        expected: &[u16],
    ) -> Result<Result<T, StatusCode>> {
        let mut full_path = url.path().trim_end_matches('/').to_owned();
        for segment in request.path {
            full_path.push('/');
            full_path.extend(utf8_percent_encode(segment, ESCAPED));
        }
        url.set_path(&full_path);
        if !request.query.is_empty() {
            url.query_pairs_mut().extend_pairs(request.query);
        }
        let content_type = match request.path {
            ["_bulk"] => "application/x-ndjson",
            _ => "application/json",
        };
        let builder = self.client.request(request.method.clone(), url);
        let builder = builder.header("content-type", content_type);
        let response = http::send(builder.body(request.body.clone())).await?;
        let status = response.status();
        let path = request.path.join("/");
        if expected.contains(&status.as_u16()) {
            return Ok(Err(status));
        }
        let remedy = "check urls, the login and its privileges, and the cluster";
        let failure = self.client.failure(&response, "Elasticsearch", remedy);
        let body = http::body(response, MAX_RESPONSE_BYTES).await;
        if !status.is_success() {
            // Omit the reason, because it can quote a document.
            let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
            let kind = body["error"]["type"].as_str().map(str::to_owned);
            return Err(failure.context(Refusal { path, status, kind }));
        }
        let answer = serde_json::from_slice(&body?).ok();
        answer.map(Ok).with_context(|| {
            format!("the response to /{path} is not from Elasticsearch: check urls")
        })
    }
}
