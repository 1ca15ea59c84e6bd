//! The forwarder: adds TLS and a login for clients in its pod that cannot do so themselves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rivven_broker_client::net::{self, Stream};
use rivven_broker_client::scram::{self, ClientFirst};
use rivven_broker_client::wire;
use rivven_protocol::{Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::signal::unix::Signal;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::info;

use crate::frames::{self, Frames, HEADER};
use crate::target::{Login, Target};
use crate::{listener, log};

const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_ANSWER_BYTES: u32 = 4096;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Where clients connect, without TLS and without a login. Must be a loopback address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_loopback)]
    listen: SocketAddr,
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
    let target = Arc::new(arguments.target);
    let (mut connections, mut is_stopping) = (JoinSet::new(), false);
    // It accepts to the end, because a client may need a new connection to finish its work.
    while !(is_stopping && connections.is_empty()) {
        tokio::select! {
            (client, _) = listener::accept(&listener) => {
                let target = target.clone();
                connections.spawn(async move {
                    if let Err(error) = forward(client, &target).await {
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

async fn forward(mut client: TcpStream, target: &Target) -> Result<()> {
    let (address, tls, login) = (target.address()?, target.tls()?, target.login()?);
    let connect = async {
        let tcp = net::connect(&address).await?;
        match tls {
            Some(config) => net::start_tls(tcp, config, &target.server_name(&address)?).await,
            None => Ok(Stream::Left(tcp)),
        }
    };
    let broker = in_time(connect).await;
    let mut broker = broker.with_context(|| format!("cannot connect to {address}"))?;
    if let Some(login) = login {
        let context = format!(
            "the forwarder cannot log in to {address} as {}",
            login.username
        );
        if let Err(error) = in_time(log_in(&mut broker, login)).await {
            drop(broker);
            // After a broken connection the client must retry, and not give up on its password.
            if error.is::<std::io::Error>() {
                return Err(error.context(context));
            }
            let message = format!("Authentication failed: {context}: {error:#}");
            log::limited(&message);
            let _ = in_time(refuse(client, message)).await;
            return Ok(());
        }
    }
    let _ = tokio::io::copy_bidirectional(&mut client, &mut broker).await;
    Ok(())
}

async fn in_time<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.map_err(std::io::Error::from)?
}

async fn log_in(broker: &mut Stream, login: Login) -> Result<()> {
    let first = ClientFirst::new(&login.username)?;
    let message = first.message().into();
    let challenge =
        first.challenge(&step(broker, &Request::ScramClientFirst { message }).await?)?;
    let (salt, rounds) = (challenge.salt.clone(), challenge.rounds);
    let hash = move || scram::salted_password(&login.password, &salt, rounds);
    let salted = tokio::task::spawn_blocking(hash).await?;
    let message = challenge.message(&salted).into();
    challenge.finish(
        &salted,
        &step(broker, &Request::ScramClientFinal { message }).await?,
    )
}

/// Sends one message of SCRAM, and returns the server's.
async fn step(broker: &mut Stream, request: &Request) -> Result<Vec<u8>> {
    broker.write_all(&wire::frame(request, 0)?).await?;
    broker.flush().await?;
    let length = broker.read_u32().await;
    let length = length.context("it closed the connection: check the TLS settings")?;
    ensure!(
        length <= MAX_ANSWER_BYTES,
        "it announced {length} bytes: check the port and the TLS settings"
    );
    let mut body = vec![0; length as usize];
    broker.read_exact(&mut body).await?;
    match wire::decode(&body)?.0 {
        Response::ScramServerFirst { message } | Response::ScramServerFinal { message, .. } => {
            Ok(message.into())
        }
        Response::Error { message } => Err(anyhow!(message)),
        _ => bail!(rivven_broker_client::UNEXPECTED),
    }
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
