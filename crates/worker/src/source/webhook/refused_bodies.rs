//! Warns of the sender's deliveries that were refused for their size or encoding. They may be lost, because many
//! senders never repeat them, and they are too rare for the warning in `refusals`.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::outcome::Outcome;
use super::refusals::NOT_GZIP;
use crate::context::Context;
use crate::status::Status;

const REASON: &str = "BodiesRefused";
const WARNS_FOR: Duration = Duration::from_hours(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The time of the last such refusal.
#[derive(Default)]
pub(super) struct RefusedBodies(Mutex<Option<Instant>>);

impl RefusedBodies {
    /// Takes only the outcomes of requests with a valid token or signature, so that no stranger can raise the warning.
    pub(super) fn note(&self, outcome: Outcome, status: &Status) {
        let cause = match outcome {
            Outcome::TooLarge(limit) => limit.advice(),
            Outcome::NotGzip => NOT_GZIP,
            _ => return,
        };
        let message = format!(
            "a delivery was refused within the last hour, because {cause}; then have the sender repeat the delivery"
        );
        let mut last = self.0.lock();
        *last = Some(Instant::now());
        status.set_warning(REASON, Some(&message));
    }

    /// Ends the warning an hour after the last refusal. Returns when the worker stops.
    pub(super) async fn expire(&self, context: &Context) {
        loop {
            self.expire_at(Instant::now(), &context.status);
            tokio::select! {
                () = context.stop.cancelled() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    fn expire_at(&self, now: Instant, status: &Status) {
        // The lock is held, so that this cannot end the warning of a newer refusal.
        let mut last = self.0.lock();
        if last.take_if(|at| now >= *at + WARNS_FOR).is_some() {
            status.set_warning(REASON, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redact::Redactor;
    use crate::status::Role;

    #[test]
    fn the_warning_lasts_an_hour() {
        let status = Status::new(Role::Source, "in", Redactor::new(&serde_json::Value::Null));
        let refused = RefusedBodies::default();
        refused.note(Outcome::NotGzip, &status);
        for (minutes, warnings) in [(59, 1), (60, 0)] {
            refused.expire_at(Instant::now() + Duration::from_mins(minutes), &status);
            assert_eq!(status.lock().health.warnings.len(), warnings);
        }
    }
}
