//! Chooses between operations, in this order of precedence: stop, storage correction, rebuild, spec change,
//! replacement of an expired certificate, pod resize.

use chrono::{DateTime, Utc};

use super::conditions;
use super::refusals;
use super::spec::{self, toward};
use crate::cluster::deleted_claims::records_at_risk;
use crate::cluster::facts::rebuild::{Rebuild, is_placeholder};
use crate::cluster::facts::{Admission, Observation, Operations, Presence};
use crate::cluster::plan::storage::Policy;
use crate::cluster::plan::{Plan, lost_node, objects, rebuild, resize, rollout, storage};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::phase::Phase;
use crate::reason::Reason;
use crate::reconcile::Intent;
use crate::status::Finding;

/// Returns the next steps, with the conditions of the spec.
pub fn intent(
    observed: &Observation,
    operations: &Operations,
    policy: &Policy,
    now: DateTime<Utc>,
) -> Intent<Step> {
    let chosen = choose(observed, operations, policy, now);
    if observed.deletion.is_some() {
        return chosen;
    }
    // A stopped cluster needs no renewed certificate, so that is not polled.
    let rests = chosen.reason() == Reason::Stopped && observed.admission == Admission::Accepted;
    let polls = chosen
        .requeue
        .into_iter()
        .chain(conditions::look_again(observed).filter(|_| !rests));
    let of_guard = |it| refusals::of_guard(it, observed, operations);
    let intent = Intent {
        cause: of_guard(chosen.cause),
        blocked_by: chosen.blocked_by.into_iter().map(of_guard).collect(),
        requeue: polls.min(),
        ..chosen
    };
    intent.with_findings(conditions::of_spec(observed, operations, policy))
}

fn choose(
    observed: &Observation,
    operations: &Operations,
    policy: &Policy,
    now: DateTime<Utc>,
) -> Intent<Step> {
    let by_spec = spec::intent(observed, operations, policy, now);
    // No operation may stop a broker whose claim is terminating: the volume would be deleted.
    if observed.deletion.is_some()
        || matches!(observed.admission, Admission::Refused(_))
        || records_at_risk(observed).is_some()
    {
        return by_spec;
    }
    if operations.stopped
        && let Some(stopped) = stop(observed, policy)
    {
        return stopped;
    }
    let correction = storage::correction::plan(observed, operations);
    if let Some(correcting) = follow(observed, Phase::waiting(observed.recorded), correction) {
        return correcting;
    }
    if let Some(rebuilding) = rebuild(observed, operations, &by_spec) {
        return rebuilding;
    }
    if observed.paused {
        let has_changes = by_spec.reason() != Reason::AsWanted;
        return paused(observed, operations, has_changes, policy, now).unwrap_or(by_spec);
    }
    // An upgrade ends only when its last object is written.
    let restarts_nothing = operations.same_template && observed.recorded != Some(Phase::Upgrading);
    if by_spec.phase == Phase::Upgrading && by_spec.reason() == Reason::Applying && restarts_nothing
    {
        // The cluster stays Ready if it is so once the objects are written, so that its topics stay Ready.
        let afterwards = spec::intent(&with_objects_applied(observed), operations, policy, now);
        if afterwards.phase == Phase::Ready {
            return Intent {
                phase: Phase::Ready,
                ..by_spec
            };
        }
    }
    replace_expired(observed, operations, &by_spec)
        .unwrap_or_else(|| resize(observed, operations, by_spec))
}

fn replace_expired(
    observed: &Observation,
    operations: &Operations,
    by_spec: &Intent<Step>,
) -> Option<Intent<Step>> {
    // A pod restarts with the live template, so that must be written first.
    if operations.tls.expired_pods.is_empty()
        || !objects::leave_brokers_alone(observed, &by_spec.steps)
    {
        return None;
    }
    let plan = rollout::replace_expired(observed, &operations.tls);
    follow(
        observed,
        Phase::Upgrading.if_served(observed.recorded),
        plan,
    )
}

/// A resize stops nothing, so it does not wait for a change that waits.
fn resize(observed: &Observation, operations: &Operations, by_spec: Intent<Step>) -> Intent<Step> {
    let phase = Phase::Upgrading.if_served(observed.recorded);
    let Some(resizing) = follow(observed, phase, resize::plan(observed, operations)) else {
        return by_spec;
    };
    let all_serve = (0..observed.replicas).all(|it| observed.is_available(it));
    if !by_spec.steps.is_empty() || !all_serve || !matches!(objects::plan(observed), Plan::Done) {
        return by_spec;
    }
    if by_spec.phase == Phase::Ready {
        return resizing;
    }
    by_spec
        .with_findings([Finding::note(resizing.reason(), resizing.cause.text())])
        .blocked_by(resizing.blocked_by)
        .with_steps(resizing.steps)
        .look_again_in(resizing.requeue)
}

