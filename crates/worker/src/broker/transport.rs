//! Routes a request to the right broker, across restarts and leader changes.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use rivven_broker_client::{Class, Connection, Denied, Partition, RateLimited, Refused, Transport};
use rivven_protocol::{Request, Response};

use super::budget::{self, ClientCount};
use super::connection::{advice, is_closed, open};
use super::outage::pause_after;
use crate::context::Context;

/// The longest pause between attempts while the proxy refuses writes because the disk is full.
const MAX_PAUSE: Duration = Duration::from_secs(5);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(0);

/// What a router does when one of its connections fails.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Session {
    /// It opens a new connection.
    Reconnecting,
    /// It becomes [`Self::Lost`], so that all requests reach the same process of the broker.
    Pinned,
    /// A pinned connection has failed, and so does every further request.
    Lost,
}

/// Whether a request that may have reached the broker is sent again after a failure.
#[derive(Clone, Copy, PartialEq)]
enum Guarantee {
    AtLeastOnce,
    AtMostOnce,
}

/// Why the broker has probably closed new connections since its last response.
#[derive(Clone, Copy, PartialEq)]
enum RefusalCause {
    /// The worker has too many connections.
    ConnectionLimit,
    /// The broker has closed a working connection too, so it was restarting.
    Restart,
}

struct OpenConnection {
    connection: Connection,
    /// A number that no other connection of this process has.
    id: u64,
}

/// The connections of one client, and its knowledge of which broker leads which partition.
pub(crate) struct Router {
    context: Context,
    max_retries: u32,
    session: Session,
    /// The open connections, by the address of their broker.
    connections: HashMap<String, OpenConnection>,
    /// The ID of the connection that carried the last response.
    last_connection: u64,
    refusal_cause: RefusalCause,
    /// The addresses of the leaders to which a broker has redirected this client.
    leaders: HashMap<Partition, String>,
    /// The index of the bootstrap server that gets the requests without a known leader.
    bootstrap: usize,
    _client_count: ClientCount,
}

/// Sends through a router, but never repeats a request that the broker may still execute.
pub(super) struct AtMostOnce<'a>(pub(super) &'a mut Router);

impl Transport for AtMostOnce<'_> {
    const READS_COMMITTED: bool = true;

    fn send(
        &mut self,
        partition: Option<&Partition>,
        request: &Request,
    ) -> impl Future<Output = Result<Response>> + Send {
        self.0.send_with(Guarantee::AtMostOnce, partition, request)
    }
}

impl Transport for Router {
    const READS_COMMITTED: bool = true;

    fn send(
        &mut self,
        partition: Option<&Partition>,
        request: &Request,
    ) -> impl Future<Output = Result<Response>> + Send {
        self.send_with(Guarantee::AtLeastOnce, partition, request)
    }
}

impl Router {
    pub(super) fn new(context: &Context, session: Session, max_retries: u32) -> Self {
        Self {
            context: context.clone(),
            max_retries,
            session,
            connections: HashMap::new(),
            last_connection: 0,
            refusal_cause: RefusalCause::ConnectionLimit,
            leaders: HashMap::new(),
            bootstrap: 0,
            _client_count: ClientCount::new(),
        }
    }

    pub(super) fn session(&self) -> Session {
        self.session
    }

    pub(super) fn last_connection(&self) -> u64 {
        self.last_connection
    }

    pub(super) fn stop_retrying(&mut self) {
        self.max_retries = 0;
    }

    /// Retries while the broker is unavailable, so that its restart does not restart a snapshot.
    /// For the same reason it waits, without a limit, while the proxy has paused writes.
    async fn send_with(
        &mut self,
        guarantee: Guarantee,
        partition: Option<&Partition>,
        request: &Request,
    ) -> Result<Response> {
        let mut failures = 0;
        let mut redirected = false;
        let mut pauses = 0;
        loop {
            let result = self.route(guarantee, partition, request).await;
            let may_retry = guarantee == Guarantee::AtLeastOnce
                && self.session != Session::Lost
                && failures < self.max_retries;
            // A request that is sent only once also fails if the broker has merely closed an idle connection,
            // so its failure does not count as an outage.
            if result.is_ok() || guarantee == Guarantee::AtLeastOnce {
                self.context.status.lock().broker_connected = Some(result.is_ok());
            }
            match (result, partition) {
                (Ok(Response::Error { message }), Some(partition))
                    if Class::of(&message) == Class::NotLeader && !redirected =>
                {
                    self.find_leader(guarantee, partition).await?;
                    redirected = true;
                }
                (Ok(Response::Error { message }), _) if Refused::is_pause(&message) => {
                    if !self.wait_for_disk(&message, pauses).await {
                        return Ok(Response::Error { message });
                    }
                    pauses = pauses.saturating_add(1);
                }
                (Err(error), _) if may_retry => {
                    self.context.status.error(&error);
                    let backoff = self.context.config.settings.retry.backoff(failures);
                    if !pause_after(&error, &self.context, backoff).await {
                        return Err(error);
                    }
                    failures += 1;
                    redirected = false;
                }
                (result, _) => return result,
            }
        }
    }

