//! What a request changes, which decides whether the forwarder may send it again.

use rivven_protocol::Request;

use super::decode::{self, HEAD, Head};
use crate::holding::is_announcement;
use crate::workarounds::Peer;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Effect {
    /// It may run twice.
    Nothing,
    /// It may run twice, and must run again on each new connection.
    Handshake,
    /// It must not run twice.
    Change,
    /// No new connection can replace the one that it was sent on: it is a login, the handshake of a
    /// program that must notice restarts, or unknown.
    BindsConnection,
}

impl Effect {
    /// Takes a whole frame.
    pub(crate) fn of(frame: &[u8]) -> Self {
        match decode::head(frame) {
            Ok(Head::Publish(_)) => Self::Change,
            Ok(Head::Other) if let Ok(decoded) = decode::request(frame) => {
                Self::of_request(&decoded.request, frame.len())
            }
            _ => Self::BindsConnection,
        }
    }

    #[allow(deprecated, reason = "clients still send `Authenticate`")]
    pub(super) fn of_request(request: &Request, size: usize) -> Self {
        match request {
            // It must be small, because it is kept for as long as the connection.
            Request::Handshake { client_id, .. }
                if size <= HEAD
                    && Peer::named(client_id).is_spared_faults()
                    && !is_announcement(request) =>
            {
                Self::Handshake
            }
            Request::Handshake { .. }
            | Request::Authenticate { .. }
            | Request::SaslAuthenticate { .. }
            | Request::ScramClientFirst { .. }
            | Request::ScramClientFinal { .. } => Self::BindsConnection,
            Request::Ping
            | Request::Heartbeat { .. }
            | Request::Consume { .. }
            | Request::GetOffset { .. }
            | Request::GetOffsetBounds { .. }
            | Request::GetOffsetForTimestamp { .. }
            | Request::GetMetadata { .. }
            | Request::GetClusterMetadata { .. }
            | Request::ListTopics
            | Request::ListGroups
            | Request::DescribeGroup { .. }
            | Request::DescribeQuotas { .. }
            | Request::DescribeTopicConfigs { .. } => Self::Nothing,
            _ => Self::Change,
        }
    }
}
