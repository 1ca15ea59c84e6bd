//! Retries failed reconciles with exponential back-off and jitter.
//!
//! The status that reports a failure triggers the next reconcile at once. So the failed step is
//! remembered too, or a permanent failure would be retried as fast as the API server answers.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rivven_fsm::Kind;
use rivven_fsm::reconcile::{Decision, ReconcileStep};
use rivven_fsm::status::Status;
use tokio::time::Instant;
use tracing::warn;

use super::context::{Context, ReconcileError};
use super::report;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::memory::{FailedStep, Memory, Rejection};

const MIN_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_mins(1);

/// Counts a failure, and returns the delay before the retry. Conflicts back off too: usually a
/// watch event triggers the retry sooner, and if none does, a constant rate would not help.
pub(crate) fn back_off(
    ctx: &Context,
    kind: Kind,
    meta: &ObjectMeta,
    error: &ReconcileError,
) -> Duration {
    ctx.metrics.failed(kind, error.category());
    let uid = ObjectKey::of_meta(meta).uid;
    let wait = next_delay(&ctx.observer.memory, uid, error.retry_after());
    if !matches!(error, ReconcileError::Step(step) if !step.is_fault()) {
        warn!(object = %report::log_name(kind, meta), outcome = %error, retry_in = %format_args!("{wait:.1?}"));
    }
    wait
}

fn next_delay(memory: &Memory, uid: &str, at_least: Duration) -> Duration {
    let policy = ExponentialBuilder::new()
        .with_min_delay(MIN_DELAY)
        .with_max_delay(MAX_DELAY)
        .with_jitter()
        .without_max_times();
    memory.update(uid, |state| {
        let backoff = state.backoff.get_or_insert_with(|| policy.build().into());
        // Jitter is added to the maximum too.
        let delay = backoff
            .next()
            .unwrap_or(MAX_DELAY)
            .min(MAX_DELAY)
            .max(at_least);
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

/// Returns the status that reports the failure.
pub(super) fn record_failure<S: ReconcileStep>(
    memory: &Memory,
    uid: &str,
    decision: &Decision<S>,
    step: &S,
    error: &StepError,
) -> Status {
    let failed = FailedStep {
        decision: fingerprint(decision),
        index: blocking_steps(decision)
            .take_while(|it| *it != step)
            .count(),
        error: error.to_string(),
        retry_at: Instant::now(),
    };
    let status = decision.status_after_failure(step, &failed.error);
    memory.update(uid, |state| state.failed_step = Some(failed.into()));
    status
}

/// A step failed when the same decision was last executed.
pub(super) struct Retry {
    /// The status that reports the failure.
    pub status: Status,
    /// When to reconcile again. `None`: the back-off is over.
    pub backoff: Option<Duration>,
}

pub(super) fn pending<S: ReconcileStep>(
    memory: &Memory,
    uid: &str,
    decision: &Decision<S>,
) -> Option<Retry> {
    let failed = memory.get(uid, |state| state.failed_step.clone())?;
    let step = blocking_steps(decision).nth(failed.index)?;
    let wait = failed.retry_at.saturating_duration_since(Instant::now());
    (failed.decision == fingerprint(decision)).then(|| Retry {
        status: decision.status_after_failure(step, &failed.error),
        backoff: (!wait.is_zero()).then(|| step.policy().retry_after(wait, decision.requeue())),
    })
}

/// The other steps run during a back-off, and must not end it.
fn blocking_steps<S: ReconcileStep>(decision: &Decision<S>) -> impl Iterator<Item = &S> {
    decision
        .steps()
        .iter()
        .filter(|it| !it.policy().is_background)
}

/// Leaves out the messages, which may contain times, and the phase, which depends on the failure itself.
fn fingerprint<S: ReconcileStep>(decision: &Decision<S>) -> String {
    let steps: Vec<_> = blocking_steps(decision).collect();
    format!("{} {steps:?}", decision.status().reason())
}

/// Remembers that the API server has refused a step that blocks nothing, so that the next status reports it.
pub(super) fn record_refusal(
    memory: &Memory,
    uid: &str,
    step: &impl ReconcileStep,
    error: &StepError,
) {
    let refusal = (step.id(), Rejection::new(error.to_string()));
    memory.update(uid, |state| state.refused_steps.push(refusal));
}

/// Returns those of the `steps` that are not due for another attempt, and forgets all other refusals.
pub(super) fn recently_refused<S: ReconcileStep>(
    memory: &Memory,
    uid: &str,
    steps: &[S],
) -> Vec<S> {
    let refused = memory.get(uid, |state| {
        let refused = &mut state.refused_steps;
        refused.retain(|(id, refusal)| {
            steps.iter().any(|it| it.id() == *id) && !refusal.observed().retry
        });
        let is_refused = |step: &&S| refused.iter().any(|(id, _)| *id == step.id());
        Some(steps.iter().filter(is_refused).cloned().collect())
    });
    refused.unwrap_or_default()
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
        let delays: Vec<Duration> = (0..12)
            .map(|_| next_delay(&memory, "a", Duration::ZERO))
            .collect();
        assert!((MIN_DELAY..3 * MIN_DELAY).contains(&delays[0]));
        assert!((MAX_DELAY..=2 * MAX_DELAY).contains(&delays[11]));
        reset(&memory, "a");
        assert!(next_delay(&memory, "a", Duration::ZERO) < 3 * MIN_DELAY);
    }
}
