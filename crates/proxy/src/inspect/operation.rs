//! Names the operation of a request for the metrics, without decoding it.

use rivven_protocol::WireFormat;

use crate::frames::{HEADER, LENGTH};
use crate::metrics::{OPERATIONS, UNKNOWN_OPERATION};

pub(super) fn name(frame: &[u8]) -> &'static str {
    let is_postcard = frame.get(LENGTH) == Some(&WireFormat::Postcard.as_byte());
    let number = frame.get(HEADER).filter(|_| is_postcard);
    number
        .and_then(|it| OPERATIONS.get(usize::from(*it)))
        .unwrap_or(&UNKNOWN_OPERATION)
}

#[cfg(test)]
mod tests {
    use rivven_protocol::Request;

    use super::*;

    #[test]
    fn the_names_are_those_of_the_protocol() {
        let error = serde_json::from_str::<Request>(r#""Unknown""#).unwrap_err();
        let expected = format!("one of `{}` at", OPERATIONS.join("`, `"));
        assert!(error.to_string().contains(&expected), "{error}");
    }
}
