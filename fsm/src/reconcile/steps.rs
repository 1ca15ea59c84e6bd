//! The steps of a decision, and the rules by which the operator runs each.

use std::fmt::Debug;
use std::time::Duration;

use crate::status::Reason;

/// How a step runs. By default it runs in its turn after the status is written, and its failure ends the
/// reconcile and begins a back-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent rules")]
pub struct StepPolicy {
    /// The name in metrics, Events and messages. It is that of the variant, unless users know the step by another.
    pub name: &'static str,
    /// The reason that reports its failure.
    pub failure: Reason,
    /// It runs before the steps without this rule.
    pub runs_first: bool,
    /// Its failure changes no phase and holds back no other step, and it runs during their back-off.
    pub is_background: bool,
    /// It records what would be lost with a pod, so it runs even if the status cannot be written.
    pub runs_without_status: bool,
    /// It still runs after an earlier step has failed, and its own back-off delays no poll.
    pub runs_after_failure: bool,
    /// It still runs after an earlier step was rejected. If not, the later steps are skipped too.
    pub runs_after_rejection: bool,
    /// It must be decided from the API server's state, and not from caches. Only a step that deletes and
    /// stops nothing may opt out.
    pub needs_live_read: bool,
    /// It fails if the object was stale, as the write of the status would.
    pub detects_stale_object: bool,
    /// It only keeps a record, and is safe for a stale object. If all steps have this rule, the status is written after
    /// them. So the status needs no second write for its copy of the record, and a crash cannot skip a step that is
    /// decided only until the status changes.
    pub precedes_status: bool,
    pub removes_finalizer: bool,
    /// Its success is logged. A failure always is.
    pub reports_success: bool,
    /// A success that is logged also gets an Event. The operator's bookkeeping gets none, unless it fails.
    pub has_event: bool,
}

impl StepPolicy {
    pub(crate) fn named(step: impl Into<&'static str>) -> Self {
        Self {
            name: step.into(),
            failure: Reason::StepFailed,
            runs_first: false,
            is_background: false,
            runs_without_status: false,
            runs_after_failure: false,
            runs_after_rejection: false,
            needs_live_read: true,
            detects_stale_object: false,
            precedes_status: false,
            removes_finalizer: false,
            reports_success: true,
            has_event: true,
        }
    }

    /// The rules of a step whose failure must block nothing.
    pub(crate) fn background(step: impl Into<&'static str>) -> Self {
        Self {
            runs_first: true,
            is_background: true,
            ..Self::named(step)
        }
    }

    /// Returns when to reconcile again while this step backs off. `requeue` is that of its decision.
    pub fn retry_after(&self, backoff: Duration, requeue: Option<Duration>) -> Duration {
        let poll = requeue.filter(|it| self.runs_after_failure && !it.is_zero());
        poll.map_or(backoff, |poll| poll.min(backoff))
    }
}

pub trait ReconcileStep: Clone + Debug + PartialEq {
    fn policy(&self) -> StepPolicy;

    fn name(&self) -> &'static str {
        self.policy().name
    }

    /// Identifies the step with its arguments, so that the operator can remember a refusal of any kind's step.
    fn id(&self) -> String {
        format!("{self:?}")
    }
}

/// The steps that end the Jobs of any kind. They run in the background.
#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum JobStep {
    /// Stops the other containers of a pod whose attempt has failed, so that its Job can retry.
    StopAttempt { pod: String, uid: String },
    /// Deletes a Job whose work is done and stored.
    DeleteJob { job: String, uid: String },
    /// Records on a Job that its work is done, and suspends it, which removes its pod.
    SuspendJob { job: String, uid: String },
}
