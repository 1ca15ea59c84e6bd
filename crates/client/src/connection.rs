//! Requests and responses on one connection to a broker, with or without TLS.

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rivven_protocol::{PROTOCOL_VERSION, Request, Response};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::either::Either;

use crate::error::RateLimited;
use crate::net::{self, Stream};
use crate::wire;

/// The released broker sends at most 10 MiB.
const MAX_RESPONSE_BYTES: u32 = 24 << 20;
/// Half of the rate at which a broker closes the connection by default.
const REQUESTS_PER_SECOND: u32 = 5000;
const TIMED_OUT: &str = "timed out";

trait Tunnel: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Tunnel for T {}

/// A connection for one request at a time. It must be dropped after an error or a cancelled
/// request, because a part of a response may be left on it.
pub struct Connection {
    stream: Either<Stream, Box<dyn Tunnel>>,
    /// Requests since `counted_from`.
    requests: u32,
    counted_from: Instant,
}

impl Connection {
    /// Connects to `HOST:PORT`. `tls` may have a server name that differs from the host.
    pub async fn open(
        address: &str,
        tls: Option<(ClientConfig, Option<&str>)>,
        client_id: &str,
        limit: Duration,
    ) -> Result<Self> {
        let connect = async {
            let tcp = net::connect_to_service(address).await?;
            let Some((config, name)) = tls else {
                return Ok(Stream::Left(tcp));
            };
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            net::start_tls(tcp, config, name.unwrap_or(host.trim_matches(['[', ']']))).await
        };
        let stream = timeout(limit, connect).await.ok().context(TIMED_OUT)??;
        Self::handshake(Either::Left(stream), client_id, limit).await
    }

    /// Uses a stream that already leads to a broker, such as a forwarded port.
    pub async fn through(
        tunnel: impl AsyncRead + AsyncWrite + Unpin + Send + Sync + 'static,
        client_id: &str,
        limit: Duration,
    ) -> Result<Self> {
        Self::handshake(Either::Right(Box::new(tunnel)), client_id, limit).await
    }

    async fn handshake(
        stream: Either<Stream, Box<dyn Tunnel>>,
        client_id: &str,
        limit: Duration,
    ) -> Result<Self> {
        let mut connection = Self {
            stream,
            requests: 0,
            counted_from: Instant::now(),
        };
        let hello = Request::Handshake {
            protocol_version: PROTOCOL_VERSION,
            client_id: client_id.to_owned(),
        };
        match connection.exchange(&hello, limit).await? {
            Response::HandshakeResult { compatible, .. } if compatible => Ok(connection),
            Response::Error { message } => bail!("it refused the handshake: {message}"),
            _ => bail!("it uses another version of the protocol"),
        }
    }

    /// Sends a request, again while it is throttled, and waits up to `limit` for each response.
    pub async fn exchange(&mut self, request: &Request, limit: Duration) -> Result<Response> {
        loop {
            let response = timeout(limit, self.round_trip(request)).await;
            match response.ok().context(TIMED_OUT)?? {
                Response::Throttled {
                    throttle_time_ms, ..
                } => sleep(Duration::from_millis(throttle_time_ms)).await,
                Response::Error { message } if message.starts_with("RATE_LIMIT") => {
                    bail!(RateLimited(message))
                }
                response => return Ok(response),
            }
        }
    }

    async fn round_trip(&mut self, request: &Request) -> Result<Response> {
        self.requests += 1;
        if self.requests == REQUESTS_PER_SECOND {
            sleep_until(self.counted_from + Duration::from_secs(1)).await;
            (self.requests, self.counted_from) = (0, Instant::now());
        }
        self.stream.write_all(&wire::frame(request, 0)?).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await?;
        // This is how a TLS alert begins.
        if length >> 16 == 0x1503 {
            bail!(io::Error::new(ErrorKind::ConnectionReset, "it expects TLS"));
        }
        ensure!(length <= MAX_RESPONSE_BYTES, "it announced {length} bytes");
        // The broker sends length and body separately and without TCP_NODELAY, so the body would
        // wait 40 ms for a delayed acknowledgement.
        #[cfg(target_os = "linux")]
        if let Either::Left(stream) = &self.stream {
            net::tcp(stream).set_quickack(true)?;
        }
        let mut body = vec![0; length as usize];
        self.stream.read_exact(&mut body).await?;
        Ok(match wire::decode(&body) {
            Ok((response, _)) => response,
            // The connection is intact, and a retry would not help.
            Err(error) => Response::Error {
                message: format!("something that cannot be decoded: {error}"),
            },
        })
    }
}
