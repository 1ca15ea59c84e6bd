//! The socket of a link. It notices a peer that has vanished, and waits for one that is only slow.
//!
//! A long poll or a slow broker can delay an answer for any time, so only TCP can tell the two apart.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::Error;
use parking_lot::Mutex;
use rivven_broker_client::net::Stream;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// It leaves most of the default hold for reaching the next pod.
const SHORT_SILENCE: Duration = Duration::from_secs(10);
/// This is the limit of our other connections too.
const LONG_SILENCE: Duration = Duration::from_mins(2);
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(5))
    .with_interval(Duration::from_secs(1));
/// The peer's kernel accepts this much even if the proxy reads nothing. Beyond it the receive window can
/// close, and Linux counts that as silence although the peer answers its probes.
const WINDOW_BYTES: usize = 16 << 10;

/// Gives a new connection the short limit.
pub(super) fn detect_silence(tcp: &TcpStream) -> io::Result<()> {
    SockRef::from(tcp).set_tcp_keepalive(&KEEPALIVE)?;
    set_limit(tcp, SHORT_SILENCE)
}

/// Gives the long limit to a connection whose unanswered bytes are not counted.
pub(super) fn tolerate_silence(stream: &Stream) -> io::Result<()> {
    set_limit(tcp(stream), LONG_SILENCE)
}

#[cfg(target_os = "linux")]
fn set_limit(tcp: &TcpStream, silence: Duration) -> io::Result<()> {
    SockRef::from(tcp).set_tcp_user_timeout(Some(silence))
}

/// Other systems can limit only the silence of an idle connection.
#[cfg(not(target_os = "linux"))]
fn set_limit(tcp: &TcpStream, silence: Duration) -> io::Result<()> {
    let probes = u32::try_from(silence.as_secs()).map_err(io::Error::other)?;
    SockRef::from(tcp).set_tcp_keepalive(&KEEPALIVE.with_retries(probes))
}

fn tcp(stream: &Stream) -> &TcpStream {
    match stream {
        Stream::Left(plain) => plain,
        Stream::Right(tls) => tls.get_ref().0,
    }
}

pub(super) fn is_silence(error: &io::Error) -> bool {
    // If a router has reported an error meanwhile, the timeout returns that one.
    matches!(
        error.kind(),
        ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
    )
}

/// Adds what a failed read says about the broker's pod.
pub(super) fn explain(error: io::Error) -> Error {
    let cause = if is_silence(&error) {
        "the broker's pod has stopped responding, as when its node or the network fails"
    } else if error.kind() == ErrorKind::InvalidData {
        "TLS has failed: check the TLS settings, and with mutual TLS also --cert and --key"
    } else {
        "the broker's pod closed the connection"
    };
    Error::new(error).context(cause)
}

/// A reader and a writer share it by reference. `tokio::io::split` would hide the socket's options.
pub(super) struct Socket {
    stream: Mutex<Stream>,
    /// `None` if the limit is always the long one.
    unanswered_bytes: Option<Mutex<usize>>,
}

impl Socket {
    /// Only a connection that can be held gains from the short limit.
    pub(super) fn new(stream: Stream, can_be_held: bool) -> Self {
        Self {
            stream: Mutex::new(stream),
            unanswered_bytes: can_be_held.then(Mutex::default),
        }
    }

    /// Updates the number of bytes that are sent and not answered, and with it the limit of silence.
    pub(super) fn count_unanswered(&self, update: impl FnOnce(usize) -> usize) -> io::Result<()> {
        let Some(mut bytes) = self.unanswered_bytes.as_ref().map(Mutex::lock) else {
            return Ok(());
        };
        let did_fit = *bytes <= WINDOW_BYTES;
        *bytes = update(*bytes);
        match (did_fit, *bytes <= WINDOW_BYTES) {
            (true, false) => tolerate_silence(&self.stream.lock()),
            (false, true) => set_limit(tcp(&self.stream.lock()), SHORT_SILENCE),
            _ => Ok(()),
        }
    }
}

impl AsyncRead for &Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_read(context, buffer)
    }
}

impl AsyncWrite for &Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.lock()).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream.lock()).poll_shutdown(context)
    }
}
