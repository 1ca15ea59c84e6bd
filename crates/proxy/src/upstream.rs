//! A client's connection to the broker.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use anyhow::{Result, anyhow};
use rivven_broker_client::wire;
use rivven_protocol::{Request, Response};
use tokio::net::TcpStream;

use crate::broker::{self, BACKGROUND_SOURCE, OWN_SOURCE};
use crate::budget::Budget;
use crate::frames::{CHUNK, Frames, HEADER, LENGTH, Stream};

// Responses are numbered by their position in `Response`.
pub(crate) const MESSAGES: u8 = 4;
const ERROR: u8 = 18;
const THROTTLED: u8 = 30;

pub(crate) enum Start {
    /// A page has started to arrive, whose first record has this offset.
    Records(u64),
    Whole(Response),
}

pub(crate) struct Upstream {
    /// What the client's address may take of the broker's memory.
    pub(crate) share: Budget,
    pub(crate) frames: Frames<TcpStream>,
    source: Ipv4Addr,
    address: SocketAddrV4,
}

impl Upstream {
    pub(crate) async fn connect(
        source: Ipv4Addr,
        address: SocketAddrV4,
        share: Budget,
    ) -> Result<Self> {
        let stream = broker::connect(source, address).await;
        let stream = stream.map_err(|error| anyhow!("cannot connect to the broker: {error}"))?;
        Ok(Self {
            share,
            frames: Frames::new(stream, broker::acknowledge),
            source,
            address,
        })
    }

    /// A connection that counts for no client.
    pub(crate) async fn own(address: SocketAddrV4) -> Result<Self> {
        Self::connect(OWN_SOURCE, address, Budget::in_broker()).await
    }

    /// The same for work that no client waits for.
    pub(crate) async fn in_background(address: SocketAddrV4) -> Result<Self> {
        Self::connect(BACKGROUND_SOURCE, address, Budget::in_broker()).await
    }

    /// Passes on the rest of the client's frame.
    pub(crate) async fn forward(&mut self, client: &mut Frames<impl Stream>) -> io::Result<()> {
        while client.remaining() > 0 {
            let bytes = self.while_open(client.fill(1)).await?;
            self.frames.write(bytes).await?;
            client.discard();
        }
        Ok(())
    }

    /// Makes the broker drop the incomplete frame that it has got.
    pub(crate) async fn reconnect(&mut self) -> Result<()> {
        self.frames.close().await;
        *self = Self::connect(self.source, self.address, self.share.clone()).await?;
        Ok(())
    }

    /// Waits for the client, unless the broker closes first, as it does after its idle timeout.
    pub(crate) async fn while_open<T>(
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
    pub(crate) async fn answer(&mut self) -> io::Result<bool> {
        self.frames.next().await?;
        let start = self.frames.fill(HEADER + 1).await?;
        Ok(!matches!(start.get(HEADER), Some(&(ERROR | THROTTLED))))
    }

    /// Returns the answer that has started if it reports a failure, and leaves it unread.
    pub(crate) async fn peek_failure(&mut self) -> io::Result<Option<Response>> {
        if !matches!(
            self.frames.buffered().get(HEADER),
            Some(&(ERROR | THROTTLED))
        ) {
            return Ok(None);
        }
        let start = self.frames.fill(CHUNK).await?;
        Ok(wire::decode(&start[LENGTH..])
            .ok()
            .map(|(answer, _)| answer))
    }

    /// Reads the whole answer that has started.
    pub(crate) async fn decode(&mut self) -> Result<Response> {
        let (response, _) = wire::decode(&self.frames.fill_all().await?[LENGTH..])?;
        self.frames.discard();
        Ok(response)
    }

    /// Sends a request of the proxy's own.
    pub(crate) async fn ask(&mut self, request: &Request) -> Result<Response> {
        self.frames.write(&wire::frame(request, 0)?).await?;
        self.answer().await?;
        self.decode().await
    }

    /// Asks until no rate limit is in the way, for a request that the client cannot repeat.
    pub(crate) async fn insist(&mut self, request: &Request) -> Result<Response> {
        loop {
            let answer = self.ask(request).await?;
            if !self.outwait_limit(&answer).await? {
                return Ok(answer);
            }
        }
    }

    /// Returns whether the answer reports a rate limit, when it is time to ask again.
    pub(crate) async fn outwait_limit(&mut self, answer: &Response) -> Result<bool> {
        match answer {
            Response::Throttled {
                throttle_time_ms, ..
            } => tokio::time::sleep(Duration::from_millis(*throttle_time_ms)).await,
            // The broker closes the connection after a second.
            Response::Error { message } if message.starts_with("RATE_LIMIT") => {
                self.reconnect().await?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Sends a request, and reads the answer unless it has records.
    pub(crate) async fn start(&mut self, request: &Request, correlation: u32) -> Result<Start> {
        self.frames
            .write(&wire::frame(request, correlation)?)
            .await?;
        self.frames.next().await?;
        let start = self.frames.fill(HEADER + 32).await?;
        match postcard::from_bytes::<(u8, usize, u64)>(start.get(HEADER..).unwrap_or_default()) {
            Ok((MESSAGES, 1.., first)) => Ok(Start::Records(first)),
            _ => self.decode().await.map(Start::Whole),
        }
    }
}
