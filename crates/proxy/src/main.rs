//! Adds TLS, logins and access rules to a broker that listens on loopback in the same pod.

mod access;
mod addresses;
mod broker;
mod budget;
mod certificates;
mod client_verifier;
mod clients;
mod files;
mod forward;
mod frames;
mod holding;
mod http;
mod inspect;
mod listener;
mod log;
mod metrics;
mod quotas;
mod random;
mod relay;
mod shutdown;
mod target;
mod tls;
mod upstream;
mod version;
mod workarounds;

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use rivven_listener::Slots;
use rustls::pki_types::ServerName;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tracing::info;

use crate::access::{Gate, PolicyFile};
use crate::addresses::Addresses;
use crate::certificates::Certificates;
use crate::clients::{ClientPort, MAX_IDLE};
use crate::files::Paths;
use crate::http::HttpPort;
use crate::inspect::{Advertised, Inspector};
use crate::metrics::Metrics;
use crate::quotas::Quotas;
use crate::shutdown::Shutdown;
use crate::version::Version;
use crate::workarounds::Workarounds;

/// Adds TLS, logins and access rules to a Rivven broker that listens on loopback.
#[derive(Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    proxy: Option<Arguments>,
    #[command(flatten)]
    workarounds: workarounds::Options,
}

#[derive(Subcommand)]
enum Command {
    /// Runs beside a client: adds TLS and a login to its connections, and holds them while the broker restarts.
    Forward(forward::Arguments),
}

