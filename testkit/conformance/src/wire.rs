//! Raw protocol requests, for operations that the published client has no method for.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use rivven_protocol::{BrokerInfo, PROTOCOL_VERSION, Request, Response, TopicMetadata};
use rivven_test_support::wire::exchange;
use tokio::time::{Instant, sleep, timeout};

use crate::tls::{Socket, Tls, dial};

/// The default timeout for connecting and for each request.
pub const LIMIT: Duration = Duration::from_secs(30);

/// A connection to a broker. It is unusable after an error.
pub struct Wire {
    stream: Box<dyn Socket>,
    limit: Duration,
}

/// The response to `GetClusterMetadata`.
#[derive(Clone, Debug)]
pub struct ClusterMetadata {
    /// The Raft leader.
    pub controller: Option<String>,
    /// The brokers.
    pub brokers: Vec<BrokerInfo>,
    /// The topics. Always empty if the broker serves no partition metadata.
    pub topics: Vec<TopicMetadata>,
}

impl Wire {
    /// Connects and performs the handshake. `limit` is the timeout for each step and each later call.
    pub async fn connect(address: &str, limit: Duration) -> Result<Self> {
        Self::connect_with(address, None, limit).await
    }

    /// Like `connect`, with optional TLS.
    pub async fn connect_with(address: &str, tls: Option<&Tls>, limit: Duration) -> Result<Self> {
        let stream = timeout(limit, dial(address, tls))
            .await
            .context("connecting takes too long")??;
        let mut wire = Self { stream, limit };
        match wire.handshake(PROTOCOL_VERSION).await? {
            Response::HandshakeResult {
                compatible: true, ..
            } => Ok(wire),
            other => bail!("handshake: {other:?}"),
        }
    }

    /// Sends a handshake with this protocol version.
    pub async fn handshake(&mut self, protocol_version: u32) -> Result<Response> {
        self.call(&Request::Handshake {
            protocol_version,
            client_id: "conformance".to_owned(),
        })
        .await
    }

    /// Sends a request, and returns the response.
    pub async fn call(&mut self, request: &Request) -> Result<Response> {
        let limit = self.limit;
        // The released broker writes length and body separately and without TCP_NODELAY, so the body
        // waits for this side's ACK of the length, which would be delayed by 40 ms.
        let response = exchange(&mut self.stream, request, |stream| {
            #[cfg(target_os = "linux")]
            let _ = stream.tcp().set_quickack(true);
            #[cfg(not(target_os = "linux"))]
            let _ = stream.tcp();
        });
        let response = timeout(limit, response).await;
        Ok(response.with_context(|| format!("no answer within {limit:?}"))??)
    }

    /// Like `call`, but turns an error response into `Err`, and repeats a throttled request. A reader that
    /// started again from its first record would exceed the broker's quota each time.
    pub async fn ask(&mut self, request: &Request) -> Result<Response> {
        let began = Instant::now();
        loop {
            match self.call(request).await? {
                Response::Error { message } => bail!(message),
                Response::Throttled {
                    throttle_time_ms, ..
                } if began.elapsed() < self.limit => {
                    sleep(Duration::from_millis(throttle_time_ms)).await;
                }
                response => return Ok(response),
            }
        }
    }

    /// Queries brokers, leaders, replicas and in-sync sets. Covers all topics if `topics` is empty.
    pub async fn cluster_metadata(&mut self, topics: &[&str]) -> Result<ClusterMetadata> {
        let topics = topics.iter().map(|&topic| topic.to_owned()).collect();
        match self.ask(&Request::GetClusterMetadata { topics }).await? {
            Response::ClusterMetadata {
                controller_id: controller,
                brokers,
                topics,
            } => Ok(ClusterMetadata {
                controller,
                brokers,
                topics,
            }),
            other => bail!("GetClusterMetadata: {other:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use rivven_test_support::wire::serve;
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_throttled_request_is_repeated() {
        let mut throttled = Some(Response::Throttled {
            throttle_time_ms: 1,
            quota_type: "consume_bytes_rate".to_owned(),
            entity: "anonymous".to_owned(),
        });
        let address = serve(move |_| throttled.take().unwrap_or(Response::Pong)).await;
        let mut wire = Wire {
            stream: Box::new(TcpStream::connect(address).await.unwrap()),
            limit: LIMIT,
        };
        assert!(matches!(wire.ask(&Request::Ping).await, Ok(Response::Pong)));
    }
}
