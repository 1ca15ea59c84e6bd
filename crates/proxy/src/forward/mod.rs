//! The forwarder: adds TLS and a login for the applications in its pod, and holds their connections
//! while the broker restarts.

mod hold;
mod link;
mod requests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::net::TcpStream;
use tokio::signal::unix::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::info;

use self::hold::Start;
use self::link::{Connector, Failure, TIMEOUT};
use crate::budget::Budget;
use crate::frames::{self, Frames, HEADER};
use crate::target::Target;
use crate::{listener, log};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Where clients connect, without TLS and without a login. Must be a loopback address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_loopback)]
    listen: SocketAddr,
    /// How long a request or a new connection waits for an unavailable broker. Keep it below the
    /// client's timeout, which is 30 seconds by default. With 0, connections end with the broker's.
    #[arg(long, value_name = "N", default_value_t = 25)]
    hold_seconds: u32,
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
    let connector = Arc::new(Connector {
        target: arguments.target,
        hold: Duration::from_secs(arguments.hold_seconds.into()),
    });
    let budget = Budget::in_forwarder();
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
            _ = terminate.recv() => {
                info!("received SIGTERM: serving until all connections are closed");
                is_stopping = true;
            }
        }
    }
    Ok(())
}

async fn forward(mut client: TcpStream, connector: &Connector, budget: &Budget) -> Result<()> {
    let accepted = Instant::now();
    let start = match connector.connect(accepted, None).await {
        Ok(mut link) if link.volume.is_none() => {
            let _ = tokio::io::copy_bidirectional(&mut client, &mut link.stream).await;
            return Ok(());
        }
        Ok(link) => Start::Connected(link),
        Err(Failure::Unavailable(_)) if connector.holds() => Start::WaitingSince(accepted),
        // After a broken connection the client must retry, and not give up on its password.
        Err(Failure::Unavailable(error) | Failure::Misconfigured(error)) => return Err(error),
        Err(Failure::Refused(error)) => {
            let message = format!("Authentication failed: {error:#}");
            log::limited(&message);
            let _ = timeout(TIMEOUT, refuse(client, message)).await;
            return Ok(());
        }
    };
    let result = hold::serve(&mut client, start, connector, budget).await;
    Frames::new(client, |_| {}).close().await;
    result
}

/// Gives the reason twice, because the published clients ignore an error in their handshake.
async fn refuse(client: TcpStream, message: String) -> Result<()> {
    let (mut client, refusal) = (Frames::new(client, |_| {}), frames::error(message));
    for _ in 0..2 {
        client.next().await?;
        let correlation = frames::correlation(client.fill(HEADER).await?);
        client
            .write(&frames::encode(&refusal, correlation)?)
            .await?;
    }
    client.close().await;
    Ok(())
}
