//! Reads a connection frame by frame, without holding a whole frame, or any buffer while idle.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use rivven_protocol::{PROTOCOL_VERSION, Response, WIRE_HEADER_SIZE, WireFormat};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The size of the length that precedes each frame.
pub(crate) const LENGTH: usize = 4;
/// The length, the format byte and the correlation id.
pub(crate) const HEADER: usize = LENGTH + WIRE_HEADER_SIZE;
/// The size of one read.
pub(crate) const CHUNK: usize = 32 * 1024;
/// How long the peer has to close its side.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(crate) struct Frames<S> {
    stream: S,
    buffer: Vec<u8>,
    consumed: usize,
    remaining: usize,
    /// Called before waiting for the rest of a frame.
    on_partial: fn(&S),
}

impl<S: AsyncRead + Unpin> Frames<S> {
    pub(crate) fn new(stream: S, on_partial: fn(&S)) -> Self {
        Self {
            stream,
            buffer: Vec::new(),
            consumed: 0,
            remaining: 0,
            on_partial,
        }
    }

    /// Skips the rest of this frame, and returns the size of the next, including its length.
    pub(crate) async fn next(&mut self) -> io::Result<usize> {
        self.skip().await?;
        loop {
            if let Some(length) = self.buffer[self.consumed..].first_chunk() {
                self.remaining = LENGTH.saturating_add(u32::from_be_bytes(*length) as usize);
                return Ok(self.remaining);
            }
            self.read().await?;
        }
    }

    /// Reads and drops the rest of this frame.
    pub(crate) async fn skip(&mut self) -> io::Result<()> {
        while self.remaining > 0 {
            let length = self.fill(1).await?.len();
            self.consume(length);
        }
        Ok(())
    }

    /// Waits for the first byte of the next frame. It can be cancelled.
    pub(crate) async fn wait(&mut self) -> io::Result<()> {
        self.skip().await?;
        if self.consumed == self.buffer.len() {
            self.read().await?;
        }
        Ok(())
    }

    /// The bytes of this frame that are not consumed, whether or not they have arrived.
    pub(crate) fn remaining(&self) -> usize {
        self.remaining
    }

    /// Those of the remaining bytes that have arrived.
    pub(crate) fn buffered(&self) -> &[u8] {
        let unread = &self.buffer[self.consumed..];
        &unread[..unread.len().min(self.remaining)]
    }

    pub(crate) fn buffered_mut(&mut self) -> &mut [u8] {
        let length = self.buffered().len();
        &mut self.buffer[self.consumed..][..length]
    }

    /// Waits for `length` bytes, or for all remaining ones if they are fewer.
    pub(crate) async fn fill(&mut self, length: usize) -> io::Result<&[u8]> {
        while self.buffered().len() < length.min(self.remaining) {
            (self.on_partial)(&self.stream);
            self.read().await?;
        }
        Ok(self.buffered())
    }

    /// Waits for all remaining bytes.
    pub(crate) async fn fill_all(&mut self) -> io::Result<&[u8]> {
        let missing = self.remaining - self.buffered().len();
        self.buffer.reserve_exact(missing);
        self.fill(self.remaining).await
    }

    /// Waits for all remaining bytes, and hands them over without a copy.
    pub(crate) async fn take(&mut self) -> io::Result<Vec<u8>> {
        self.fill_all().await?;
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        let later = self.buffer.split_off(std::mem::take(&mut self.remaining));
        Ok(std::mem::replace(&mut self.buffer, later))
    }

    pub(crate) fn consume(&mut self, length: usize) {
        self.consumed += length;
        self.remaining -= length;
        // The memory of a large frame must not outlast its place in the budget.
        if self.consumed == self.buffer.len() || self.buffer.capacity() > 2 * CHUNK {
            self.buffer = self.buffer[self.consumed..].to_vec();
            self.consumed = 0;
        }
    }

    /// Drops what has arrived of this frame. [`Self::next`] skips the rest.
    pub(crate) fn discard(&mut self) {
        self.consume(self.buffered().len());
    }

    /// Passes on the rest of this frame as it arrives, and shows each part to `observe`.
    pub(crate) async fn copy_to(
        &mut self,
        other: &mut Frames<impl Stream>,
        mut observe: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        while self.remaining > 0 {
            other.write(self.fill(1).await?).await?;
            observe(self.buffered());
            self.discard();
        }
        Ok(())
    }

    /// Reads more bytes. The end of the stream is an error.
    pub(crate) async fn read(&mut self) -> io::Result<()> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        let read = poll_fn(|context| {
            if self.buffer.len() == self.buffer.capacity() {
                self.buffer.reserve_exact(CHUNK);
            }
            let read = pin!(self.stream.read_buf(&mut self.buffer)).poll(context);
            if self.buffer.is_empty() {
                self.buffer = Vec::new();
            }
            read
        });
        match read.await? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl<S: Stream> Frames<S> {
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Waits for the peer to close too. Closing with unread requests sends a reset, which discards
    /// answers that are on their way.
    pub(crate) async fn close(&mut self) {
        (self.buffer, self.consumed, self.remaining) = (Vec::new(), 0, 0);
        let close = async {
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        let _ = timeout(LINGER, close).await;
    }
}

/// The correlation id of a frame, or 0 if the frame is too short for one.
pub(crate) fn correlation(frame: &[u8]) -> u32 {
    let id = frame.get(LENGTH + 1..).and_then(<[u8]>::first_chunk);
    id.map_or(0, |id| u32::from_be_bytes(*id))
}

pub(crate) fn encode(response: &Response, correlation: u32) -> Result<Vec<u8>> {
    let body = response.to_wire(WireFormat::Postcard, correlation)?;
    Ok([&u32::try_from(body.len())?.to_be_bytes(), &body[..]].concat())
}

pub(crate) fn error(message: impl Into<String>) -> Response {
    let message = message.into();
    Response::Error { message }
}

/// The answer to the handshake of a client with this version of the protocol.
pub(crate) fn handshake(version: u32) -> Response {
    let compatible = version == PROTOCOL_VERSION;
    Response::HandshakeResult {
        server_version: PROTOCOL_VERSION,
        compatible,
        message: if compatible {
            "OK".to_owned()
        } else {
            format!("the client has protocol version {version}, but needs {PROTOCOL_VERSION}")
        },
    }
}

/// Whether this is the answer of a broker without logins to a step of a login.
pub(crate) fn says_logins_are_off(answer: &Response) -> bool {
    matches!(answer, Response::Error { message } if message.starts_with("UNSUPPORTED:"))
}
