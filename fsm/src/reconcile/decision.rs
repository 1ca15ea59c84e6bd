//! The result of a reconcile. Its phase and its steps are decided once, and can only be read.

use std::time::Duration;

use super::intent::Intent;
use super::steps::{ReconcileStep, StepPolicy};
use crate::phase::{Kind, Phase};
use crate::status::{Assessment, Finding, Reason, Status};

/// The status to write, and the steps to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<S> {
    status: Status,
    steps: Vec<S>,
    /// The steps that could do harm in general, but not in the observed state.
    harmless: Vec<S>,
    /// The steps that get an Event in general, but not in the observed state.
    unannounced: Vec<S>,
    requeue: Option<Duration>,
    /// It is still true after a step has failed.
    assessment: Assessment,
}

impl<S: ReconcileStep> Decision<S> {
    pub(crate) fn new(kind: Kind, last_phase: Option<Phase>, intent: Intent<S>) -> Self {
        let assessment = Assessment {
            kind,
            name: intent.name,
            last_phase,
            phase: intent.phase,
            cause: intent.cause,
            is_progressing: intent.is_progressing,
            has_steps: !intent.steps.is_empty(),
            findings: intent.findings,
            ignored: intent.ignored,
            blocked_by: intent.blocked_by,
            plan: intent.plan,
        };
        let status = Status::compose(&assessment, None);
        let mut steps = intent.background;
        steps.extend(intent.steps);
        steps.sort_by_key(|step| !step.policy().runs_first);
        Self {
            requeue: status
                .is_intermediate()
                .then_some(Duration::ZERO)
                .or(intent.requeue),
            status,
            steps,
            harmless: Vec::new(),
            unannounced: Vec::new(),
            assessment,
        }
    }

    /// Lets the steps that are harmless in the observed state run without a live read.
    pub(crate) fn with_harmless(mut self, is_harmless: impl Fn(&S) -> bool) -> Self {
        let harmless = self.steps.iter().filter(|it| is_harmless(it));
        self.harmless = harmless.cloned().collect();
        self
    }

    /// Leaves out the Events of the steps that tell a user nothing new in the observed state.
    pub(crate) fn without_events(mut self, is_routine: impl Fn(&S) -> bool) -> Self {
        let routine = self.steps.iter().filter(|it| is_routine(it));
        self.unannounced = routine.cloned().collect();
        self
    }

    /// Returns the rules by which one of the steps runs in the observed state.
    pub fn policy(&self, step: &S) -> StepPolicy {
        let policy = step.policy();
        StepPolicy {
            needs_live_read: self.needs_live_read(step),
            has_event: policy.has_event && !self.unannounced.contains(step),
            ..policy
        }
    }

    /// Whether the status is written after the steps.
    pub fn is_status_last(&self) -> bool {
        !self.steps.is_empty() && self.steps.iter().all(|it| it.policy().precedes_status)
    }

    /// Whether one of the steps may run only if this decision was made from the API server's state.
    pub fn needs_live_read(&self, step: &S) -> bool {
        step.policy().needs_live_read && !self.harmless.contains(step)
    }

    /// Returns the status to report from the failure of one of the steps until its next attempt.
    pub fn status_after_failure(&self, step: &S, error: &str) -> Status {
        let policy = step.policy();
        let failure = Finding::new(policy.failure, format!("{} failed: {error}", policy.name));
        let assessment = Assessment {
            last_phase: Some(self.status.phase()),
            ..self.assessment.clone()
        };
        Status::compose(&assessment, Some(&failure))
    }

    /// Whether the phase ends within this reconcile. Such a phase is counted, but not written to the status.
    pub fn is_transient(&self) -> bool {
        is_transient(self.assessment.kind, &self.steps, self.requeue)
    }
}

impl<S> Decision<S> {
    pub const fn status(&self) -> &Status {
        &self.status
    }

    /// What to do, in order.
    pub fn steps(&self) -> &[S] {
        &self.steps
    }

    /// When to reconcile again. `None`: a watch reports the next change.
    pub const fn requeue(&self) -> Option<Duration> {
        self.requeue
    }

    /// What was found besides the cause of the phase.
    pub fn findings(&self) -> &[Finding] {
        &self.assessment.findings
    }

    /// Whether the findings give the same status in another order. The property tests ask this.
    pub fn has_same_status_after(&self, reorder: impl FnOnce(&mut [Finding])) -> bool {
        let mut assessment = self.assessment.clone();
        reorder(&mut assessment.findings);
        Status::compose(&assessment, None) == self.status
    }
}

impl<S: ReconcileStep> Decision<S> {
    /// The decision for an object that cannot be deserialized.
    pub fn malformed(kind: Kind, last_phase: Option<Phase>, error: &str) -> Self {
        let refusal = Finding::new(Reason::Malformed, error);
        let intent = Intent::because(Phase::waiting(last_phase), refusal.clone())
            .with_findings([Finding::of_spec(Some(refusal))]);
        Self::new(kind, last_phase, intent)
    }

    /// The decision for an object whose reconcile panicked. The panic's own message is left out, because it
    /// may quote a Secret.
    pub fn panicked(kind: Kind, last_phase: Option<Phase>) -> Self {
        let message = "the operator panicked while it reconciled this object, and retries with back-off; report this bug with the operator's log";
        let intent = Intent::new(
            Phase::waiting(last_phase),
            Reason::ReconcilePanicked,
            message,
        );
        Self::new(kind, last_phase, intent)
    }
}

/// Only topics skip a write of the status, because there may be thousands. The observation may be stale, so
/// then the first step must detect that, before any request goes to a broker.
pub(crate) fn is_transient(
    kind: Kind,
    steps: &[impl ReconcileStep],
    requeue: Option<Duration>,
) -> bool {
    kind == Kind::Topic
        && match steps.first() {
            None => requeue == Some(Duration::ZERO),
            Some(first) => first.policy().detects_stale_object,
        }
}
