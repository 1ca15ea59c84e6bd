//! Carries requests to the brokers' client port through the API server, without opening a local port.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use http::StatusCode;
use kube::ResourceExt;
use kube::client::UpgradeConnectionError::ProtocolSwitch;
use rivven_broker_client::{Class, Client, Connection, Denied, Partition, Transport};
use rivven_operator::k8s::pod::is_ready;
use rivven_operator::names::{self, CLIENT_PORT};
use rivven_protocol::{Request, Response};
use tokio::time::timeout;

use super::access::{Access, AccessArgs};
use super::forwarder::Forwarder;
use crate::brokers;
use crate::port_forward::{self, NotForwarded};
use crate::server::{Error, Target, existing, name_of};
use crate::text::UNKNOWN;
use crate::tls::Tls;

/// The broker syncs each record of a batch, and a search by time reads whole segments.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The name of sinks, which every released proxy knows. It grants no right. For this name a partition ends
/// before an open transaction; otherwise a reader would pass the records that are held back as a gap.
const SINK_ID: &str = "rivven-worker";
const OWN_ID: &str = "kubectl-rivven";

pub type Broker = Client<Tunnel>;

/// A request got no answer, so it may have been executed, and a later one may succeed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(String);

pub struct Tunnel {
    pub access: Access,
    /// The open connections, by the ordinal of their broker.
    connections: HashMap<u32, Connection>,
    leaders: HashMap<Partition, u32>,
    /// The broker that gets a request unless a leader is known.
    first: u32,
    client_id: &'static str,
    /// Only a guest uses it.
    forwarder: Forwarder,
}

/// What a command does with the broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Read,
    /// It gets no default user, so that nobody changes records or offsets as an administrator by mistake.
    Write,
}

/// Chooses a broker of the cluster. The first request connects to it, and logs in.
pub async fn connect(args: &AccessArgs, target: &Target, purpose: Purpose) -> Result<Broker> {
    let mut access = Access::find(args, target).await?;
    let cluster = access.cluster_name();
    let pods = match access.guest {
        Some(_) => Vec::new(),
        None => {
            brokers::pods(
                &access.server,
                Some(&access.server.namespace),
                Some(cluster),
            )
            .await?
        }
    };
    let ready = pods.iter().find(|pod| is_ready(pod));
    let first = ready
        .and_then(|pod| names::ordinal(cluster, &pod.name_any()))
        .unwrap_or_default();
    if purpose == Purpose::Read && pods.iter().any(brokers::checks_logins) {
        access.default_to_administrator().await;
    }
    Ok(Client::new(Tunnel {
        access,
        connections: HashMap::new(),
        client_id: OWN_ID,
        leaders: HashMap::new(),
        first,
        forwarder: Forwarder::default(),
    }))
}

impl Transport for Tunnel {
    const READS_COMMITTED: bool = true;

    async fn send(&mut self, partition: Option<&Partition>, request: &Request) -> Result<Response> {
        let leader = partition.and_then(|it| self.leaders.get(it).copied());
        let response = self.send_to(leader.unwrap_or(self.first), request).await?;
        match (&response, partition) {
            (Response::Error { message }, Some(partition))
                if Class::of(message) == Class::NotLeader =>
            {
                let leader = self.find_leader(partition).await?;
                self.leaders.insert(partition.clone(), leader);
                self.send_to(leader, request).await
            }
            (Response::Error { message }, _) if message.starts_with("AUTHENTICATION_REQUIRED") => {
                let users = self.access.users(&self.access.server.namespace).await?;
                let names: Vec<_> = users.iter().map(name_of).collect();
                bail!(
                    "{} requires a login: name a RivvenUser with --user; {}",
                    self.access.cluster_name(),
                    existing(&names)
                )
            }
            _ => Ok(response),
        }
    }
}

impl Tunnel {
    /// From now on, a partition ends before its first open transaction.
    pub fn end_before_open_transactions(&mut self) {
        self.client_id = SINK_ID;
        self.connections.clear();
    }

    async fn find_leader(&mut self, partition: &Partition) -> Result<u32> {
        let request = Request::GetClusterMetadata {
            topics: vec![partition.topic.clone()],
        };
        let topics = match self.send_to(self.first, &request).await? {
            Response::ClusterMetadata { topics, .. } => topics,
            _ => Vec::new(),
        };
        let cluster = self.access.cluster_name();
        let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
        partitions
            .find(|it| it.partition == partition.index)
            .and_then(|it| names::ordinal(cluster, it.leader.as_ref()?))
            .with_context(|| {
                Unavailable(format!(
                    "{partition} has no leader; see: kubectl rivven status {cluster}"
                ))
            })
    }

