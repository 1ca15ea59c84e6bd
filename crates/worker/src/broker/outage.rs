//! Ends the pause before a retry when an unreachable broker is back.
//!
//! Shorter pauses would use up the retries sooner, and so restart a copy. They would also make a source
//! connect to its database every second. A ping does neither.
//!
//! The connector pings the broker every second, and the pings do not count towards `max_retries`.

use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use futures::future::{pending, ready};
use futures::stream::FuturesUnordered;
use rivven_broker_client::{Denied, RateLimited};
use rivven_protocol::Request;
use tokio::time::sleep;

use super::connection::{is_tls_error, open};
use crate::context::Context;

/// How often a connector tries to reach a broker that is down.
pub(crate) const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Like [`Context::pause`], but if no broker can be reached now, it ends as soon as one can.
pub(crate) async fn pause_after(
    error: &anyhow::Error,
    context: &Context,
    duration: Duration,
) -> bool {
    if duration <= RECONNECT_INTERVAL || is_refusal(error) {
        return context.pause(duration).await;
    }
    tokio::select! {
        biased;
        is_running = context.pause(duration) => is_running,
        () = end_of_outage(context) => true,
    }
}

/// Never returns if there is no outage, so that a failure with another cause gets its whole pause.
async fn end_of_outage(context: &Context) {
    if is_reachable(context).await {
        return pending().await;
    }
    loop {
        sleep(RECONNECT_INTERVAL).await;
        if is_reachable(context).await {
            return;
        }
    }
}

async fn is_reachable(context: &Context) -> bool {
    let pings = FuturesUnordered::new();
    for address in &context.config.broker.bootstrap_servers {
        pings.push(ping(context, address));
    }
    pings
        .any(|result| ready(result.err().is_none_or(|error| is_refusal(&error))))
        .await
}

/// A connection alone proves nothing, because the proxy answers handshakes and logins without the broker.
async fn ping(context: &Context, address: &str) -> Result<()> {
    let config = &context.config.broker;
    let mut connection = open(address, config, context.status.role).await?;
    let limit = Duration::from_millis(config.connection_timeout_ms);
    connection.exchange(&Request::Ping, limit).await.map(drop)
}

/// Whether the server runs, and refuses this client. More attempts would only burden it.
fn is_refusal(error: &anyhow::Error) -> bool {
    error.is::<Denied>() || error.is::<RateLimited>() || is_tls_error(error)
}
