use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::{Broker, Config, Resolver};

/// Where the operator puts the users of a cluster.
const USERS_FILE: &str = "/etc/rivven-users/users.yaml";

/// Finds `POD.SERVICE.NAMESPACE` in the files `NAMESPACE/POD/PORT` that `testkit/node` writes instead of DNS.
fn listed_in(folder: PathBuf) -> Resolver {
    Arc::new(move |host, port| {
        let listed = || {
            let labels: Vec<_> = host.split('.').collect();
            let file = folder.join(format!("{}/{}/{port}", labels.get(2)?, labels[0]));
            std::fs::read_to_string(file).ok()?.parse().ok()
        };
        let address = host.parse().ok().map(|ip| SocketAddr::new(ip, port));
        // Nobody listens on port 0, so a pod that has not started is unreachable.
        address
            .or_else(listed)
            .unwrap_or((Ipv4Addr::LOCALHOST, 0).into())
    })
}

/// Runs the broker process until SIGTERM or SIGINT.
///
/// # Errors
/// Fails if the broker cannot start.
pub async fn program() -> anyhow::Result<()> {
    let filter =
        EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,openraft=warn"));
    let colours = std::env::var_os("NO_COLOR").is_none();
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(colours)
        .init();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut config = Config::parse();
    // The operator names this path in the configuration file, which no released broker reads.
    let users = Path::new(USERS_FILE);
    if users.exists() {
        config.users_file.get_or_insert_with(|| users.to_owned());
    }
    tracing::info!("{} starts with {:?}", config.node_id, config.data_dir);
    tokio::time::sleep(Duration::from_millis(config.recovery_ms)).await;
    let broker = match std::env::var_os("RIVVEN_TEST_ADDRESSES") {
        Some(folder) => Broker::start(config, listed_in(folder.into())).await?,
        None => Broker::start_with_dns(config).await?,
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("stops");
    broker.stop().await;
    Ok(())
}