    async fn send_to(&mut self, ordinal: u32, request: &Request) -> Result<Response> {
        // Brokers close idle connections. A second request must neither repeat records, nor block
        // producers again, nor hide a restart that has lost the previous commits.
        let may_repeat = self.connections.contains_key(&ordinal)
            && !matches!(
                request,
                Request::PublishBatch { .. }
                    | Request::GetOffsetForTimestamp { .. }
                    | Request::CommitOffset { .. }
            );
        let response = match self.exchange(ordinal, request).await {
            Err(_) if may_repeat => self.exchange(ordinal, request).await,
            response => response,
        };
        response.map_err(|error| {
            self.leaders.clear();
            if error.is::<Denied>() {
                error
            } else {
                Unavailable(format!("{error:#}")).into()
            }
        })
    }

    async fn exchange(&mut self, ordinal: u32, request: &Request) -> Result<Response> {
        let mut connection = match self.connections.remove(&ordinal) {
            Some(connection) => connection,
            None if let Some(user) = &self.access.guest => {
                let pod = Box::pin(self.forwarder.pod(&self.access.server, user)).await?;
                let connection =
                    Box::pin(connect_to(&self.access, &pod, None, self.client_id)).await;
                self.explained(ordinal, connection).await?
            }
            None => Box::pin(open(&self.access, ordinal, self.client_id)).await?,
        };
        let response = connection.exchange(request, TIMEOUT).await;
        let response = self.explained(ordinal, response).await?;
        self.connections.insert(ordinal, connection);
        Ok(response)
    }

    /// Adds what to do to the failure of a connection.
    async fn explained<T>(&self, ordinal: u32, result: Result<T>) -> Result<T> {
        match result {
            Ok(value) => Ok(value),
            Err(error) if self.access.guest.is_some() => {
                let log = self.forwarder.last_words(&self.access.server).await;
                bail!(
                    "the connection through the forwarder failed ({error:#}); its log ends with: {}; see: kubectl rivven status",
                    log.as_deref().unwrap_or(UNKNOWN)
                )
            }
            Err(error) => Err(explained(&self.access, ordinal, &error)),
        }
    }
}

async fn open(access: &Access, ordinal: u32, client_id: &str) -> Result<Connection> {
    let server = &access.server;
    let pod = brokers::pod(server, access.cluster_name(), ordinal).await?;
    let tls = Tls::of(
        server,
        access.cluster_name(),
        &pod,
        access.identity.as_ref(),
    )
    .await?;
    let mut connection = connect_to(access, &pod.name_any(), tls, client_id)
        .await
        .map_err(|error| explained(access, ordinal, &error))?;
    // A user has a password on every cluster, but a broker without logins refuses it.
    if let Some(login) = &access.login
        && brokers::checks_logins(&pod)
    {
        login.log_in(&mut connection, TIMEOUT).await?;
    }
    Ok(connection)
}

async fn connect_to(
    access: &Access,
    pod: &str,
    tls: Option<Tls>,
    client_id: &str,
) -> Result<Connection> {
    let pods = access.server.api();
    let handshake = port_forward::open(&pods, pod, CLIENT_PORT, |stream| async {
        match tls {
            Some(tls) => Connection::through(tls.start(stream).await?, client_id, TIMEOUT).await,
            None => Connection::through(stream, client_id, TIMEOUT).await,
        }
    });
    timeout(TIMEOUT, Box::pin(handshake))
        .await
        .unwrap_or_else(|_| Err(anyhow!("timed out")))
}

/// Adds what to do to the failure of a connection to a broker's pod.
fn explained(access: &Access, ordinal: u32, error: &anyhow::Error) -> anyhow::Error {
    let cluster = access.cluster_name();
    let pod = names::pod(cluster, ordinal);
    let is_forbidden = match error.downcast_ref() {
        Some(Error::Kubernetes(kube::Error::UpgradeConnection(ProtocolSwitch(code)))) => {
            *code == StatusCode::FORBIDDEN
        }
        Some(Error::Kubernetes(kube::Error::Api(status))) => status.code == 403,
        _ => false,
    };
    if is_forbidden {
        anyhow!(
            "you may not forward the ports of pod {pod}: ask for get and create on pods/portforward"
        )
    } else if error.is::<NotForwarded>() {
        anyhow!("the connection to pod {pod} failed: {error}")
    } else if access.cluster["spec"]["tls"]["clientCaSecretName"].is_string() {
        anyhow!(
            "the connection to pod {pod} failed ({error:#}). It requires a certificate of its clients' CA in --tls-cert and --tls-key; otherwise see: kubectl rivven status {cluster}"
        )
    } else {
        anyhow!(
            "the connection to pod {pod} failed ({error:#}); see: kubectl rivven status {cluster}"
        )
    }
}
