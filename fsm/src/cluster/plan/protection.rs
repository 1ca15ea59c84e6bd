//! Keeps an empty broker from starting in place of a single broker's lost volume.
//!
//! The StatefulSet creates only placeholder claims, so no broker starts without the operator. The operator creates
//! a real claim only at [`Stage::Off`], which ends as soon as a broker may have served.

use super::restore::BROKER;
use crate::cluster::observation::rebuild::{Stage, is_placeholder};
use crate::cluster::observation::{Observation, canary};
use crate::cluster::step::Step;
use crate::facts::{Claim, Pod, Presence};
use crate::phase::Phase;

/// Returns the step that records the stage, or that gives the StatefulSet the right claim template.
pub(crate) fn step(observed: &Observation) -> Option<Step> {
    record_stage(observed).or_else(|| replace_stateful_set(observed))
}

/// Returns the step that must precede a stop. Afterwards no pod would show whether a broker has used the volume.
pub(crate) fn before_stop(observed: &Observation) -> Option<Step> {
    let rebuild = &observed.recovery.rebuild;
    let is_due = rebuild.creates_placeholders && rebuild.stage == Stage::Off;
    (is_due && stage(observed) == Stage::Protected).then_some(Step::RecordRebuild(Stage::Protected))
}

/// Whether the write that records this state of the canary also records [`Stage::Protected`].
pub fn begins_with_canary(observed: &Observation, state: &canary::State) -> bool {
    let rebuild = &observed.recovery.rebuild;
    state.created
        && rebuild.is_for_single_broker()
        && rebuild.stage == Stage::Off
        && has_volume(observed)
}

/// The stage that the cluster has reached, although it may not be recorded yet.
pub(super) fn stage(observed: &Observation) -> Stage {
    let rebuild = &observed.recovery.rebuild;
    let awaits_claim = rebuild.creates_placeholders || observed.objects.stateful_set.is_none();
    match rebuild.stage {
        _ if !rebuild.is_for_single_broker() => Stage::Off,
        Stage::Off if has_volume(observed) && awaits_first_broker(observed) => Stage::Off,
        // This includes a volume that a user has recovered, which takes precedence over a rebuild.
        _ if has_volume(observed) => Stage::Protected,
        // The first claim is gone, and a broker may have served from it while the operator was down.
        Stage::Off if awaits_claim && !is_unused(observed) => Stage::Protected,
        stage => stage,
    }
}

/// The claim of the broker, unless it is a placeholder.
pub(super) fn volume(observed: &Observation) -> Option<&Claim> {
    observed
        .claim(BROKER)
        .filter(|claim| !is_placeholder(claim))
}

/// The pod refuses its volume, and the cluster still remembers another one.
pub(crate) fn is_blank(observed: &Observation) -> bool {
    observed.recovery.rebuild.is_blank && observed.recovery.canary.recorded.created
}

/// Until the first claim is bound there is nothing to protect, and its settings can still be corrected.
fn has_volume(observed: &Observation) -> bool {
    let is_first = observed.recovery.rebuild.stage == Stage::Off;
    volume(observed).is_some_and(|claim| !claim.deleting && (claim.bound || !is_first))
        && observed.recovery.restore.is_none()
        && !is_blank(observed)
}

/// Whether the record of a new volume can wait for that of the canary, which saves a write. The claim template
/// protects the volume meanwhile.
fn awaits_first_broker(observed: &Observation) -> bool {
    let rebuild = &observed.recovery.rebuild;
    let has_records = rebuild.is_restored
        || observed.spec.adopt_volumes
        || observed.recovery.canary.recorded.created;
    let has_real_template =
        observed.objects.stateful_set.is_some() && !rebuild.creates_placeholders;
    let is_starting = observed.meta.last_phase == Some(Phase::Provisioning)
        && !observed.spec.stopped
        && observed
            .objects
            .lasting_set()
            .is_some_and(|it| it.replicas > 0);
    !has_records && !has_real_template && (is_starting || is_unused(observed))
}

/// Whether it is known that no broker has served from the first volume. A missing canary does not prove that,
/// because the operator may have been down or paused.
fn is_unused(observed: &Observation) -> bool {
    if observed.recovery.canary.recorded.created {
        return false;
    }
    if volume(observed).is_some_and(|claim| !claim.bound || !claim.ours) {
        return true;
    }
    let pod = observed.pod(BROKER);
    if pod.and_then(Pod::has_started) == Some(true) {
        return false;
    }
    // The operator stops or deletes the StatefulSet of a used volume only after it has recorded the next stage.
    observed.objects.lasting_set().is_none_or(|set| {
        let is_stopped = set.replicas == 0 && observed.meta.last_phase == Some(Phase::Pending);
        let has_first_pod =
            observed.recovery.rebuild.is_first_pod && pod.and_then(Pod::has_started) == Some(false);
        is_stopped || has_first_pod
    })
}

fn record_stage(observed: &Observation) -> Option<Step> {
    let (rebuild, stage) = (&observed.recovery.rebuild, stage(observed));
    // Clear the rebuild request, because a leftover one would approve the next rebuild in advance.
    let is_outdated =
        rebuild.requested || (rebuild.unrecorded_bytes.is_some() && stage != Stage::Off);
    let is_due =
        stage != rebuild.stage || (is_outdated && (has_volume(observed) || is_blank(observed)));
    is_due.then_some(Step::RecordRebuild(stage))
}

/// The claim template is immutable. It is wrong in a StatefulSet of release 0.1, and after an edit that gives a
/// single broker a version that clusters.
fn replace_stateful_set(observed: &Observation) -> Option<Step> {
    let rebuild = &observed.recovery.rebuild;
    // Brokers that are stopped must not start with the new StatefulSet.
    let set = observed
        .objects
        .lasting_set()
        .filter(|it| it.replicas > 0)?;
    let is_wrong = if rebuild.is_for_single_broker() {
        !rebuild.creates_placeholders && has_volume(observed)
    } else {
        rebuild.creates_placeholders && volume(observed).is_some_and(|it| !it.deleting)
    };
    // The brokers run without a refused object, so the protection must not wait for it.
    let is_applied = observed.objects.compared.iter().all(|(object, presence)| {
        object.is_external_access()
            || matches!(presence, Presence::Current | Presence::Refused { .. })
    });
    let uid = || set.uid.clone();
    (is_wrong && is_applied && rebuild.refused_replacement.is_none())
        .then(|| Step::OrphanStatefulSet { uid: uid() })
}
