//! Routes a request to the right broker, across restarts and leader changes.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use rivven_broker_client::{Class, Connection, Denied, Partition, RateLimited, Refused, Transport};
use rivven_protocol::{Request, Response};

use super::budget::{self, Counted};
use crate::config;
use crate::connector::Context;
use crate::status::Role;
use crate::tls::{Mode, Tls};

/// How late a connector notices that the broker takes records again.
const MAX_PAUSE: Duration = Duration::from_secs(5);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(0);

#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Router {
    context: Context,
    pub(super) retries: u32,
    /// The open connections by address, each with a number that is unique in the process.
    connections: HashMap<String, (Connection, u64)>,
    /// The number of the connection that carried the last response.
    pub(super) last_connection: u64,
    /// If true, a request that may have reached the broker is never sent again.
    pub(super) is_once: bool,
    /// Whether the broker has closed a working connection since the last response.
    was_cut_off: bool,
    _counted: Counted,
    leaders: HashMap<Partition, String>,
    bootstrap: usize,
    /// If true, a failed connection is never replaced.
    pub(super) is_pinned: bool,
    /// Whether a pinned connection has failed. All further requests then fail.
    pub(super) is_broken: bool,
}

impl Transport for Router {
    const READS_COMMITTED: bool = true;

    /// Retries while the broker is unavailable, so that its restart does not restart a snapshot.
    /// For the same reason it waits, without a limit, while the proxy has paused writes.
    async fn send(&mut self, partition: Option<&Partition>, request: &Request) -> Result<Response> {
        let (mut failures, mut redirected) = (0, false);
        let mut pauses = 0;
        loop {
            let result = self.route(partition, request).await;
            // The broker may only have closed an idle connection. The next request will show that.
            if result.is_ok() || !self.is_once {
                self.context.status.lock().broker_connected = Some(result.is_ok());
            }
            match (result, partition) {
                (Ok(Response::Error { message }), Some(partition))
                    if Class::of(&message) == Class::NotLeader && !redirected =>
                {
                    self.find_leader(partition).await?;
                    redirected = true;
                }
                (Ok(Response::Error { message }), _) if Refused::is_pause(&message) => {
                    if !self.wait_for_disk(&message, pauses).await {
                        return Ok(Response::Error { message });
                    }
                    pauses = pauses.saturating_add(1);
                }
                (Err(error), _) if failures < self.retries && !self.is_broken && !self.is_once => {
                    self.context.status.error(&error);
                    let backoff = self.context.config.settings.retry.backoff(failures);
                    if !self.context.pause(backoff).await {
                        return Err(error);
                    }
                    (failures, redirected) = (failures + 1, false);
                }
                (result, _) => return result,
            }
        }
    }
}

impl Router {
    pub(crate) fn new(context: &Context, retries: u32) -> Self {
        Self {
            context: context.clone(),
            retries,
            connections: HashMap::new(),
            last_connection: 0,
            is_once: false,
            was_cut_off: false,
            _counted: Counted::new(),
            leaders: HashMap::new(),
            bootstrap: 0,
            is_pinned: false,
            is_broken: false,
        }
    }

    /// Opens a connection ahead of the first request, without any effect on the status.
    pub(crate) async fn connect(&mut self) -> Result<()> {
        self.route(None, &Request::Ping).await.map(drop)
    }

    /// Reports the connector as unhealthy, and pauses. Returns false if the worker is stopping.
    async fn wait_for_disk(&mut self, refusal: &str, pauses: u32) -> bool {
        let context = &self.context;
        if context.stop.is_cancelled() {
            return false;
        }
        if pauses == 0 {
            context.status.error(&anyhow!(
                "waiting until the broker takes records again: {refusal}"
            ));
        }
        context.status.lock().broker_connected = Some(false);
        let backoff = context.config.settings.retry.backoff(pauses);
        context.pause(backoff.min(MAX_PAUSE)).await
    }

    async fn find_leader(&mut self, partition: &Partition) -> Result<()> {
        let request = Request::GetClusterMetadata {
            topics: vec![partition.topic.clone()],
        };
        if let Response::ClusterMetadata {
            brokers, topics, ..
        } = self.route(None, &request).await?
            && let Some(found) = topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .find(|found| found.partition == partition.index)
            && let Some(leader) = brokers
                .iter()
                .find(|broker| Some(&broker.node_id) == found.leader.as_ref())
        {
            self.leaders.insert(
                partition.clone(),
                format!("{}:{}", leader.host, leader.port),
            );
        }
        Ok(())
    }

