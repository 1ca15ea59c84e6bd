//! Encodes requests and decodes responses.

use anyhow::{Result, ensure};
use rivven_protocol::{
    MAX_MESSAGE_SIZE, MAX_NAME_LEN, ProtocolError, Request, Response, WIRE_HEADER_SIZE, WireFormat,
};

/// Encodes a request, after its length.
pub fn frame(request: &Request, correlation: u32) -> Result<Vec<u8>> {
    // `Request::to_wire` copies values byte by byte, which is slow in a build that is optimized for size.
    let payload = postcard::to_allocvec(request).map_err(ProtocolError::from)?;
    let length = WIRE_HEADER_SIZE + payload.len();
    ensure!(
        length <= MAX_MESSAGE_SIZE,
        ProtocolError::MessageTooLarge(length, MAX_MESSAGE_SIZE)
    );
    let parts: [&[u8]; 4] = [
        &u32::try_from(length)?.to_be_bytes(),
        &[WireFormat::Postcard.as_byte()],
        &correlation.to_be_bytes(),
        &payload,
    ];
    Ok(parts.concat())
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

#[cfg(test)]
mod tests {
    use rivven_protocol::BatchRecord;

    use super::*;

    #[test]
    fn frames_and_their_size_limit_are_those_of_the_protocol_library() {
        for size in [0, 300]
            .into_iter()
            .chain(MAX_MESSAGE_SIZE - 18..MAX_MESSAGE_SIZE - 14)
        {
            let request = Request::PublishBatch {
                topic: "t".into(),
                partition: Some(1),
                records: vec![BatchRecord {
                    key: None,
                    value: vec![7; size].into(),
                }],
                leader_epoch: None,
            };
            let expected = request.to_wire(WireFormat::Postcard, 258);
            let expected = expected
                .map(|body| [&u32::try_from(body.len()).unwrap().to_be_bytes(), &body[..]].concat())
                .map_err(|error| error.to_string());
            let found = frame(&request, 258).map_err(|error| error.to_string());
            assert!(found == expected, "a value of {size} bytes");
        }
    }
}
