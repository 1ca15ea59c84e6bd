//! Corrects the requests that released brokers send to each other.
//!
//! They omit the cluster's token, do not ask for the binary response that they expect, and compress bodies
//! over 1 KiB, which no peer decompresses.

use std::net::SocketAddr;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{client, server};
use hyper_util::rt::TokioIo;
use rivven_test_support::process::address;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

/// Listens in front of one broker's HTTP API until it is dropped.
pub(crate) struct Relay {
    pub(crate) address: SocketAddr,
    task: AbortHandle,
}

impl Relay {
    pub(crate) fn start(broker: SocketAddr, token: &'static str) -> Result<Self> {
        let address = address();
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service_fn(move |request| forward(request, broker, token));
                let server = server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Self {
            address,
            task: task.abort_handle(),
        })
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(
    request: Request<Incoming>,
    broker: SocketAddr,
    token: &str,
) -> Result<Response<Incoming>> {
    let (mut head, body) = request.into_parts();
    let mut body = body.collect().await?.to_bytes();
    let headers = &mut head.headers;
    if headers.remove("x-rivven-compressed").is_some() {
        body = decompress(&body)?;
        headers.remove(CONTENT_LENGTH);
    }
    headers.insert(AUTHORIZATION, format!("Bearer {token}").parse()?);
    headers.insert(ACCEPT, "application/octet-stream".parse()?);

    let stream = TokioIo::new(TcpStream::connect(broker).await?);
    let (mut sender, connection) = client::conn::http1::handshake(stream).await?;
    tokio::spawn(connection);
    Ok(sender
        .send_request(Request::from_parts(head, Full::new(body)))
        .await?)
}

/// A body begins with a byte of flags, four bytes of size, and perhaps four of a checksum.
fn decompress(body: &[u8]) -> Result<Bytes> {
    const CODEC: u8 = 0x07;
    const HAS_CHECKSUM: u8 = 0x20;
    let flags = body.first().context("the body is empty")?;
    let header = if flags & HAS_CHECKSUM == 0 { 5 } else { 9 };
    let data = body.get(header..).context("the body is too short")?;
    let data = match flags & CODEC {
        1 => lz4_flex::decompress_size_prepended(data)?,
        2 => zstd::decode_all(data)?,
        3 => snap::raw::Decoder::new().decompress_vec(data)?,
        codec => bail!("the codec {codec} is unknown"),
    };
    Ok(data.into())
}
