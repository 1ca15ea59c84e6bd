//! Runs the steps of a decision, each by its rules.

use std::time::Duration;

use kube::ResourceExt;
use kube::core::Status;
use rivven_fsm::reconcile::{Decision, ReconcileStep, StepPolicy};

use super::reconciler::Reconciler;
use super::retry::{self, Retry};
use super::run::Run;
use super::steps::StepReporter;
use crate::k8s::error::ObserveError;
use crate::k8s::key::ObjectKey;
use crate::k8s::write::error::StepError;
use crate::k8s::written::Change;
use crate::memory::Memory;

/// A rejected step is remembered and changes the next decision, so that follows soon.
const AFTER_REJECTION: Duration = Duration::from_millis(100);
/// A step that blocks nothing has no back-off, because that would delay the others.
const AFTER_HARMLESS_FAILURE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    /// A step has failed before, and its back-off is over.
    Retry,
    DuringBackoff,
    /// The status could not be written, perhaps because the object was stale.
    WithoutStatus,
}

impl Attempt {
    pub(super) const fn after(retry: Option<&Retry>) -> Self {
        match retry {
            None => Self::First,
            Some(Retry { backoff: None, .. }) => Self::Retry,
            Some(_) => Self::DuringBackoff,
        }
    }

    const fn runs(self, policy: StepPolicy) -> bool {
        match self {
            Self::First | Self::Retry => true,
            Self::DuringBackoff => policy.is_background,
            Self::WithoutStatus => policy.runs_without_status,
        }
    }
}

/// What a decision was made from.
pub(super) enum Basis {
    Caches,
    LiveRead,
    /// The caches, because the live read has failed.
    FailedRead(ObserveError),
}

impl Basis {
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Caches => "cache",
            Self::LiveRead => "live read",
            Self::FailedRead(_) => "cache, after a failed live read",
        }
    }

    /// Returns why a step that needs a live read must not run.
    fn objection(&self) -> Option<StepError> {
        match self {
            Self::LiveRead => None,
            Self::Caches => Some(StepError::conflict(
                "the step became due after it was decided",
            )),
            Self::FailedRead(error) => {
                let why = format!("the operator must first read {error}");
                let status = Status::failure(&why, "ServiceUnavailable").with_code(503);
                Some(kube::Error::Api(status.boxed()).into())
            }
        }
    }
}

/// Returns whether this attempt would run a step that needs a live read.
pub(super) fn needs_live_read<S: ReconcileStep>(
    memory: &Memory,
    uid: &str,
    decision: &Decision<S>,
    attempt: Attempt,
) -> bool {
    let refused = retry::recently_refused(memory, uid, decision.steps());
    let mut steps = decision.steps().iter();
    steps.any(|it| {
        decision.needs_live_read(it) && attempt.runs(it.policy()) && !refused.contains(it)
    })
}

pub(super) struct Executed {
    /// Set if a step has failed or was rejected, which ends the reconcile for this time.
    pub interrupted_for: Option<Duration>,
    /// Set if a step that blocks nothing is still to be done.
    pub requeue_after: Option<Duration>,
    /// The status reports a failed step.
    pub has_reported_failure: bool,
}

pub(super) async fn execute<K: Reconciler>(
    run: &mut Run<'_, K>,
    view: &K::View,
    decision: &Decision<K::Step>,
    attempt: Attempt,
    basis: &Basis,
) -> Result<Executed, StepError> {
    let ctx = run.ctx;
    let memory = &ctx.observer.memory;
    let uid = run.object.uid().unwrap_or_default();
    let refused = retry::recently_refused(memory, &uid, decision.steps());
    let mut requeue_after = refused.first().map(|_| AFTER_HARMLESS_FAILURE);
    let mut failure = None;
    let mut is_rejected = false;
    let mut events = StepReporter::new(ctx, view);
    for step in decision.steps() {
        let policy = decision.policy(step);
        let is_blocked = failure.is_some() && !policy.runs_after_failure;
        if is_blocked || !attempt.runs(policy) || refused.contains(step) {
            continue;
        }
        if is_rejected && !policy.runs_after_rejection {
            break;
        }
        let objection = basis.objection().filter(|_| policy.needs_live_read);
        let namespace = ObjectKey::of(&run.object).namespace;
        let target = run.object.target(step);
        let change =
            target.and_then(|(kind, name)| Change::of(&ctx.observer.caches, kind, namespace, name));
        let result = match objection {
            Some(objection) => Err(objection),
            None => run.object.execute(ctx, view, step).await,
        };
        ctx.record_write(run.object.meta());
        if let Some(change) = change.filter(|_| result.is_ok()) {
            change.record(memory, &uid);
        }
        events.step(&run.object, policy, &result).await;
        match result {
            Err(error) if policy.is_background && error.is_refusal() => {
                retry::record_refusal(memory, &uid, step, &error);
                requeue_after = Some(AFTER_REJECTION);
            }
            Err(_) if policy.is_background => {
                requeue_after = requeue_after.or(Some(AFTER_HARMLESS_FAILURE));
            }
            Err(error) if error.is_remembered_rejection() => is_rejected = true,
            Err(error) if failure.is_none() => {
                if error.is_fault() {
                    let status = retry::record_failure(memory, &uid, decision, step, &error);
                    // During a retry, the object has stayed in the phase of the failure.
                    if attempt == Attempt::First {
                        run.enter_phase(decision.status());
                    }
                    run.record(view, &status).await?;
                }
                failure = Some((policy, error));
            }
            // Later failures are retried together with the first.
            _ => {}
        }
    }
    events.flush(&run.object).await;
    let has_reported_failure = failure.as_ref().is_some_and(|(_, it)| it.is_fault());
    let backoff = failure.map(|(policy, error)| {
        let backoff = retry::back_off(ctx, K::KIND, run.object.meta(), &error.into());
        policy.retry_after(backoff, decision.requeue())
    });
    Ok(Executed {
        interrupted_for: backoff.or(is_rejected.then_some(AFTER_REJECTION)),
        requeue_after,
        has_reported_failure,
    })
}
