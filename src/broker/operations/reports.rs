//! Status reports that are read over HTTP.

use rivven_contract::backup::FollowerStatus;
use rivven_contract::proxy::ProxyStatus;
use serde::de::DeserializeOwned;

use crate::broker::cache::brokers::{Brokers, Load};
use crate::broker::calls::access::BrokerAddress;
use crate::broker::error::Error;
use crate::broker::http::admin;
use crate::broker::http::call::Call;
use crate::broker::remembered::{Cached, of};
use crate::broker::text::one_line;
use crate::broker::token::Token;

pub(crate) async fn proxy_status(
    brokers: &Brokers,
    address: &BrokerAddress,
) -> Result<ProxyStatus, Error> {
    let status: ProxyStatus = get(brokers, address, "proxy_status", "/proxy/status").await?;
    Ok(ProxyStatus {
        files: one_line(&status.files),
        error: status.error.as_deref().map(one_line),
        ..status
    })
}

pub(crate) async fn follower_status(
    brokers: &Brokers,
    address: &BrokerAddress,
) -> Result<FollowerStatus, Error> {
    get(brokers, address, "progress", "/").await
}

/// Returns a standalone broker's connections and partitions, at most once per resync.
pub(crate) async fn load(
    brokers: &Brokers,
    address: &BrokerAddress,
    container_id: &str,
    token: &Token,
) -> Option<Load> {
    let (known, shared) = (brokers.known(address), &brokers.shared);
    let mut slot = known.connections.lock().await;
    let count = match of(slot.as_ref(), container_id) {
        Some(cached) if cached.is_valid() => return cached.answer,
        Some(_) => {
            let dashboard = shared
                .caller
                .timed(
                    "dashboard",
                    admin::dashboard(&shared.caller, address, token),
                )
                .await;
            dashboard.ok().flatten().map(|dashboard| Load {
                connections: dashboard.active_connections.unwrap_or(0),
                partitions: dashboard
                    .topics
                    .iter()
                    .map(|it| u64::from(it.partitions))
                    .sum(),
            })
        }
        // A broker that has just started has no clients yet.
        None => None,
    };
    slot.insert(Cached::answer(container_id, count, shared.listing_ttl))
        .answer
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
