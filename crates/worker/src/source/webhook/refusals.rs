//! Warns while a source refuses every request, because only the sender sees the responses.

use parking_lot::Mutex;

use super::outcome::Outcome;
use crate::status::Status;

const REASON: &str = "RequestsRefused";
/// One stray request is no cause for a warning.
const IN_A_ROW: u64 = 5;

pub(super) const HANDSHAKE: &str =
    "the TLS handshake fails: check that the sender uses https and trusts tls.crt";

pub(super) const NOT_GZIP: &str =
    "the body is not valid gzip: change the sender's encoding, or set decompress: false";

/// The number of refusals since the last published request.
#[derive(Default)]
pub(super) struct Refusals(Mutex<u64>);

impl Refusals {
    pub(super) fn note(&self, outcome: Outcome, status: &Status) {
        let cause = match outcome {
            Outcome::Published => return self.reset(status),
            Outcome::Unauthorized => {
                "the token or the signature is missing or wrong: compare token, token_header, secret and signature with the sender's settings"
            }
            Outcome::Expired => {
                "the signature's time is not within signature.max_age_secs: check the clocks of the node and of the sender"
            }
            Outcome::Invalid => {
                "the body is empty or incomplete, or the header of key_header is missing: check what the sender sends"
            }
            Outcome::NotGzip => NOT_GZIP,
            Outcome::TooLarge(limit) => limit.advice(),
            Outcome::TooSlow => "the body arrives too slowly: raise read_timeout_ms",
            // These requests carried no event, or their cause is temporary or already makes the source
            // unhealthy.
            Outcome::Probe
            | Outcome::Challenge
            | Outcome::WrongMethod
            | Outcome::RateLimited
            | Outcome::Overloaded
            | Outcome::Displaced
            | Outcome::Unavailable => return,
        };
        self.add(cause, status);
    }

    pub(super) fn add(&self, cause: &str, status: &Status) {
        let mut count = self.0.lock();
        *count += 1;
        // Only once, so that strangers cannot keep changing the status.
        if *count == IN_A_ROW {
            let message = format!("every request is refused, because {cause}");
            status.set_warning(REASON, Some(&message));
        }
    }

    fn reset(&self, status: &Status) {
        let mut count = self.0.lock();
        *count = 0;
        status.set_warning(REASON, None);
    }
}
