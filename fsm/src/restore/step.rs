//! What the operator may do to a restore, one write at a time. Only the Job writes records.

use super::observation::Outcome;
use crate::reconcile::{HasRules, Rules};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Records the result on the object, so that it outlasts the Job.
    Note(Outcome),
    /// Creates the Job.
    Apply,
    /// Deletes the Job of an earlier spec.
    Delete { uid: String },
}

impl Step {
    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Note(_) => "Note",
            Self::Apply => "Apply",
            Self::Delete { .. } => "Delete",
        }
    }
}

impl HasRules for Step {
    fn rules(&self) -> Rules {
        Rules {
            // A result is lost with its Job.
            runs_first: matches!(self, Self::Note(_)),
            needs_live_read: !matches!(self, Self::Note(_)),
            ..Rules::named(self.name())
        }
    }
}
