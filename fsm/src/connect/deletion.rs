//! Deletion of a connect: its workers stop before the finalizer is removed.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::observation::{Observation, Worker};
use super::step::Step;
use crate::phase::Phase;
use crate::reconcile::Intent;
use crate::status::{Cause, Reason};

/// How long a deletion waits for workers that do not stop, for example on a lost node.
pub const RELEASE_AFTER: Duration = Duration::from_mins(2);
/// The requeue delay while workers stop.
const STOPPING_RETRY: Duration = Duration::from_secs(2);

pub(super) fn intent(observed: &Observation, requested_at: DateTime<Utc>) -> Intent<Step> {
    if !observed.finalizer {
        return deleting("nothing is left for the operator to do");
    }
    let existing: Vec<&Worker> = observed
        .spec
        .workers
        .iter()
        .filter(|worker| worker.exists())
        .collect();
    let steps: Vec<Step> = existing
        .iter()
        .filter_map(|worker| Step::delete(worker))
        .collect();
    if !steps.is_empty() {
        return deleting("workers are being stopped")
            .with_steps(steps)
            .requeue_after(STOPPING_RETRY);
    }
    if existing.is_empty() {
        return deleting("workers stopped").with_steps([Step::RemoveFinalizer]);
    }
    let waited = (observed.meta.now - requested_at).to_std();
    if waited.unwrap_or_default() >= RELEASE_AFTER {
        return deleting("workers did not stop in time; removing the finalizer anyway")
            .with_steps([Step::RemoveFinalizer]);
    }
    deleting("workers are still stopping")
        .blocked_by(existing.into_iter().map(blocked_by))
        .requeue_after(STOPPING_RETRY)
}

pub(super) fn orphaning(observed: &Observation) -> Intent<Step> {
    deleting("the workers are orphaned, and stay")
        .with_steps(observed.finalizer.then_some(Step::RemoveFinalizer))
}

fn blocked_by(worker: &Worker) -> Cause {
    Cause {
        reason: Reason::WaitingForDeletion,
        on: Some(worker.index.to_string()),
        message: format!("worker {} is still stopping", worker.index),
    }
}

fn deleting(message: &str) -> Intent<Step> {
    Intent::new(Phase::Terminating, Reason::Deleting, message)
}