    /// Tries the leader, or else each bootstrap server once.
    async fn route(
        &mut self,
        partition: Option<&Partition>,
        request: &Request,
    ) -> Result<Response> {
        if let Some(leader) = partition
            .and_then(|partition| self.leaders.get(partition))
            .cloned()
        {
            return self
                .send_to(leader, request)
                .await
                .inspect_err(|_| self.leaders.clear());
        }
        let servers = self.context.config.broker.bootstrap_servers.clone();
        let mut last_error = None;
        for _ in &servers {
            match self.send_to(servers[self.bootstrap].clone(), request).await {
                Ok(response) => return Ok(response),
                Err(error) => last_error = Some(error),
            }
            self.bootstrap = (self.bootstrap + 1) % servers.len();
            if self.is_once {
                break;
            }
        }
        Err(last_error.unwrap_or_else(|| anyhow!("broker.bootstrap_servers is empty")))
    }

    async fn send_to(&mut self, address: String, request: &Request) -> Result<Response> {
        ensure!(!self.is_broken, "the connection to the broker was lost");
        let config = &self.context.config.broker;
        let limit = Duration::from_millis(config.request_timeout_ms);
        // Removed from the cache, so that a cancelled request cannot leave its response to the next.
        let cached = self.connections.remove(&address);
        let must_hold = self.is_pinned && cached.is_some();
        let may_reconnect = !must_hold && !self.is_once;
        let was_cut_off = &mut self.was_cut_off;
        let exchange = async {
            // The broker closes idle connections, so the failure of a cached one is not an error.
            if let Some((mut connection, number)) = cached {
                let result = connection.exchange(request, limit).await;
                *was_cut_off = result.as_ref().is_err_and(is_closed);
                match result {
                    Err(error) if error.is::<io::Error>() && may_reconnect => {}
                    result => return Ok((result?, (connection, number))),
                }
            }
            // Boxed, or the future of every request would have the size of a TLS handshake.
            let mut connection = Box::pin(open(&address, config, self.context.status.role))
                .await
                .inspect_err(|error| {
                    // The broker and its proxy close a new connection that exceeds their limit.
                    if is_closed(error) {
                        budget::reduce();
                    }
                })?;
            let number = NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed);
            anyhow::Ok((
                connection.exchange(request, limit).await?,
                (connection, number),
            ))
        };
        let (response, connection) = exchange.await.map_err(|error| {
            self.is_broken = must_hold;
            if error.is::<RateLimited>() {
                budget::reduce();
            }
            if error.is::<Denied>() {
                return error;
            }
            let advice = advice(&error, &address, config.tls.enabled);
            error.context(advice)
        })?;
        if std::mem::take(&mut self.was_cut_off) {
            budget::forget_refusals();
        }
        self.last_connection = connection.1;
        self.connections.insert(address, connection);
        Ok(response)
    }
}

async fn open(address: &str, config: &config::Broker, role: Role) -> Result<Connection> {
    let settings = &config.tls;
    let files = Tls {
        ca_cert_path: settings.ca_path.clone(),
        client_cert_path: settings.cert_path.clone(),
        client_key_path: settings.key_path.clone(),
        ..Tls::default()
    };
    let tls = match (settings.enabled, settings.insecure) {
        (false, _) => None,
        (true, true) => Some(files.client_config(Mode::Require)?),
        (true, false) => Some(files.client_config(Mode::VerifyFull)?),
    };
    let tls = tls.map(|tls| (tls, settings.server_name.as_deref()));
    let limit = Duration::from_millis(config.connection_timeout_ms);
    // The proxy ends a sink's partitions before an open transaction. A source would take that for a loss.
    let name = match role {
        Role::Source => "rivven-worker-source",
        Role::Sink => "rivven-worker",
    };
    let mut connection = Connection::open(address, tls, name, limit).await?;
    if let Some(login) = &config.login {
        login.log_in(&mut connection, limit).await?;
    }
    Ok(connection)
}

fn io_cause(error: &anyhow::Error) -> Option<&io::Error> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// Whether the other side has closed the connection.
pub(crate) fn is_closed(error: &anyhow::Error) -> bool {
    io_cause(error).is_some_and(|io| {
        matches!(
            io.kind(),
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof
        )
    })
}

/// Suggests a cause, because a broker that rejects a certificate or plaintext often just disconnects.
fn advice(error: &anyhow::Error, address: &str, tls: bool) -> String {
    let is_tls_error = error
        .chain()
        .any(<dyn std::error::Error>::is::<rustls::Error>)
        || io_cause(error)
            .and_then(io::Error::get_ref)
            .is_some_and(<dyn std::error::Error + Send + Sync>::is::<rustls::Error>);
    let is_closed = is_closed(error);
    if error.is::<RateLimited>() {
        format!(
            "the broker {address} limits the rate of requests; if this goes on, use more workers"
        )
    } else if is_tls_error {
        format!("TLS with the broker {address} failed; check the certificates in broker.tls")
    } else if is_closed && tls {
        format!(
            "the broker {address} closed the connection; unless it restarts, check that it accepts the certificate in broker.tls"
        )
    } else if is_closed {
        format!(
            "the broker {address} closed the connection; unless it restarts, check whether it needs broker.tls, or has too many connections from this address"
        )
    } else {
        format!("the broker {address} is unavailable; check that it runs")
    }
}
