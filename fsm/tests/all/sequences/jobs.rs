//! The Jobs that an injected container keeps from ending.

use rivven_fsm::facts::{Held, Jobs};
use rivven_fsm::reconcile::JobStep;

use super::catalog::Property::{ResultsAreRecorded, RunsOnce};
use super::run::Checks;
use crate::common::values::text;

/// Holds a failed attempt, or a successful Job that is or is not read later.
pub fn hold(jobs: &mut Jobs, n: u32) {
    jobs.held = vec![match n {
        0 => Held::Failed {
            pod: text(),
            uid: text(),
        },
        _ => Held::Succeeded {
            job: text(),
            uid: text(),
            is_record: n.is_multiple_of(2),
        },
    }];
}

/// `is_stored`: the result would outlast the Job's pod.
pub fn end(jobs: &mut Jobs, step: &JobStep, is_stored: bool, checks: &mut Checks) {
    match (jobs.held.pop(), step) {
        (Some(Held::Failed { .. }), JobStep::StopAttempt { .. }) => {}
        (Some(Held::Succeeded { .. }), JobStep::SuspendJob { .. })
        | (
            Some(Held::Succeeded {
                is_record: false, ..
            }),
            JobStep::DeleteJob { .. },
        ) => {
            checks.require(ResultsAreRecorded, is_stored);
        }
        _ => checks.require(RunsOnce, false),
    }
}
