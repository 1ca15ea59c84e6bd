//! A broker: its components, start, graceful stop and kill.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow};
use openraft::BasicNode;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::config::{Config, Mode};
use crate::data::{self, Replicas};
use crate::faults::Faults;
use crate::http::{Caller, Names, Resolver};
use crate::membership::{self, Sessions};
use crate::metadata::state::ClusterMetadata;
use crate::metadata::{Metadata, NodeId};
use crate::tls::{self, Stream, Tls};
use crate::users::Users;
use crate::{admin, client, controller};

/// How long open connections get to finish their requests when the broker is stopped.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Where a broker listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The address of the client protocol.
    pub client: SocketAddr,
    /// The address from which followers fetch records.
    pub cluster: SocketAddr,
    /// The HTTP API.
    pub api: SocketAddr,
}

/// State shared by all parts of a broker.
pub(crate) struct Core {
    pub(crate) config: Config,
    /// The random id of the data directory.
    pub(crate) disk: String,
    /// The random id of this broker run. It changes at each start.
    pub(crate) incarnation: String,
    pub(crate) caller: Arc<Caller>,
    pub(crate) faults: Arc<Faults>,
    pub(crate) metadata: Metadata,
    pub(crate) sessions: Sessions,
    /// The API addresses of other brokers that were received since this broker started, by Raft id.
    /// As in the released broker's source, only leadership transfer uses them.
    pub(crate) addresses: Mutex<BTreeMap<NodeId, String>>,
    pub(crate) users: Users,
    pub(crate) replicas: Replicas,
    pub(crate) stopping: watch::Receiver<bool>,
}

impl Core {
    /// Whether the local metadata include the registration of this start, and so all earlier entries.
    /// Until then the metadata may be stale: a leader that they name may have been replaced.
    pub(crate) fn registered(&self) -> bool {
        self.registered_in(&self.metadata.now())
    }

    fn registered_in(&self, metadata: &ClusterMetadata) -> bool {
        metadata
            .nodes
            .get(&self.config.node_id)
            .is_some_and(|node| node.incarnation() == self.incarnation)
    }

    /// Waits until this broker has registered since its start, or until a timeout.
    pub(crate) async fn until_registered(&self) {
        self.metadata
            .until(|metadata| self.registered_in(metadata))
            .await;
    }
}

/// A running broker.
pub struct Broker {
    core: Arc<Core>,
    addresses: Addresses,
    stop: watch::Sender<bool>,
    /// Tasks that end by themselves when the broker is stopped.
    servers: JoinSet<()>,
    /// Tasks that must be aborted.
    agents: JoinSet<()>,
}

impl Broker {
    /// Starts a broker that finds its peers through a test's resolver.
    pub async fn start(config: Config, resolver: Resolver) -> anyhow::Result<Self> {
        Self::open(config, Names::Mapped(resolver)).await
    }

    /// Starts a broker that finds its peers by DNS.
    pub async fn start_with_dns(config: Config) -> anyhow::Result<Self> {
        Self::open(config, Names::Dns).await
    }

