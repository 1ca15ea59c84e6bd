//! Connections to the broker.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use anyhow::{Result, ensure};
use hyper::body::{Body, Incoming};
use hyper::header::HOST;
use hyper::{Request, Response, client};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

/// The source of probes and HTTP requests. No client gets it, so none can use up its limits.
pub(crate) const OWN_SOURCE: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// The source of work in the background, whose lasting connections must not use up the limits of probes.
pub(crate) const BACKGROUND_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 255, 1);
/// For one HTTP connection.
pub(crate) const MAX_BUFFER: usize = 32 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn parse_address(text: &str) -> Result<SocketAddrV4> {
    let address: SocketAddrV4 = text.parse()?;
    ensure!(
        address.ip().is_loopback(),
        "the broker must listen on loopback, such as 127.0.0.1"
    );
    Ok(address)
}

pub(crate) async fn connect(source: Ipv4Addr, broker: SocketAddrV4) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    // Other systems have only one loopback address, so there the broker sees all clients as one.
    if cfg!(target_os = "linux") {
        socket.bind((source, 0).into())?;
    }
    timeout(CONNECT_TIMEOUT, socket.connect(broker.into())).await?
}

pub(crate) async fn get(broker: SocketAddrV4, path: &str) -> Result<Response<Incoming>> {
    let request = Request::get(path).header(HOST, broker.to_string());
    http(broker, request.body(String::new())?).await
}

pub(crate) async fn http<B>(broker: SocketAddrV4, request: Request<B>) -> Result<Response<Incoming>>
where
    B: Body<Data: Send, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let stream = connect(OWN_SOURCE, broker).await?;
    let (mut sender, connection) = client::conn::http1::Builder::new()
        .max_buf_size(MAX_BUFFER)
        .handshake(TokioIo::new(stream))
        .await?;
    // It ends when the response is complete or dropped.
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

/// The broker sends the length of an answer, and the rest only when that is acknowledged, which
/// Linux delays by 40 ms.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub(crate) fn acknowledge(broker: &TcpStream) {
    #[cfg(target_os = "linux")]
    let _ = broker.set_quickack(true);
}

/// Waits until the port refuses connections. No other error proves that the broker closed it.
pub(crate) async fn closed(port: SocketAddrV4) {
    let refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    while !connect(OWN_SOURCE, port).await.is_err_and(refused) {
        // Short, because the stopping broker waits for the connections that are closed after this.
        sleep(Duration::from_millis(20)).await;
    }
}
