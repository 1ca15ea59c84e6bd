//! Ends the Jobs that cannot end by themselves, and says whether a failed one tries again.
//!
//! Kubernetes judges a Job by all containers of its pod. So an injected sidecar that never exits keeps
//! the Job from completing, and from retrying.

use crate::reconcile::JobStep;
use crate::status::{Finding, Reason};

/// What the Jobs of one object have besides their results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Jobs {
    pub held: Vec<Held>,
    /// Whether the Job of the last failed attempt makes another. `None`: no attempt has failed.
    pub retries: Option<bool>,
    /// The name and the uid of a Job that has failed, and makes no further attempt.
    pub exhausted: Option<(String, String)>,
}

/// An attempt whose own container has exited, while another one has not, or has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Held {
    Failed {
        pod: String,
        uid: String,
    },
    /// `is_record`: the Job is read later, so it must stay.
    Succeeded {
        job: String,
        uid: String,
        is_record: bool,
    },
}

impl Jobs {
    /// A result is lost with its pod, and the work would then be repeated. So a Job that has succeeded
    /// ends only once its result `is_stored`.
    pub(crate) fn steps(&self, is_stored: bool) -> impl Iterator<Item = JobStep> {
        let step = move |held: &Held| match held.clone() {
            Held::Failed { pod, uid } => Some(JobStep::StopAttempt { pod, uid }),
            Held::Succeeded { .. } if !is_stored => None,
            Held::Succeeded {
                job,
                uid,
                is_record: true,
            } => Some(JobStep::SuspendJob { job, uid }),
            Held::Succeeded { job, uid, .. } => Some(JobStep::DeleteJob { job, uid }),
        };
        self.held.iter().filter_map(step)
    }

    /// Returns the `cause` of a failed attempt together with what follows it. Any other cause stays as it is.
    pub(crate) fn with_next_attempt(&self, cause: Finding, is_scheduled: bool) -> Finding {
        let has_failed = matches!(
            cause.reason(),
            Reason::BackupFailed | Reason::RestoreFailed | Reason::OutOfMemory
        );
        let followed_by = |next| Finding::new(cause.reason(), format!("{}; {next}", cause.text()));
        match self.retries.filter(|_| has_failed) {
            None => cause,
            Some(true) => followed_by("another attempt follows"),
            Some(false) if is_scheduled => {
                followed_by("the next attempt is the next scheduled run")
            }
            Some(false) => followed_by("no further attempt follows").needing_user_action(),
        }
    }
}
