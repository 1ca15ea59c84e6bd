//! Chooses between the operations on a cluster and the change that its spec asks for.

use super::spec::{self, intent_for};
use crate::cluster::deleted_claims::records_at_risk;
use crate::cluster::observation::Observation;
use crate::cluster::observation::rebuild::{Rebuild, is_placeholder};
use crate::cluster::plan::rollout::{Priority, plan_restart};
use crate::cluster::plan::{
    Plan, PlanContext, lost_node, objects, protection, rebuild, resize, storage,
};
use crate::cluster::report::conditions;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::facts::{Admission, Presence};
use crate::phase::Phase;
use crate::reconcile::Intent;
use crate::status::{Finding, Reason};

/// Gets the intent of the spec, and returns one that replaces it. `None`: the next operation is asked.
type Operation = fn(&PlanContext<'_>, &Intent<Step>) -> Option<Intent<Step>>;

/// The operations in order of precedence. The first that returns an intent decides. If none does, the spec does.
const OPERATIONS: [Operation; 9] = [
    forbid_operations,
    stop,
    correct_storage,
    replace_first_claim,
    rebuild,
    pause,
    apply_without_restart,
    replace_expired,
    resize,
];

/// Returns the next steps, with the conditions of the spec.
pub(crate) fn intent(context: &PlanContext<'_>) -> Intent<Step> {
    let observed = context.observed;
    let by_spec = spec::intent(context);
    let chosen = OPERATIONS.iter().find_map(|it| it(context, &by_spec));
    let chosen = chosen.unwrap_or(by_spec);
    if observed.deletion.is_some() {
        return chosen;
    }
    // A stopped cluster needs no renewed certificate, so that is not polled.
    let rests =
        chosen.reason() == Reason::Stopped && observed.admission.outcome == Admission::Accepted;
    let polls = chosen
        .requeue
        .into_iter()
        .chain(conditions::requeue_after(observed).filter(|_| !rests));
    let intent = Intent {
        requeue: polls.min(),
        ..chosen
    };
    intent.with_findings(conditions::of_spec(context))
}

/// No operation runs during a deletion, without a spec, or while a stop would delete a terminating claim.
fn forbid_operations(context: &PlanContext<'_>, by_spec: &Intent<Step>) -> Option<Intent<Step>> {
    let observed = context.observed;
    let is_forbidden = observed.deletion.is_some()
        || matches!(observed.admission.outcome, Admission::Refused(_))
        || records_at_risk(observed).is_some();
    is_forbidden.then(|| by_spec.clone())
}

/// Stops all brokers at once, each within its grace period. `None`: other steps must run first.
fn stop(context: &PlanContext<'_>, _: &Intent<Step>) -> Option<Intent<Step>> {
    if !context.observed.spec.stopped {
        return None;
    }
    let observed = context.observed;
    let has_pods = observed.has_pods();
    let mut expansion = Plan::Done;
    let steps = match &observed.objects.stateful_set {
        // Only a new StatefulSet can stop the pods that the previous one orphaned.
        None if has_pods => return None,
        Some(set) if set.replicas > 0 && observed.spec.paused => return None,
        None => Vec::new(),
        Some(_) if observed.spec.paused => Vec::new(),
        Some(_) if !observed.finalizer => vec![Step::AddFinalizer],
        Some(set) if set.replicas > 0 => vec![set.scale(0)],
        Some(set) => match objects::plan(observed) {
            Plan::Act { steps, .. } => steps,
            Plan::Done if !has_pods => {
                expansion = storage::stopped::plan(context, set);
                Vec::new()
            }
            _ => Vec::new(),
        },
    };
    let may_record = observed.finalizer && !observed.spec.paused;
    let record = protection::before_stop(observed).filter(|_| may_record);
    let steps: Vec<Step> = record.into_iter().chain(steps).collect();
    let state = if has_pods { "stopping" } else { "stopped" };
    let cause = Finding::new(
        Reason::Stopped,
        format!("the brokers are {state} and keep their volumes"),
    )
    .with_action("set spec.stopped to false to start them");
    if let Some(expanding) = from_plan(observed, Phase::Pending, expansion) {
        let result = Finding::note(expanding.reason(), expanding.cause.text());
        return Some(Intent { cause, ..expanding }.with_findings([result]));
    }
    let poll = steps.first().map(|_| retry::BROKERS);
    Some(intent_for(observed, Phase::Pending, cause, steps).requeue_after(poll))
}

fn correct_storage(context: &PlanContext<'_>, _: &Intent<Step>) -> Option<Intent<Step>> {
    let phase = Phase::waiting(context.observed.meta.last_phase);
    from_plan(
        context.observed,
        phase,
        storage::correction::plan(context.observed),
    )
}

fn replace_first_claim(context: &PlanContext<'_>, _: &Intent<Step>) -> Option<Intent<Step>> {
    let observed = context.observed;
    if !observed.finalizer || observed.spec.paused || !rebuild::lacks_first_claim(observed) {
        return None;
    }
    let phase = Phase::waiting(observed.meta.last_phase);
    from_plan(observed, phase, rebuild::start_anew(observed))
}

fn rebuild(context: &PlanContext<'_>, by_spec: &Intent<Step>) -> Option<Intent<Step>> {
    let observed = context.observed;
    let rebuild = &observed.recovery.rebuild;
    if !observed.finalizer
        || (*rebuild == Rebuild::default() && !observed.claims().any(is_placeholder))
    {
        return None;
    }
    if let Some(plan) = lost_node::plan(observed) {
        return from_plan(observed, Phase::Degraded, plan);
    }
    let plan = match rebuild::plan(observed) {
        Plan::Done => Plan::Done,
        _ if observed.spec.paused => Plan::wait(
            Reason::VolumeLost,
            "the volume of broker 0 is lost, and nothing is rebuilt while reconciliation is paused",
            None,
        ),
        plan => plan,
    };
    let rebuilding = from_plan(observed, Phase::Degraded, plan);
    let Some(step) = protection::step(observed).filter(|_| !observed.spec.paused) else {
        return rebuilding;
    };
    let intent = match (rebuilding, &step) {
        (Some(rebuilding), _) => rebuilding.progressing(true),
        (None, Step::OrphanStatefulSet { .. }) => replacing(observed, by_spec).progressing(true),
        (None, _) => by_spec.clone(),
    };
    Some(intent.postponed().with_steps([step]))
}

fn replacing(observed: &Observation, by_spec: &Intent<Step>) -> Intent<Step> {
    if by_spec.reason() != Reason::AsWanted {
        return by_spec.clone();
    }
    // A change does not pass through Ready before its last step.
    let change = observed.meta.last_phase.filter(|it| it.is_change());
    Intent {
        phase: change.unwrap_or(by_spec.phase),
        cause: Finding::new(
            Reason::Applying,
            "the StatefulSet is replaced without a restart, because its claim template is immutable",
        ),
        ..by_spec.clone()
    }
}

/// The operations before this one report their state during a pause too, but return no step.
fn pause(context: &PlanContext<'_>, by_spec: &Intent<Step>) -> Option<Intent<Step>> {
    let is_paused = context.observed.spec.paused;
    is_paused.then(|| ready_while_paused(context, by_spec).unwrap_or_else(|| by_spec.clone()))
}

/// A paused cluster is Ready if its brokers are ready, even if changes are pending.
fn ready_while_paused(context: &PlanContext<'_>, by_spec: &Intent<Step>) -> Option<Intent<Step>> {
    let observed = context.observed;
    let set = observed
        .objects
        .stateful_set
        .as_ref()
        .filter(|set| set.replicas > 0)?;
    let mut running = with_objects_applied(observed);
    running.spec.replicas = set.replicas;
    running.spec.rebalance = false;
    running.spec.storage_bytes = observed.last_volume_bytes(set);
    running.spec.auto_expand = None;
    running.spec.windows.clear();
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
    let changes = if by_spec.reason() == Reason::AsWanted {
        ""
    } else {
        ", and changes are not applied"
    };
    let pause = Finding::new(Reason::Paused, format!("reconciliation is paused{changes}"));
    let intent = spec::intent(&context.with(&running));
    (intent.phase == Phase::Ready).then(|| intent.with_findings([pause]))
}

/// The cluster stays Ready if it is so once the objects are written, so that its topics stay Ready.
fn apply_without_restart(
    context: &PlanContext<'_>,
    by_spec: &Intent<Step>,
) -> Option<Intent<Step>> {
    let is_applying = by_spec.phase == Phase::Upgrading && by_spec.reason() == Reason::Applying;
    // An upgrade ends only when its last object is written.
    let restarts_nothing = context.observed.rollout.same_template
        && context.observed.meta.last_phase != Some(Phase::Upgrading);
    if !is_applying || !restarts_nothing {
        return None;
    }
    let afterwards = spec::intent(&context.with(&with_objects_applied(context.observed)));
    (afterwards.phase == Phase::Ready).then(|| Intent {
        phase: Phase::Ready,
        ..by_spec.clone()
    })
}

fn replace_expired(context: &PlanContext<'_>, by_spec: &Intent<Step>) -> Option<Intent<Step>> {
    let observed = context.observed;
    // A pod restarts with the live template, so that must be written first.
    if !objects::leave_brokers_alone(observed, &by_spec.steps) {
        return None;
    }
    let phase = Phase::Upgrading.if_served(observed.meta.last_phase);
    from_plan(observed, phase, plan_restart(context, Priority::Emergency))
}

/// A resize stops nothing, so it does not wait for a change that waits.
fn resize(context: &PlanContext<'_>, by_spec: &Intent<Step>) -> Option<Intent<Step>> {
    let observed = context.observed;
    let phase = Phase::Upgrading.if_served(observed.meta.last_phase);
    let resizing = from_plan(observed, phase, resize::plan(observed))?;
    let all_serve = (0..observed.spec.replicas).all(|it| observed.is_available(it));
    if !by_spec.steps.is_empty() || !all_serve || !matches!(objects::plan(observed), Plan::Done) {
        return None;
    }
    if by_spec.phase == Phase::Ready {
        return Some(resizing);
    }
    let both = by_spec
        .clone()
        .with_findings([Finding::note(resizing.reason(), resizing.cause.text())])
        .blocked_by(resizing.blocked_by)
        .with_steps(resizing.steps)
        .requeue_after(resizing.requeue);
    Some(both)
}

/// Carries out a plan, unless it is done.
fn from_plan(observed: &Observation, phase: Phase, plan: Plan) -> Option<Intent<Step>> {
    let cause = plan.cause()?;
    Some(match plan {
        // A rejected request causes no watch event, so poll.
        Plan::Act { steps, .. } if !steps.is_empty() => {
            intent_for(observed, phase, cause, steps).requeue_after(retry::BROKERS)
        }
        Plan::Wait { on, requeue_after } => intent_for(observed, phase, cause, Vec::new())
            .blocked_by(on)
            .requeue_after(requeue_after),
        _ => intent_for(observed, phase, cause, Vec::new()),
    })
}

fn with_objects_applied(observed: &Observation) -> Observation {
    let mut applied = observed.clone();
    applied.objects.compared.retain(|(_, presence)| {
        !matches!(
            presence,
            Presence::Missing | Presence::Drifted | Presence::Surplus { .. }
        )
    });
    applied
}
