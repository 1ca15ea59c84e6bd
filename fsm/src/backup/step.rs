//! What the operator may do to a backup, one write at a time. Only Jobs write to the archive, and the
//! archive is never deleted.

use super::observation::{Object, Success};
use crate::reconcile::{HasRules, Rules};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Records a success on the object. Otherwise the success would be forgotten when its Job is deleted,
    /// and a one-time backup would run again.
    Note(Success),
    /// Creates the object, or updates it to the desired one.
    Apply(Object),
    /// Deletes a CronJob that is no longer desired, or a Job whose spec was changed before it
    /// succeeded.
    Delete { object: Object, uid: String },
}

impl Step {
    /// The name in metrics and messages.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Note(_) => "Note",
            Self::Apply(_) => "Apply",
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
