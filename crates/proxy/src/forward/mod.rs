//! The forwarder: adds TLS and a login for the applications in its pod, and holds their connections
//! while the broker restarts.

mod hold;
mod link;
mod requests;
mod socket;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::{Either, ready};
use tokio::net::TcpStream;
use tokio::signal::unix::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::info;

use self::link::{Connector, LastHandshake};
use crate::budget::Budget;
use crate::frames::Frames;
use crate::target::Target;
use crate::{listener, log};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Where clients connect, without TLS and without a login. Must be a loopback address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_loopback)]
    listen: SocketAddr,
    /// How long a request waits for an unavailable broker. Most clients give up after 30 seconds.
    /// With 0, connections end with the broker's.
    #[arg(long, value_name = "N", default_value_t = 25)]
    hold_seconds: u32,
    /// Exits when no client has been connected for this long.
    #[arg(long, value_name = "N")]
    exit_when_idle_seconds: Option<u32>,
    #[command(flatten)]
    target: Target,
}

fn parse_loopback(text: &str) -> Result<SocketAddr> {
    let address: SocketAddr = text.parse()?;
    ensure!(
        address.ip().is_loopback(),
        "everybody who connects gets the login, so use a loopback address such as 127.0.0.1"
    );
    Ok(address)
}

pub(crate) async fn run(arguments: Arguments, mut terminate: Signal) -> Result<()> {
    let listener = listener::bind(arguments.listen)?;
    info!(clients = %arguments.listen, "listening");
    let hold = Duration::from_secs(arguments.hold_seconds.into());
    let connector = Arc::new(Connector::new(arguments.target, hold));
    let budget = Budget::in_forwarder();
    let patience = arguments
        .exit_when_idle_seconds
        .map(|it| Duration::from_secs(it.into()));
    let (mut connections, mut is_stopping) = (JoinSet::new(), false);
    // It accepts to the end, because a client may need a new connection to finish its work.
    while !(is_stopping && connections.is_empty()) {
        tokio::select! {
            (client, _) = listener::accept(&listener) => {
                let (connector, budget) = (connector.clone(), budget.clone());
                connections.spawn(async move {
                    if let Err(error) = forward(client, &connector, &budget).await {
                        log::limited(format_args!("closed a connection: {error:#}"));
                    }
                });
            }
            Some(_) = connections.join_next() => {}
            () = sleep(patience.unwrap_or_default()), if patience.is_some() && connections.is_empty() => {
                info!("no client is connected: exiting");
                is_stopping = true;
            }
            _ = terminate.recv() => {
                info!("received SIGTERM: serving until all connections are closed");
                is_stopping = true;
            }
        }
    }
    Ok(())
}

async fn forward(mut client: TcpStream, connector: &Connector, budget: &Budget) -> Result<()> {
    let handshake = LastHandshake::default();
    let mut attempt = pin!(connector.connect(Instant::now(), &handshake));
    let attempt = match connector.unless_away(&mut attempt).await {
        Some(Ok(mut link)) if link.volume.is_none() => {
            let _ = tokio::io::copy_bidirectional(&mut client, &mut link.stream).await;
            return Ok(());
        }
        Some(result) => Either::Left(ready(result)),
        None => Either::Right(attempt),
    };
    let result = hold::serve(&mut client, attempt, &handshake, connector, budget).await;
    Frames::new(client, |_| {}).close().await;
    result
}
