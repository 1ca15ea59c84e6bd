//! Reads an application's requests, so that they can be kept until they are answered.
//!
//! Bound: one [`Budget`] for the connection, and one for all. Further requests wait in the socket.
//!
//! A connection keeps up to 256 KiB of unanswered requests, or one larger request. All connections together keep
//! at most 24 MiB of large requests (over 32 KiB each).

use std::sync::Arc;

use anyhow::Result;
use rivven_broker_client::wire;
use rivven_protocol::{MAX_MESSAGE_SIZE, PROTOCOL_VERSION, Request};
use tokio::net::tcp::ReadHalf;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use crate::budget::{Budget, Reserved, in_time};
use crate::frames::{self, CHUNK, Frames, HEADER, LENGTH};
use crate::inspect::Effect;

/// About the memory of a kept request besides its frame.
const OVERHEAD: usize = 128;

pub(super) struct Kept {
    /// A whole frame, unless the effect is [`Effect::BindsConnection`].
    pub(super) bytes: Vec<u8>,
    pub(super) effect: Effect,
    pub(super) arrived: Instant,
    _reserved: [Reserved; 2],
}

impl Kept {
    /// If this is an ordinary handshake, returns the answer that the broker would give. Another version of
    /// the protocol is left to the broker, which may be newer than the forwarder.
    pub(super) fn handshake_answer(&self) -> Option<Vec<u8>> {
        if self.effect != Effect::Handshake {
            return None;
        }
        match Request::from_wire(&self.bytes[LENGTH..]).ok()? {
            (
                Request::Handshake {
                    protocol_version: PROTOCOL_VERSION,
                    ..
                },
                _,
                correlation,
            ) => frames::encode(&frames::handshake(PROTOCOL_VERSION), correlation).ok(),
            _ => None,
        }
    }

    /// If this is a long poll, returns it with only the rest of its wait. The whole wait after a
    /// restart could exceed the client's timeout.
    pub(super) fn shortened(&self) -> Option<Vec<u8>> {
        if self.effect != Effect::Nothing {
            return None;
        }
        let (mut request, _, correlation) = Request::from_wire(&self.bytes[LENGTH..]).ok()?;
        let Request::Consume {
            max_wait_ms: Some(wait),
            ..
        } = &mut request
        else {
            return None;
        };
        *wait = wait.saturating_sub(self.arrived.elapsed().as_millis().try_into().ok()?);
        wire::frame(&request, correlation).ok()
    }
}

/// Runs until the application closes its side, which is an [`std::io::Error`].
pub(super) async fn read(
    application: ReadHalf<'_>,
    shared: &Budget,
    requests: UnboundedSender<Arc<Kept>>,
) -> Result<()> {
    let mut frames = Frames::new(application, |_| {});
    let own = Budget::of_connection();
    loop {
        let size = frames.next().await?;
        if size - LENGTH > MAX_MESSAGE_SIZE {
            break;
        }
        let arrived = Instant::now();
        let reserved = [
            own.reserve(size + OVERHEAD).await?,
            shared.reserve(size).await?,
        ];
        let bytes = if size > CHUNK {
            in_time(frames.take()).await?
        } else {
            let bytes = frames.fill_all().await?.to_vec();
            frames.discard();
            bytes
        };
        let effect = Effect::of(&bytes);
        requests.send(Arc::new(Kept {
            bytes,
            effect,
            arrived,
            _reserved: reserved,
        }))?;
        if effect == Effect::BindsConnection {
            break;
        }
    }
    // Nothing can be sent again from here on, so the bytes go on as they arrive.
    loop {
        while frames.remaining() > 0 {
            let bytes = frames.fill(1).await?.to_vec();
            frames.discard();
            let reserved = own.reserve(bytes.len() + OVERHEAD).await?;
            requests.send(Arc::new(Kept {
                bytes,
                effect: Effect::BindsConnection,
                arrived: Instant::now(),
                _reserved: [reserved, None],
            }))?;
        }
        frames.next().await?;
        // A refusal needs the correlation id.
        frames.fill(HEADER).await?;
    }
}