    async fn open(mut config: Config, names: Names) -> anyhow::Result<Self> {
        config.check()?;
        let tls = Tls::read(&config)?;
        let users = Users::read(&config)?;
        // As in the released broker: if no token is configured, no client can use the admin API.
        config.cluster_auth_token.get_or_insert(mark()?);
        fs::create_dir_all(&config.data_dir)
            .with_context(|| format!("{}", config.data_dir.display()))?;
        let disk = disk(&config.data_dir.join("disk-id"))?;
        let clients = listen(&config, config.bind).await?;
        let cluster = listen(&config, config.cluster_bind).await?;
        let api = listen(&config, config.api_bind).await?;
        let addresses = Addresses {
            client: clients.local_addr()?,
            cluster: cluster.local_addr()?,
            api: api.local_addr()?,
        };
        let peers = tls.as_ref().map(|tls| tls.peers.clone());
        let caller = Arc::new(Caller::new(names, config.cluster_auth_token.clone(), peers));
        let faults = Arc::<Faults>::default();
        let metadata = Metadata::open(&config, Arc::clone(&caller), Arc::clone(&faults)).await?;
        if config.mode == Mode::Standalone && !metadata.raft.is_initialized().await? {
            metadata
                .bootstrap([(metadata.id, BasicNode::new("localhost"))].into())
                .await?;
        }
        let (stop, stopping) = watch::channel(false);
        let sessions = Sessions::new(Duration::from_millis(config.session_ms));
        let core = Arc::new(Core {
            config,
            disk,
            incarnation: mark()?,
            caller,
            faults,
            metadata,
            sessions,
            addresses: Mutex::default(),
            users,
            replicas: Replicas::default(),
            stopping,
        });
        let [on_clients, on_cluster, on_api] = match tls {
            Some(tls) => [tls.clients, tls.cluster, tls.api].map(Some),
            None => [None, None, None],
        };
        let mut agents = JoinSet::new();
        // Not in `servers`: this listener must serve followers until the last record is acknowledged.
        agents.spawn(serve(
            Arc::clone(&core),
            cluster,
            on_cluster,
            data::connection,
        ));
        agents.spawn(data::run(Arc::clone(&core)));
        agents.spawn(data::keep_in_sync(Arc::clone(&core)));
        agents.spawn(membership::run(Arc::clone(&core)));
        agents.spawn(controller::run(Arc::clone(&core)));
        if core.config.mode == Mode::Standalone {
            // The released broker also opens no port until it has recovered.
            core.until_registered().await;
        }
        let mut servers = JoinSet::new();
        servers.spawn(serve(Arc::clone(&core), api, on_api, admin::connection));
        servers.spawn(serve(
            Arc::clone(&core),
            clients,
            on_clients,
            client::connection,
        ));
        Ok(Self {
            core,
            addresses,
            stop,
            servers,
            agents,
        })
    }

    /// The addresses on which the broker listens.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Stops gracefully: accepts no new connections, finishes running requests, and keeps all data on
    /// disk.
    pub async fn stop(mut self) {
        // A stopping broker gets no more heartbeats, and must not start an election because of that.
        self.core.metadata.raft.runtime_config().elect(false);
        self.stop.send_replace(true);
        let finished = async { while self.servers.join_next().await.is_some() {} };
        drop(tokio::time::timeout(STOP_LIMIT, finished).await);
        self.end().await;
    }

    /// Simulates a crash: finishes no request and notifies no peer.
    pub async fn kill(mut self) {
        self.core.caller.kill();
        self.end().await;
    }

    async fn end(&mut self) {
        self.servers.shutdown().await;
        self.agents.shutdown().await;
        // A task that waits for disk space would otherwise never end.
        self.core.faults.clear();
        // The shutdown writes nothing. It only ends Raft's tasks, which releases their files.
        drop(self.core.metadata.raft.shutdown().await);
        self.core.caller.kill();
    }
}

async fn listen(config: &Config, at: SocketAddr) -> anyhow::Result<TcpListener> {
    let at = if config.loopback {
        SocketAddr::from((Ipv4Addr::LOCALHOST, 0))
    } else {
        at
    };
    TcpListener::bind(at)
        .await
        .with_context(|| format!("cannot listen on {at}"))
}

/// Accepts connections until the broker is stopped, then lets the open ones finish.
async fn serve<F>(
    core: Arc<Core>,
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    connection: impl Fn(Arc<Core>, Stream) -> F + Copy + Send + 'static,
) where
    F: Future<Output = ()> + Send,
{
    let mut stopping = core.stopping.clone();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                drop(stream.set_nodelay(true));
                let (core, tls) = (Arc::clone(&core), tls.clone());
                connections.spawn(async move {
                    match tls::accept(tls.as_ref(), stream).await {
                        Ok(stream) => connection(core, stream).await,
                        Err(error) => tracing::debug!("a connection was not accepted: {error:#}"),
                    }
                });
            },
            Some(_) = connections.join_next() => {}
            _ = stopping.wait_for(|stopping| *stopping) => break,
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// A random 128-bit id, in hex.
fn mark() -> anyhow::Result<String> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("no randomness: {error}"))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

/// Reads the id of a data directory, or creates one if it has none.
fn disk(path: &Path) -> anyhow::Result<String> {
    match fs::read_to_string(path) {
        Ok(mark) if mark.len() == 32 => return Ok(mark),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let mark = mark()?;
    let mut file = fs::File::create(path)?;
    file.write_all(mark.as_bytes())?;
    file.sync_all()?;
    Ok(mark)
}
