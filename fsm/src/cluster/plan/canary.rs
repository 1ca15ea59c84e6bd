//! Creates the canary topic, and records the results of its probes.

use super::storage::recovery;
use crate::cluster::facts::canary::{Canary, State, Topic};
use crate::cluster::facts::{Observation, Operations};
use crate::cluster::step::Step;

/// Returns the canary topic's steps, which run before the steps in `others`.
pub fn steps(
    observed: &Observation,
    operations: &Operations,
    canary: &Canary,
    others: &[Step],
) -> Vec<Step> {
    let Some(probe) = canary
        .probe
        .as_ref()
        .filter(|_| observed.finalizer && !observed.paused)
    else {
        return Vec::new();
    };
    let state = canary.state();
    // Recreating the topic would hide a data loss, and a failed creation must not block a repair.
    let creates = matches!(probe.topic, Topic::Missing | Topic::Deleted)
        && state.lost_at.is_none()
        && state.refusal.is_none()
        && others.is_empty();
    let create = creates.then(|| Step::CreateCanary {
        container: probe.container.clone(),
    });
    let state = State {
        created: state.created || creates,
        replaced_pod: recovery::replaced_pod(observed, operations.disk.as_ref(), canary),
        ..state
    };
    // Record after creating, because a recorded topic that is missing counts as a data loss.
    let record = (state != canary.recorded).then_some(Step::RecordCanary(state));
    create.into_iter().chain(record).collect()
}
