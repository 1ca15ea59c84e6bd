//! What the operator may do to a backup, one write at a time. Only Jobs write to the archive, and the
//! archive is never deleted.

use super::observation::{Object, Success};
use crate::reconcile::{JobStep, ReconcileStep, StepPolicy};

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum Step {
    /// Records a success on the object. Otherwise the success would be forgotten when its Job is deleted,
    /// and a one-time backup would run again.
    #[strum(serialize = "Note")]
    RecordResult(Success),
    /// Creates the object, or updates it to the desired one.
    Apply(Object),
    /// Deletes a CronJob that is no longer desired, or a Job whose spec was changed before it
    /// succeeded.
    Delete { object: Object, uid: String },
    /// Tells a backup's pod that it is no copy, and so may rewrite the history of its archive.
    #[strum(serialize = "VouchForPod")]
    AuthorizePod { pod: String, uid: String },
    /// Replaces a scheduled run that waits with an outdated pod template.
    ReplaceJob { job: String, uid: String },
    /// Suspends the objects of a backup whose spec cannot be applied, and changes nothing else.
    SuspendBackup,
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
            Self::Apply(_) | Self::Delete { .. } => StepPolicy::named(self),
            Self::AuthorizePod { .. } => StepPolicy {
                needs_live_read: false,
                reports_success: false,
                ..StepPolicy::background(self)
            },
            Self::ReplaceJob { .. } | Self::SuspendBackup | Self::Job(_) => {
                StepPolicy::background(self)
            }
        }
    }
}
