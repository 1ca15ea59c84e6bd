//! The broker's protocol and HTTP, with or without TLS.

use std::io;
use std::net::SocketAddr;

use rivven_protocol::{Request, Response, WireFormat};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;

use super::pki::HOST;
use super::process::in_time;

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

pub(crate) fn publish(value: Vec<u8>) -> Request {
    Request::Publish {
        topic: "t".into(),
        partition: Some(0),
        key: None,
        value: value.into(),
        leader_epoch: None,
    }
}

pub(crate) trait Client: AsyncRead + AsyncWrite + Unpin + Sized {
    /// Calls `between` after the length of the answer, and before the rest.
    async fn request_with(
        &mut self,
        request: &Request,
        between: impl Fn(&Self),
    ) -> io::Result<Response> {
        let body = request.to_wire(WireFormat::Postcard, 0).unwrap();
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        self.write_all(&[&length, &body[..]].concat()).await?;
        self.flush().await?;
        let mut body = vec![0; self.read_u32().await? as usize];
        between(self);
        self.read_exact(&mut body).await?;
        Ok(Response::from_wire(&body).unwrap().0)
    }

    async fn request(&mut self, request: &Request) -> io::Result<Response> {
        in_time(self.request_with(request, |_| {})).await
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
