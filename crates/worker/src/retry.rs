//! How long a connector waits after a failure.
//!
//! Jitter shortens the connector's own delay by up to a quarter, and adds up to 10% to a delay that a server
//! asks for with `Retry-After`.

use std::time::Duration;

use crate::broker;
use crate::config::Retry;
use crate::context::Context;

/// The longest delay that a server can request, so that a wrong date does not stop a connector for days.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(5);

/// The delay that a server requested with `Retry-After`, attached to an error as its cause.
#[derive(Debug, thiserror::Error)]
#[error("it asks for a pause of {} s", .0.as_secs())]
pub(crate) struct RetryAfter(pub(crate) Duration);

/// Counts the failures since the last progress.
#[derive(Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }

    /// Waits until a retry is due. Returns false as soon as the worker is stopping.
    pub(crate) async fn pause(&mut self, error: &anyhow::Error, context: &Context) -> bool {
        let duration = self.after(error, &context.config.settings.retry);
        let (role, name) = (context.status.role.as_str(), &context.status.name);
        tracing::info!("{role} {name} retries in {} ms", duration.as_millis());
        if error.is::<RetryAfter>() {
            context.pause(duration).await
        } else {
            broker::pause_after(error, context, duration).await
        }
    }

    /// Counts a failure, and returns the pause after it.
    fn after(&mut self, error: &anyhow::Error, retry: &Retry) -> Duration {
        let own = retry.backoff(self.failures);
        self.failures = self.failures.saturating_add(1);
        let Some(RetryAfter(asked)) = error.downcast_ref() else {
            return own;
        };
        // Jitter only lengthens this delay, because an earlier request would be refused again.
        let asked = MAX_RETRY_AFTER.min(*asked);
        own.max(asked.mul_f64(1.0 + fastrand::f64() / 10.0))
    }
}
