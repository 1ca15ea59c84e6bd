//! TCP connections, with or without TLS.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// A connection, with TLS on the right.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// Connects, and notices later if the server vanishes.
pub async fn connect(address: impl ToSocketAddrs) -> Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    // Queries may take any time, so only TCP can tell that the server's machine is gone.
    let period = Duration::from_secs(10);
    let socket = SockRef::from(&stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(period).with_interval(period))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(Duration::from_mins(2)))?;
    Ok(stream)
}

/// Starts TLS with the server `name`.
pub async fn start_tls(stream: TcpStream, config: ClientConfig, name: &str) -> Result<Stream> {
    let name = ServerName::try_from(name.to_owned())
        .with_context(|| format!("{name:?} cannot be the name in a certificate"))?;
    let connector = TlsConnector::from(Arc::new(config));
    let stream = connector.connect(name, stream).await;
    let stream = stream.context("the TLS handshake failed; check the tls settings")?;
    Ok(Either::Right(Box::new(stream)))
}

#[cfg(target_os = "linux")]
pub(crate) fn tcp(stream: &Stream) -> &TcpStream {
    match stream {
        Either::Left(plain) => plain,
        Either::Right(tls) => tls.get_ref().0,
    }
}
