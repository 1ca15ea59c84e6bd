//! The broker's protocol and HTTP, with or without TLS.

use std::io;
use std::net::SocketAddr;

use rivven_protocol::{PROTOCOL_VERSION, Request, Response, WireFormat};
use rivven_test_support::wait::in_time;
use rivven_test_support::wire::{exchange, receive, send};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use super::pod::HOST;

pub(crate) type TlsStream = tokio_rustls::client::TlsStream<TcpStream>;

/// Connects from 127.0.0.`client`.
pub(crate) async fn tcp(client: u8, address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_nodelay(true).unwrap();
    socket.bind(([127, 0, 0, client], 0).into()).unwrap();
    socket.connect(address).await.unwrap()
}

pub(crate) async fn tls(connector: &TlsConnector, stream: TcpStream) -> io::Result<TlsStream> {
    in_time(Box::pin(
        connector.connect(HOST.try_into().unwrap(), stream),
    ))
    .await
}

pub(crate) trait Client: AsyncRead + AsyncWrite + Unpin + Sized {
    async fn request(&mut self, request: &Request) -> io::Result<Response> {
        in_time(exchange(self, request, |_| {})).await
    }

    /// Sends a request without waiting for its answer.
    async fn submit(&mut self, request: &Request) {
        let body = request.to_wire(WireFormat::Postcard, 0).unwrap();
        send(self, &body).await.unwrap();
    }

    async fn answer(&mut self) -> Response {
        Response::from_wire(&in_time(receive(self, |_| {})).await.unwrap())
            .unwrap()
            .0
    }

    async fn ok(&mut self, request: &Request) -> Response {
        match self.request(request).await.unwrap() {
            Response::Error { message } => panic!("{request:?}: {message}"),
            response => response,
        }
    }

    async fn fails(&mut self, request: &Request, reason: &str) {
        match self.request(request).await.unwrap() {
            Response::Error { message } if message.contains(reason) => {}
            other => panic!("{request:?}: {other:?} instead of {reason}"),
        }
    }

    /// Returns a producer's id and epoch.
    async fn init(&mut self, producer_id: Option<u64>) -> (u64, u16) {
        match self.ok(&Request::InitProducerId { producer_id }).await {
            Response::ProducerIdInitialized {
                producer_id,
                producer_epoch,
            } => (producer_id, producer_epoch),
            other => panic!("{other:?}"),
        }
    }

    async fn ping(&mut self) -> bool {
        matches!(self.request(&Request::Ping).await, Ok(Response::Pong))
    }

    /// All that arrives until the connection is closed or reset.
    async fn rest(&mut self) -> String {
        let mut rest = Vec::new();
        let _ = in_time(self.read_to_end(&mut rest)).await;
        String::from_utf8_lossy(&rest).into_owned()
    }

    /// Returns the status and the body.
    async fn http(&mut self, line: &str, headers: &str, body: &str) -> (u16, String) {
        let request = format!("{line} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n{body}");
        self.write_all(request.as_bytes()).await.unwrap();
        self.flush().await.unwrap();
        let response = self.rest().await;
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.to_owned())
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Client for T {}

pub(crate) fn handshake(client_id: &str) -> Request {
    Request::Handshake {
        protocol_version: PROTOCOL_VERSION,
        client_id: client_id.to_owned(),
    }
}
