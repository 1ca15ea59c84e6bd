//! Creates the canary topic, and records the results of its probes.

use super::rollout::io_error;
use crate::cluster::observation::Observation;
use crate::cluster::observation::canary::{State, Topic};
use crate::cluster::step::Step;
use crate::facts::Pod;

/// Returns the canary topic's steps, which run before the steps in `others`.
pub(crate) fn steps(observed: &Observation, others: &[Step]) -> Vec<Step> {
    let canary = &observed.recovery.canary;
    // A restored pod may run before the adoption. Its probe must not replace the earlier cluster's record.
    if let Some(earlier) = &canary.inheritable {
        return Vec::from_iter(inherit(earlier, others));
    }
    if !observed.finalizer || observed.spec.paused {
        return Vec::new();
    }
    let Some(probe) = &canary.probe else {
        return Vec::from_iter(while_down(observed));
    };
    let state = canary.state();
    let lacks_own = match probe.topic {
        Topic::Missing | Topic::Deleted => true,
        Topic::Found => state.inherited_from.is_some(),
        Topic::Unknown { .. } => false,
    };
    // Recreating the topic would hide a data loss, and a failed creation must not block a repair.
    let creates =
        lacks_own && state.lost_at.is_none() && state.refusal.is_none() && others.is_empty();
    let create = creates.then(|| Step::CreateCanary {
        container: probe.container.clone(),
    });
    let state = State {
        created: state.created || creates,
        replaced_pod: io_error::replaced_pod(observed),
        inherited_from: state.inherited_from.filter(|_| !creates),
        // A new topic can begin at a lower offset.
        end: state.end.filter(|_| !creates),
        volume: state.volume.or(canary.volume.clone().filter(|_| creates)),
        ..state
    };
    // Record after creating, because a recorded topic that is missing counts as a data loss.
    let record = (state != canary.recorded).then(|| {
        let end = state.end.max(canary.ends.written.filter(|_| !creates));
        Step::RecordCanary(State { end, ..state })
    });
    create.into_iter().chain(record).collect()
}

/// Saves what the next probe needs if the operator restarts before the broker does.
pub(crate) fn while_down(observed: &Observation) -> Option<Step> {
    let canary = &observed.recovery.canary;
    let pod = observed.pod(0);
    if !canary.recorded.created || observed.spec.paused || pod.is_some_and(Pod::is_up) {
        return None;
    }
    let state = State {
        end: canary.recorded.end.max(canary.ends.durable()),
        is_recovering: canary.recorded.is_recovering || observed.recovery.request.is_some(),
        ..canary.recorded.clone()
    };
    (state != canary.recorded).then_some(Step::RecordCanary(state))
}

/// Records the canary before the adoption replaces the claim's label, which proves whose volume it was.
fn inherit(earlier: &str, others: &[Step]) -> Option<Step> {
    let adopts = others
        .iter()
        .any(|it| matches!(it, Step::AdoptVolume { .. }));
    adopts.then(|| {
        Step::RecordCanary(State {
            created: true,
            inherited_from: Some(earlier.to_owned()),
            ..State::default()
        })
    })
}
