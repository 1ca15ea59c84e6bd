//! Status reports that are read over HTTP.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::access::BrokerAddress;
use super::brokers::Brokers;
use super::error::Error;
use super::http::Call;
use super::text::one_line;

/// The response of `rivven-proxy`.
#[derive(Clone, Deserialize)]
pub(crate) struct ProxyStatus {
    /// Changes whenever a mounted file does.
    pub files: String,
    /// The reason why the mounted files are not in use.
    pub error: Option<String>,
}

pub(crate) async fn proxy_status(
    brokers: &Brokers,
    address: &BrokerAddress,
) -> Result<ProxyStatus, Error> {
    let ProxyStatus { files, error } =
        get(brokers, address, "proxy_status", "/proxy/status").await?;
    Ok(ProxyStatus {
        files: one_line(&files),
        error: error.as_deref().map(one_line),
    })
}

async fn get<T: DeserializeOwned>(
    brokers: &Brokers,
    address: &BrokerAddress,
    operation: &'static str,
    path: &'static str,
) -> Result<T, Error> {
    let caller = &brokers.shared.caller;
    let request = async { Call::get(path).to(caller, address).await?.success()?.json() };
    caller.timed(operation, request).await
}
