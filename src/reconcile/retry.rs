//! Retries failed reconciles with exponential back-off and jitter.
//!
//! The status that reports a failure triggers the next reconcile at once. So the failed step is
//! remembered too, or a permanent failure would be retried as fast as the API server answers.

use std::fmt::Debug;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use rivven_fsm::Decision;
use tokio::time::Instant;

use crate::memory::{FailedStep, Memory};

const MIN_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_mins(1);

/// Counts a failure, and returns the delay before the retry.
pub(super) fn next_delay(memory: &Memory, uid: &str) -> Duration {
    let policy = ExponentialBuilder::new()
        .with_min_delay(MIN_DELAY)
        .with_max_delay(MAX_DELAY)
        .with_jitter()
        .without_max_times();
    memory.update(uid, |state| {
        let backoff = state.backoff.get_or_insert_with(|| policy.build().into());
        let delay = backoff.next().unwrap_or(MAX_DELAY);
        if let Some(failed) = &mut state.failed_step {
            failed.retry_at = Instant::now() + delay;
        }
        delay
    })
}

/// Forgets the failures of an object after a success.
pub(super) fn reset(memory: &Memory, uid: &str) {
    memory.get(uid, |state| state.backoff.take());
    memory.get(uid, |state| state.failed_step.take());
}

pub(super) fn record_failure<S: Debug>(
    memory: &Memory,
    uid: &str,
    decision: &Decision<S>,
    index: usize,
    error: String,
) {
    let failed = FailedStep {
        decision: fingerprint(decision),
        index,
        error,
        retry_at: Instant::now(),
    };
    memory.update(uid, |state| state.failed_step = Some(failed.into()));
}

/// A step that failed when the same decision was last executed.
pub(super) struct Retry {
    /// Its index in the decision.
    pub step: usize,
    pub error: String,
    /// The remaining back-off.
    pub wait: Duration,
}

pub(super) fn pending<S: Debug>(memory: &Memory, uid: &str, of: &Decision<S>) -> Option<Retry> {
    let failed = memory.get(uid, |state| state.failed_step.clone())?;
    (failed.decision == fingerprint(of)).then(|| Retry {
        step: failed.index,
        error: failed.error,
        wait: failed.retry_at.saturating_duration_since(Instant::now()),
    })
}

/// Leaves out the messages, which may contain times.
/// Leaves out the phase, which depends on the recorded one, and so on the failure itself.
fn fingerprint<S: Debug>(decision: &Decision<S>) -> String {
    format!("{:?}", (decision.reason, &decision.steps))
}

/// Returns the delay after a panic. Only time resets it, not a success: several controllers
/// reconcile a cluster, and only one of them may panic.
pub(super) fn after_panic(last_retry: Option<(Instant, Duration)>) -> Duration {
    let recent = last_retry.filter(|(at, _)| at.elapsed() < MAX_DELAY);
    recent.map_or(MIN_DELAY, |(_, delay)| MAX_DELAY.min(delay * 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_is_capped_and_is_reset() {
        let memory = Memory::default();
        let delays: Vec<Duration> = (0..12).map(|_| next_delay(&memory, "a")).collect();
        assert!((MIN_DELAY..3 * MIN_DELAY).contains(&delays[0]));
        assert!((MAX_DELAY..=2 * MAX_DELAY).contains(&delays[11]));
        reset(&memory, "a");
        assert!(next_delay(&memory, "a") < 3 * MIN_DELAY);
    }
}
