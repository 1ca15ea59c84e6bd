//! Encodes requests and decodes responses.

use anyhow::Result;
use rivven_protocol::{MAX_NAME_LEN, Request, Response, WIRE_HEADER_SIZE, WireFormat};

/// Encodes a request, after its length.
pub fn frame(request: &Request, correlation: u32) -> Result<Vec<u8>> {
    let body = request.to_wire(WireFormat::Postcard, correlation)?;
    Ok([&u32::try_from(body.len())?.to_be_bytes(), &body[..]].concat())
}

/// Decodes a response without its length, and returns it with its correlation id.
pub fn decode(body: &[u8]) -> Result<(Response, u32)> {
    match Response::from_wire(body) {
        Ok((response, _, correlation)) => Ok((response, correlation)),
        Err(error) => Ok(long_list(body).ok_or(error)?),
    }
}

/// The protocol library rejects lists of more than 10,000 entries, although brokers send them.
fn long_list(body: &[u8]) -> Option<(Response, u32)> {
    let ([_, correlation @ ..], payload) = body.split_first_chunk::<WIRE_HEADER_SIZE>()?;
    let response = postcard::from_bytes(payload).ok()?;
    let is_list = match &response {
        Response::Topics { topics: names } | Response::Groups { groups: names } => {
            names.iter().all(|name| name.len() <= MAX_NAME_LEN)
        }
        other => matches!(other, Response::ClusterMetadata { .. }),
    };
    is_list.then_some((response, u32::from_be_bytes(*correlation)))
}
