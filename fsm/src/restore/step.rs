//! What the operator may do to a restore, one write at a time. Only the Job writes records.

use super::observation::Outcome;
use crate::reconcile::{JobStep, ReconcileStep, StepPolicy};

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum Step {
    /// Records the result on the object, so that it outlasts the Job.
    #[strum(serialize = "Note")]
    RecordResult(Outcome),
    /// Creates the Job.
    Apply,
    /// Deletes the Job of an earlier spec.
    Delete { uid: String },
    #[strum(transparent)]
    Job(JobStep),
}

impl ReconcileStep for Step {
    fn policy(&self) -> StepPolicy {
        match self {
            // A result is lost with its Job.
            Self::RecordResult(_) => StepPolicy {
                runs_first: true,
                needs_live_read: false,
                ..StepPolicy::named(self)
            },
            Self::Apply | Self::Delete { .. } => StepPolicy::named(self),
            Self::Job(_) => StepPolicy::background(self),
        }
    }
}