/// Carries out a plan, unless it is done.
fn follow(observed: &Observation, phase: Phase, plan: Plan) -> Option<Intent<Step>> {
    let cause = plan.cause()?;
    Some(match plan {
        // A rejected request causes no watch event, so poll.
        Plan::Act { steps, .. } if !steps.is_empty() => {
            toward(observed, phase, cause, steps).look_again_in(retry::BROKERS)
        }
        Plan::Wait { on, look_again } => toward(observed, phase, cause, Vec::new())
            .blocked_by(on)
            .look_again_in(look_again),
        _ => toward(observed, phase, cause, Vec::new()),
    })
}

/// Stops all brokers at once, each within its grace period. `None`: other steps must run first.
fn stop(observed: &Observation, policy: &Policy) -> Option<Intent<Step>> {
    let has_pods = observed.brokers.iter().any(|broker| broker.pod.is_some());
    let mut expansion = Plan::Done;
    let steps = match &observed.stateful_set {
        // Only a new StatefulSet can stop the pods that the previous one orphaned.
        None if has_pods => return None,
        Some(set) if set.replicas > 0 && observed.paused => return None,
        None => Vec::new(),
        Some(_) if observed.paused => Vec::new(),
        Some(_) if !observed.finalizer => vec![Step::AddFinalizer],
        Some(set) if set.replicas > 0 => vec![Step::Scale {
            uid: set.uid.clone(),
            replicas: 0,
        }],
        Some(set) => match objects::plan(observed) {
            Plan::Act { steps, .. } => steps,
            Plan::Done if !has_pods => {
                expansion = storage::stopped::plan(observed, set, policy);
                Vec::new()
            }
            _ => Vec::new(),
        },
    };
    let state = if has_pods { "stopping" } else { "stopped" };
    let cause = Finding::new(
        Reason::Stopped,
        format!("the brokers are {state} and keep their volumes"),
    )
    .with_action("set spec.stopped to false to start them");
    if let Some(expanding) = follow(observed, Phase::Pending, expansion) {
        let result = Finding::note(expanding.reason(), expanding.cause.text());
        return Some(Intent { cause, ..expanding }.with_findings([result]));
    }
    let poll = steps.first().map(|_| retry::BROKERS);
    Some(toward(observed, Phase::Pending, cause, steps).look_again_in(poll))
}

fn rebuild(
    observed: &Observation,
    operations: &Operations,
    by_spec: &Intent<Step>,
) -> Option<Intent<Step>> {
    let rebuild = &operations.rebuild;
    if !observed.finalizer
        || (*rebuild == Rebuild::default() && !observed.claims().any(is_placeholder))
    {
        return None;
    }
    if let Some(plan) = lost_node::plan(observed, rebuild) {
        return follow(observed, Phase::Degraded, plan);
    }
    let plan = match rebuild::plan(observed, rebuild) {
        Plan::Done => Plan::Done,
        _ if observed.paused => Plan::wait(
            Reason::VolumeLost,
            "the volume claim of broker 0 is gone, and nothing is rebuilt while reconciliation is paused",
            None,
        ),
        plan => plan,
    };
    let rebuilding = follow(observed, Phase::Degraded, plan);
    let Some(step) = rebuild::protect(observed, rebuild).filter(|_| !observed.paused) else {
        return rebuilding;
    };
    let intent = match rebuilding {
        Some(rebuilding) => rebuilding,
        None if by_spec.reason() == Reason::AsWanted => Intent {
            // A change does not pass through Ready before its last step.
            phase: observed
                .recorded
                .filter(|it| it.is_change())
                .unwrap_or(by_spec.phase),
            cause: Finding::new(Reason::Applying, "applying storage.rebuild"),
            ..by_spec.clone()
        },
        None => by_spec.clone(),
    };
    Some(intent.postponed().with_steps([step]).progressing(true))
}

/// A paused cluster is Ready if its brokers are ready, even if changes are pending.
fn paused(
    observed: &Observation,
    operations: &Operations,
    has_changes: bool,
    policy: &Policy,
    now: DateTime<Utc>,
) -> Option<Intent<Step>> {
    let set = observed
        .stateful_set
        .as_ref()
        .filter(|set| set.replicas > 0)?;
    let mut running = with_objects_applied(observed);
    running.replicas = set.replicas;
    running.rebalance = false;
    running.storage_bytes = set.claim_bytes;
    running.auto_expand = None;
    running.windows.clear();
    for pod in running
        .brokers
        .iter_mut()
        .filter_map(|broker| broker.pod.as_mut())
    {
        if let Some(revision) = &set.update_revision {
            pod.revision.clone_from(revision);
        }
        pod.restart_asked = false;
    }
    let changes = if has_changes {
        ", and changes are not applied"
    } else {
        ""
    };
    let pause = Finding::new(Reason::Paused, format!("reconciliation is paused{changes}"));
    let intent = spec::intent(&running, operations, policy, now);
    (intent.phase == Phase::Ready).then(|| intent.with_findings([pause]))
}

fn with_objects_applied(observed: &Observation) -> Observation {
    let mut applied = observed.clone();
    applied.objects.retain(|(_, presence)| {
        !matches!(
            presence,
            Presence::Missing | Presence::Drifted | Presence::Surplus { .. }
        )
    });
    applied
}