#[derive(Args)]
#[command(group = clap::ArgGroup::new("frames").args(["inspect", "access"]).multiple(true))]
struct Arguments {
    /// Where clients connect. `[::]:PORT` serves both IPv4 and IPv6.
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// The broker's client port.
    #[arg(long, value_name = "ADDRESS", value_parser = broker::parse_address)]
    broker: SocketAddrV4,
    /// Where the broker's HTTP API, probes and metrics are served.
    #[arg(long, value_name = "ADDRESS")]
    http_listen: SocketAddr,
    /// The broker's HTTP port.
    #[arg(long, value_name = "ADDRESS", value_parser = broker::parse_address)]
    broker_http: SocketAddrV4,
    /// Turns on TLS. Contains tls.crt, tls.key and optionally ca.crt. They are read every second.
    #[arg(long, value_name = "DIR", requires = "server_name")]
    certificate_dir: Option<PathBuf>,
    /// Requires a client certificate of this CA or of ca.crt on the client port.
    #[arg(long, value_name = "FILE", requires = "certificate_dir")]
    client_ca: Option<PathBuf>,
    /// The broker's internal name. With --client-ca, the certificate must be valid for it.
    #[arg(long, value_name = "HOST", requires = "certificate_dir", value_parser = |host: &str| ServerName::try_from(host.to_owned()))]
    server_name: Option<ServerName<'static>>,
    /// Keeps the last valid certificate, private key and access policy, and the broker's I/O error, for a
    /// restart. Use a tmpfs.
    #[arg(long, value_name = "DIR")]
    state_dir: PathBuf,
    /// The limit of connections to the client port from one address.
    #[arg(long, value_name = "N")]
    max_connections_per_ip: usize,
    /// Reads requests: works around the broker's faults, refuses harmful frames and counts metrics.
    #[arg(long)]
    inspect: bool,
    /// Requires logins and applies the rules in this JSON file, which may change. Implies --inspect.
    #[arg(long, value_name = "FILE")]
    access: Option<PathBuf>,
    /// The broker's limit for one request.
    #[arg(long, value_name = "N", default_value_t = rivven_protocol::MAX_MESSAGE_SIZE)]
    max_request_bytes: usize,
    /// Replaces the broker's loopback address in the cluster's metadata.
    #[arg(long, value_name = "HOST:PORT", requires = "frames")]
    advertise: Option<Advertised>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = CommandLine::parse();
    log::init();
    match run(arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: CommandLine) -> Result<()> {
    // First, because the kernel drops a signal that PID 1 has no handler for.
    let terminate = signal(SignalKind::terminate())?;
    rivven_listener::raise_file_limit();
    match arguments.command {
        Some(Command::Forward(arguments)) => forward::run(arguments, terminate).await,
        None => {
            serve(
                arguments.proxy.context("flags are missing: see --help")?,
                arguments.workarounds,
                terminate,
            )
            .await
        }
    }
}

async fn serve(
    arguments: Arguments,
    options: workarounds::Options,
    mut terminate: Signal,
) -> Result<()> {
    let (mut tls, mut watchers) = (None, JoinSet::new());
    if let Some((certificate_dir, name)) = arguments.certificate_dir.zip(arguments.server_name) {
        let paths = Paths {
            certificate_dir,
            client_ca: arguments.client_ca,
            state_dir: arguments.state_dir.clone(),
        };
        let certificates = Certificates::load(paths, name.clone())?;
        tls = Some((certificates.subscribe(), name));
        watchers.spawn(certificates.watch());
    }
    let metrics = Arc::new(Metrics::default());
    let gate = arguments.access.map(|path| {
        let file = PolicyFile::load(path, &arguments.state_dir);
        let gate = Gate::new(file.subscribe(), metrics.clone());
        watchers.spawn(file.watch());
        Arc::new(gate)
    });
    let inspects = arguments.inspect || gate.is_some();
    let shutdown = Shutdown::default();
    let version = Arc::new(Version::new(arguments.broker, arguments.broker_http));
    let load = || {
        Workarounds::new(
            options,
            &arguments.state_dir,
            arguments.broker,
            version.clone(),
            &shutdown,
        )
    };
    let workarounds = inspects.then(load).transpose()?.map(Arc::new);
    let maintenance = workarounds.clone().map(|it| watchers.spawn(it.maintain()));
    let quotas = |(gate, workarounds)| Arc::new(Quotas::new(gate, metrics.clone(), workarounds));
    let quotas = gate.clone().zip(workarounds.clone()).map(quotas);
    let inspector = |workarounds| {
        Inspector::new(
            arguments.max_request_bytes,
            arguments.advertise,
            metrics.clone(),
            workarounds,
            quotas.clone(),
        )
    };
    let token = std::env::var("RIVVEN_CLUSTER_AUTH_TOKEN").ok();
    let addresses = Arc::new(Addresses::new(arguments.max_connections_per_ip));
    let clients = Arc::new(ClientPort {
        broker: arguments.broker,
        addresses: addresses.clone(),
        tls: tls.clone(),
        inspector: workarounds.clone().map(inspector).transpose()?,
        version: version.clone(),
        idle: Slots::new(arguments.max_connections_per_ip, MAX_IDLE).into(),
        gate: gate.clone(),
        shutdown: shutdown.clone(),
    });
    let http = Arc::new(HttpPort {
        quotas,
        broker: arguments.broker,
        broker_http: arguments.broker_http,
        addresses,
        certificates: tls.map(|(certificates, _)| certificates),
        gate,
        metrics: inspects.then_some(metrics),
        workarounds,
        version,
        token: token.filter(|token| !token.is_empty()),
        shutdown: shutdown.clone(),
    });
    let client_listener = listener::bind(arguments.listen)?;
    let http_listener = listener::bind(arguments.http_listen)?;
    info!(clients = %arguments.listen, http = %arguments.http_listen, "listening");
    let broker_stopped = async {
        terminate.recv().await;
        info!("received SIGTERM: serving until the broker has stopped");
        broker::closed(arguments.broker_http).await;
        broker::closed(arguments.broker).await;
    };
    tokio::select! {
        () = clients.serve(client_listener, arguments.max_connections_per_ip) => {}
        () = http.serve(http_listener) => {}
        Some(ended) = watchers.join_next() => ended?,
        () = broker_stopped => {}
    }
    // The broker would wait for the connections of the work in the background.
    if let Some(maintenance) = maintenance {
        maintenance.abort();
    }
    shutdown.drain().await;
    info!("exiting, because the broker has stopped");
    Ok(())
}
