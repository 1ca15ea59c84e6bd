//! The messages between forwarder and proxy that let the forwarder hold a connection through a restart.
//!
//! Both run in any combination of releases. So a message may get fields, but must keep those that it has.
//!
//! After its login, the forwarder sends a handshake with the client id `rivven-forwarder`. A proxy that supports
//! holding answers `{"workarounds":true,"volume":ID}`. Before the proxy closes such a connection, it sends a
//! frame with the format byte 255 and the body `{"ran":N,"revoked":false}`.

use anyhow::Result;
use rivven_protocol::{PROTOCOL_VERSION, Request, Response};
use serde::{Deserialize, Serialize};

use crate::frames::LENGTH;

const FORWARDER: &str = "rivven-forwarder";
/// Takes the place of an answer's format byte.
const NOTICE: u8 = 0xff;

/// The forwarder's request for an [`Offer`]. Brokers and older proxies answer it like any handshake.
pub(crate) fn announcement() -> Request {
    Request::Handshake {
        protocol_version: PROTOCOL_VERSION,
        client_id: FORWARDER.to_owned(),
    }
}

pub(crate) fn is_announcement(request: &Request) -> bool {
    matches!(request, Request::Handshake { client_id, .. } if client_id == FORWARDER)
}

/// The message in the proxy's answer to an announcement.
#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    /// Without them, a restarted broker refuses idempotent producers for good.
    pub(crate) workarounds: bool,
    pub(crate) volume: String,
}

impl Offer {
    pub(crate) fn of(answer: &Response) -> Option<Self> {
        match answer {
            Response::HandshakeResult { message, .. } => serde_json::from_str(message).ok(),
            _ => None,
        }
    }
}

/// The proxy's last frame to a forwarder that has got an offer.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Notice {
    /// So many requests of this connection, including its login, have run or may have. No later one will.
    pub(crate) ran: u64,
    /// The connection ends because its login was removed.
    pub(crate) revoked: bool,
}

impl Notice {
    pub(crate) fn encode(self) -> Result<Vec<u8>> {
        let body = serde_json::to_vec(&self)?;
        let length = u32::try_from(1 + body.len())?.to_be_bytes();
        Ok([&length[..], &[NOTICE], &body].concat())
    }

    /// Returns `None` for an answer.
    pub(crate) fn decode(frame: &[u8]) -> Option<Self> {
        serde_json::from_slice(frame.get(LENGTH..)?.strip_prefix(&[NOTICE])?).ok()
    }
}
