//! Accepts connections and performs their handshakes, for both ports.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use rivven_listener::{Slot, Slots};
use socket2::{Domain, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::log;

pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends.
const HANDSHAKE_RECORD: u8 = 0x16;
/// As the broker sets it.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_mins(1))
    .with_interval(Duration::from_secs(10));

pub(crate) fn bind(address: SocketAddr) -> Result<TcpListener> {
    let bind = || -> io::Result<_> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        // Accepted connections inherit these two.
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_keepalive(&KEEPALIVE)?;
        socket.bind(&address.into())?;
        socket.listen(4096)?;
        TcpListener::from_std(socket.into())
    };
    bind().with_context(|| format!("cannot listen on {address}"))
}

/// Runs `handle` in a task for each connection. Never returns.
pub(crate) async fn serve<F>(
    listener: TcpListener,
    mut slots: Slots,
    handle: impl Fn(TcpStream, IpAddr, Slot) -> F,
) where
    F: Future<Output = Result<()>> + Send + 'static,
{
    loop {
        let (stream, peer) = accept(&listener).await;
        let client = peer.ip().to_canonical();
        // Boxed, or the task would have room for it twice.
        let connection = Box::pin(handle(stream, client, slots.take(client)));
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                log::limited(format_args!("closed a connection from {client}: {error:#}"));
            }
        });
        // A burst waits in the kernel's queue, instead of displacing its own handshakes.
        tokio::task::yield_now().await;
    }
}

/// Waits out errors, such as a lack of descriptors.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                log::limited(format_args!("cannot accept a connection: {error}"));
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Runs `work`, and fails if a newer connection takes the slot first.
pub(crate) async fn hold<T>(slot: &mut Slot, work: impl Future<Output = Result<T>>) -> Result<T> {
    let result = slot.keep(work).await;
    result.context("too many unfinished handshakes, logins or HTTP requests")?
}

pub(crate) enum Connection {
    Tls(Box<TlsStream<TcpStream>>),
    Plaintext(TcpStream),
    /// Closed without a byte, as by a load balancer's health check.
    Closed,
}

pub(crate) async fn handshake(stream: TcpStream, acceptor: TlsAcceptor) -> Result<Connection> {
    let handshake = async {
        let mut first = [0];
        Ok(match stream.peek(&mut first).await {
            Ok(0) | Err(_) => Connection::Closed,
            Ok(_) if first != [HANDSHAKE_RECORD] => Connection::Plaintext(stream),
            Ok(_) => {
                // Boxed, so that an open connection does not keep the memory of its handshake.
                let stream = Box::pin(acceptor.accept(stream)).await;
                Connection::Tls(Box::new(stream.context("the TLS handshake failed")?))
            }
        })
    };
    timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .ok()
        .context("the handshake timed out")?
}
