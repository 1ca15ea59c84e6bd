//! The source `webhook`: publishes the body of each request, and answers when the broker has it.

mod auth;
mod body;
mod challenge;
mod config;
mod envelope;
mod outcome;
mod queue;
mod refusals;
mod refused_bodies;
mod request;
mod server;
mod signature;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use async_trait::async_trait;
use tokio::net::TcpListener;

use self::config::{Config, Tls};
use self::queue::Queue;
use self::refusals::Refusals;
use self::request::Checks;
use self::server::Server;
use super::publisher::Target;
use crate::connector::Connector;
use crate::context::Context;
use crate::error::Failure;

/// Limited because each connection has a buffer, and accepting one scans all others.
const MAX_CONNECTIONS: usize = 1024;

pub(crate) struct Webhook {
    target: Target,
    /// The addresses to listen on. The first that can be bound is used.
    addresses: [SocketAddr; 2],
    server: Arc<Server>,
}

impl Webhook {
    pub(crate) fn new(target: Target, config: &Config) -> Result<Self> {
        ensure!(
            (1..=MAX_CONNECTIONS).contains(&config.max_connections),
            "max_connections is out of range: set 1 to {MAX_CONNECTIONS}"
        );
        for (name, value) in [
            ("port", config.port.into()),
            ("read_timeout_ms", config.read_timeout_ms),
            ("publish_timeout_ms", config.publish_timeout_ms),
        ] {
            ensure!(value > 0, "{name} is 0: set more, or remove it");
        }
        let server = Server {
            checks: Checks::new(config)?,
            queue: Queue::new(Duration::from_millis(config.publish_timeout_ms.into())),
            refusals: Refusals::default(),
            tls: config.tls.as_ref().map(Tls::acceptor).transpose()?,
            max_connections: config.max_connections,
            read_timeout: Duration::from_millis(config.read_timeout_ms.into()),
        };
        let any = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        Ok(Self {
            target,
            addresses: any.map(|any| SocketAddr::new(config.address.unwrap_or(any), config.port)),
            server: Arc::new(server),
        })
    }
}

#[async_trait]
impl Connector for Webhook {
    async fn run(&self, context: &Context) -> Result<(), Failure> {
        let port = self.addresses[0].port();
        let listener = TcpListener::bind(&self.addresses[..])
            .await
            .with_context(|| format!("cannot listen on port {port}; change port or address"))?;
        tokio::join!(
            server::serve(&self.server, listener, context),
            self.server.queue.run(context, &self.target),
            self.server.checks.refused_bodies.expire(context),
        );
        Ok(())
    }
}