    /// Opens a connection ahead of the first request, without any effect on the status.
    pub(crate) async fn connect(&mut self) -> Result<()> {
        self.route(Guarantee::AtLeastOnce, None, &Request::Ping)
            .await
            .map(drop)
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

    /// Asks which broker leads a partition, and remembers its address.
    async fn find_leader(&mut self, guarantee: Guarantee, partition: &Partition) -> Result<()> {
        let request = Request::GetClusterMetadata {
            topics: vec![partition.topic.clone()],
        };
        if let Response::ClusterMetadata {
            brokers, topics, ..
        } = self.route(guarantee, None, &request).await?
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
        guarantee: Guarantee,
        partition: Option<&Partition>,
        request: &Request,
    ) -> Result<Response> {
        if let Some(leader) = partition
            .and_then(|partition| self.leaders.get(partition))
            .cloned()
        {
            return self
                .send_to(guarantee, leader, request)
                .await
                .inspect_err(|_| self.leaders.clear());
        }
        let servers = self.context.config.broker.bootstrap_servers.clone();
        let mut last_error = None;
        for _ in &servers {
            match self
                .send_to(guarantee, servers[self.bootstrap].clone(), request)
                .await
            {
                Ok(response) => return Ok(response),
                Err(error) => last_error = Some(error),
            }
            self.bootstrap = (self.bootstrap + 1) % servers.len();
            if guarantee == Guarantee::AtMostOnce {
                break;
            }
        }
        Err(last_error.unwrap_or_else(|| anyhow!("broker.bootstrap_servers is empty")))
    }

    /// Sends a request to one broker, on the cached connection or on a new one.
    async fn send_to(
        &mut self,
        guarantee: Guarantee,
        address: String,
        request: &Request,
    ) -> Result<Response> {
        ensure!(
            self.session != Session::Lost,
            "the connection to the broker was lost"
        );
        let config = &self.context.config.broker;
        let limit = Duration::from_millis(config.request_timeout_ms);
        // Removed from the cache, so that a cancelled request cannot leave its response to the next.
        let cached = self.connections.remove(&address);
        let is_irreplaceable = self.session == Session::Pinned && cached.is_some();
        let may_reconnect = !is_irreplaceable && guarantee == Guarantee::AtLeastOnce;
        let refusal_cause = &mut self.refusal_cause;
        let exchange = async {
            // The broker closes idle connections, so the failure of a cached one is not an error.
            if let Some(mut cached) = cached {
                let result = cached.connection.exchange(request, limit).await;
                *refusal_cause = match &result {
                    Err(error) if is_closed(error) => RefusalCause::Restart,
                    _ => RefusalCause::ConnectionLimit,
                };
                match result {
                    Err(error) if error.is::<io::Error>() && may_reconnect => {}
                    result => return Ok((result?, cached)),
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
            let id = NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed);
            let response = connection.exchange(request, limit).await?;
            anyhow::Ok((response, OpenConnection { connection, id }))
        };
        let (response, connection) = exchange.await.map_err(|error| {
            if is_irreplaceable {
                self.session = Session::Lost;
            }
            if error.is::<RateLimited>() {
                budget::reduce();
            }
            if error.is::<Denied>() {
                return error;
            }
            let advice = advice(&error, &address, config.tls.enabled);
            error.context(advice)
        })?;
        if self.refusal_cause == RefusalCause::Restart {
            self.refusal_cause = RefusalCause::ConnectionLimit;
            budget::forget_refusals();
        }
        self.last_connection = connection.id;
        self.connections.insert(address, connection);
        Ok(response)
    }
}
