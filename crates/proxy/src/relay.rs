//! Copies bytes between a client and the broker.
//!
//! Unlike `tokio::io::copy_bidirectional`, it holds no buffer while a connection is idle, and still
//! delivers the broker's answers after an error in the other direction.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::broker::acknowledge;
use crate::shutdown::Running;

/// The largest TLS record.
const CHUNK: usize = 16 * 1024;
/// How long a client has to close its side after the broker has closed.
const LINGER: Duration = Duration::from_secs(2);

pub(crate) async fn run(
    client: impl AsyncRead + AsyncWrite,
    mut broker: TcpStream,
    mut running: Running,
) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_broker, to_broker) = broker.split();
    let mut requests = pin!(copy_requests(from_client, to_broker));
    let mut answers = pin!(copy_answers(from_broker.as_ref(), to_client, &mut running));
    tokio::select! {
        () = &mut requests => drop(answers.await),
        // Closing with unread requests sends a reset, which discards answers that are on their way.
        _ = &mut answers => drop(timeout(LINGER, requests).await),
    }
}

/// Reads until the client closes, even if the broker takes no more.
async fn copy_requests(mut client: impl AsyncRead + Unpin, mut broker: impl AsyncWrite + Unpin) {
    let mut open = true;
    while let Some(chunk) = read_client(&mut client).await {
        open = open && broker.write_all(&chunk).await.is_ok();
    }
    let _ = broker.shutdown().await;
}

/// Returns `None` if the client did not take everything.
async fn copy_answers(
    broker: &TcpStream,
    mut client: impl AsyncWrite + Unpin,
    running: &mut Running,
) -> Option<()> {
    while let Some(chunk) = read_broker(broker).await {
        let write = async {
            client.write_all(&chunk).await?;
            client.flush().await
        };
        running.unless_stalled(write).await?.ok()?;
    }
    running.unless_stalled(client.shutdown()).await?.ok()
}

async fn read_client(client: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let read = poll_fn(|context| {
        let mut stack = [MaybeUninit::uninit(); CHUNK];
        let mut buffer = ReadBuf::uninit(&mut stack);
        let read = Pin::new(&mut *client).poll_read(context, &mut buffer);
        read.map_ok(|()| buffer.filled().to_vec())
    });
    read.await.ok().filter(|chunk| !chunk.is_empty())
}

async fn read_broker(broker: &TcpStream) -> Option<Vec<u8>> {
    loop {
        broker.readable().await.ok()?;
        let mut chunk = Vec::with_capacity(CHUNK);
        match broker.try_read_buf(&mut chunk) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return None,
            Ok(length) => {
                acknowledge(broker);
                // On loopback the rest has arrived by now, and can go into the same TLS record. If
                // the connection has ended instead, the next read sees that too.
                if length < CHUNK {
                    let _ = broker.try_read_buf(&mut chunk);
                }
                return Some(chunk);
            }
        }
    }
}
