//! What the operator may do to a user, one write at a time.

use crate::reconcile::{ReconcileStep, StepPolicy};

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum Step {
    AddFinalizer,
    /// Creates or repairs the Secret.
    Apply,
    /// Stores the next password beside the current one.
    StagePassword,
    /// Makes the next password the current one.
    PromotePassword,
    /// Ends the previous password.
    ExpirePassword,
    RemoveFinalizer,
    /// Replaces all passwords by a new one.
    RevokePasswords,
}

impl ReconcileStep for Step {
    fn policy(&self) -> StepPolicy {
        StepPolicy {
            // A stale cache may show the previous request, and a second rotation would end a password in use.
            // The other steps can be a part of ending a login or a password, and repeating them does no harm.
            needs_live_read: match self {
                Self::StagePassword | Self::RevokePasswords => true,
                Self::AddFinalizer
                | Self::Apply
                | Self::PromotePassword
                | Self::ExpirePassword
                | Self::RemoveFinalizer => false,
            },
            has_event: !matches!(self, Self::AddFinalizer | Self::RemoveFinalizer),
            removes_finalizer: *self == Self::RemoveFinalizer,
            ..StepPolicy::named(self)
        }
    }
}
