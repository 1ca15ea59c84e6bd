//! The HTTP GET of `rivven-operator probe`, for the chart's test. The image has no shell or `wget`.

use std::time::Duration;

use http::{StatusCode, Uri};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use crate::errors::cause;

/// A failed probe.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The connection failed.
    #[error("{url}: {cause}")]
    Unreachable {
        /// The requested URL.
        url: Uri,
        /// The root cause.
        cause: String,
    },
    /// The request timed out.
    #[error("{0}: no answer in time")]
    Timeout(Uri),
    /// The response status was not 2xx.
    #[error("{url}: {status}")]
    Status {
        /// The requested URL.
        url: Uri,
        /// The response status.
        status: StatusCode,
    },
}

/// Succeeds if `url` responds with a 2xx status within `limit`.
pub async fn probe(url: Uri, limit: Duration) -> Result<(), ProbeError> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let Ok(response) = tokio::time::timeout(limit, client.get(url.clone())).await else {
        return Err(ProbeError::Timeout(url));
    };
    match response {
        Ok(response) if response.status().is_success() => Ok(()),
        Ok(response) => Err(ProbeError::Status {
            url,
            status: response.status(),
        }),
        Err(error) => Err(ProbeError::Unreachable {
            url,
            cause: cause(&error),
        }),
    }
}
