//! A client's connection to the broker.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddrV4};

use anyhow::{Result, anyhow};
use rivven_broker_client::wire;
use rivven_protocol::{Request, Response};
use tokio::net::TcpStream;

use crate::broker;
use crate::frames::{Frames, HEADER, LENGTH};

// Responses are numbered by their position in `Response`.
const ERROR: u8 = 18;
const THROTTLED: u8 = 30;

pub(crate) struct Upstream {
    pub(super) frames: Frames<TcpStream>,
    source: Ipv4Addr,
    address: SocketAddrV4,
}

impl Upstream {
    pub(crate) async fn connect(source: Ipv4Addr, address: SocketAddrV4) -> Result<Self> {
        let stream = broker::connect(source, address).await;
        let stream = stream.map_err(|error| anyhow!("cannot connect to the broker: {error}"))?;
        Ok(Self {
            frames: Frames::new(stream, broker::acknowledge),
            source,
            address,
        })
    }

    /// Makes the broker drop the incomplete frame that it has got.
    pub(super) async fn reconnect(&mut self) -> Result<()> {
        self.frames.close().await;
        *self = Self::connect(self.source, self.address).await?;
        Ok(())
    }

    /// Waits for the client, unless the broker closes first, as it does after its idle timeout.
    pub(super) async fn while_open<T>(
        &mut self,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            biased;
            result = work => result,
            _ = self.frames.read() => Err(ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Waits for the start of an answer, and returns whether it reports success.
    pub(super) async fn answer(&mut self) -> io::Result<bool> {
        self.frames.next().await?;
        let start = self.frames.fill(HEADER + 1).await?;
        Ok(!matches!(start.get(HEADER), Some(&(ERROR | THROTTLED))))
    }

    /// Reads the whole answer that has started.
    pub(super) async fn decode(&mut self) -> Result<Response> {
        let (response, _) = wire::decode(&self.frames.fill_all().await?[LENGTH..])?;
        self.frames.discard();
        Ok(response)
    }

    /// Sends a request of the proxy's own.
    pub(super) async fn ask(&mut self, request: &Request) -> Result<Response> {
        self.frames.write(&wire::frame(request, 0)?).await?;
        self.answer().await?;
        self.decode().await
    }
}
