//! Creates the canary topic, and records the results of its probes.

use super::rollout::io_error;
use crate::cluster::observation::canary::{State, Topic};
use crate::cluster::observation::{Observation, Recovery};
use crate::cluster::step::Step;
use crate::facts::Pod;

/// Returns the canary topic's step, which runs before the steps in `others`.
pub(crate) fn step(observed: &Observation, others: &[Step]) -> Option<Step> {
    let canary = &observed.recovery.canary;
    // A restored pod may run before the adoption. Its probe must not replace the earlier cluster's record.
    if let Some(earlier) = &canary.inheritable {
        return inherit(earlier, others);
    }
    if !observed.finalizer || observed.spec.paused {
        return None;
    }
    let Some(probe) = &canary.probe else {
        return while_down(observed);
    };
    if let Some(step) = after_confirmation(observed) {
        return Some(step);
    }
    let state = State {
        replaced_pod: io_error::replaced_pod(observed),
        ..canary.state()
    };
    if is_creation_due(observed, &probe.topic, &state) {
        return Some(Step::CreateCanary {
            container: probe.container.clone(),
            state: Box::new(State {
                created: true,
                inherited_from: None,
                // A new topic can begin at a lower offset.
                end: None,
                volume: state.volume.or_else(|| canary.volume.clone()),
                ..state
            }),
        });
    }
    (state != canary.recorded).then(|| {
        let end = state.end.max(canary.ends.written);
        Step::RecordCanary(State { end, ..state })
    })
}

/// No other step delays the creation, because a step that keeps failing would leave the volume unguarded.
fn is_creation_due(observed: &Observation, topic: &Topic, state: &State) -> bool {
    let Recovery {
        canary, rebuild, ..
    } = &observed.recovery;
    let lacks_own = match topic {
        Topic::Missing | Topic::Deleted => canary.recovered_suffix().is_none(),
        Topic::Found => state.inherited_from.is_some(),
        Topic::Unknown { .. } => false,
    };
    let would_hide_loss = state.lost_at.is_some() || rebuild.stage.lacks_volume();
    // A creation that fails records nothing, but the replacement of a pod must be recorded before it happens.
    let may_fail = state.refusal.is_some() || state.replaced_pod != canary.recorded.replaced_pod;
    lacks_own && !would_hide_loss && !may_fail
}

/// Accepts the volume that the broker has now, once a person has confirmed that the canary is gone.
fn after_confirmation(observed: &Observation) -> Option<Step> {
    let meta = &observed.meta;
    let loss_id = observed.recovery.canary.state().loss_id(meta)?;
    meta.is_confirmed(&loss_id)
        .then(|| Step::RecordCanary(State::of_new_volume(meta.now)))
}

/// Saves what the next probe needs if the operator restarts before the broker does.
pub(crate) fn while_down(observed: &Observation) -> Option<Step> {
    let canary = &observed.recovery.canary;
    let pod = observed.pod(0);
    if !canary.recorded.created || observed.spec.paused || pod.is_some_and(Pod::is_up) {
        return None;
    }
    if let Some(step) = after_confirmation(observed) {
        return Some(step);
    }
    let state = State {
        end: canary.recorded.end.max(canary.ends.durable()),
        is_recovering: canary.recorded.is_recovering || canary.is_recovery_requested,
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
