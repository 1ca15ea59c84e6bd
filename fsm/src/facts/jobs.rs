//! Ends the Jobs that cannot end by themselves, and says whether a failed one tries again.
//!
//! Kubernetes judges a Job by all containers of its pod. So an injected sidecar that never exits keeps
//! the Job from completing, and from retrying.

use crate::decision::{ConditionType, Decision};
use crate::later::{Additions, Step};
use crate::reason::Reason;

/// What the Jobs of one object have besides their results.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Jobs {
    pub held: Vec<Held>,
    /// Whether the Job of the last failed attempt makes another. `None`: no attempt has failed.
    pub retries: Option<bool>,
}

/// An attempt whose own container has exited, while another one has not, or has failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    pub(crate) fn additions(&self, is_stored: bool) -> Additions {
        let step = |held: &Held| match held.clone() {
            Held::Failed { pod, uid } => Some(Step::StopAttempt { pod, uid }),
            Held::Succeeded { .. } if !is_stored => None,
            Held::Succeeded {
                job,
                uid,
                is_record: true,
            } => Some(Step::SuspendJob { job, uid }),
            Held::Succeeded { job, uid, .. } => Some(Step::DeleteJob { job, uid }),
        };
        Additions {
            steps: self.held.iter().filter_map(step).collect(),
            ..Additions::default()
        }
    }

    /// Adds to the report of a failed attempt what follows it.
    pub(crate) fn report<S>(&self, mut decision: Decision<S>, is_scheduled: bool) -> Decision<S> {
        let reason = decision.reason;
        let has_failed = matches!(
            reason,
            Reason::BackupFailed | Reason::RestoreFailed | Reason::OutOfMemory
        );
        let Some(retries) = self.retries.filter(|_| has_failed) else {
            return decision;
        };
        decision.message.push_str(match (retries, is_scheduled) {
            (true, _) => "; another attempt follows",
            (false, true) => "; the next attempt is the next scheduled run",
            (false, false) => "; no further attempt follows",
        });
        if retries || is_scheduled {
            return decision;
        }
        let message = format!("{}. {}", decision.message, reason.remedy());
        decision.with_condition(ConditionType::Stalled, true, reason, message)
    }
}
