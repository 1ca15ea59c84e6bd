//! Chooses between operations, in this order of precedence: stop, storage correction, rebuild, spec change, pod resize.

use chrono::{DateTime, Utc};

use super::conditions::{self, decision_for_phase};
use super::spec;
use crate::cluster::deleted_claims::records_at_risk;
use crate::cluster::facts::rebuild::{Rebuild, is_placeholder};
use crate::cluster::facts::{Admission, Observation, Operations, Presence};
use crate::cluster::plan::{Plan, lost_node, objects, rebuild, resize, storage};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::phase::Phase;
use crate::reason::Reason;

/// Decides the next steps only, and leaves `Decision::plan` empty.
pub fn decide(
    observed: &Observation,
    operations: &Operations,
    now: DateTime<Utc>,
) -> Decision<Step> {
    let decision = spec::decide(observed, now);
    // No operation may stop a broker whose claim is terminating: the volume would be deleted.
    if observed.deletion.is_some()
        || matches!(observed.admission, Admission::Refused(_))
        || records_at_risk(observed).is_some()
    {
        return decision;
    }
    if operations.stopped
        && let Some(stopped) = stop(observed)
    {
        return stopped;
    }
    let correction = storage::correction::plan(observed, operations);
    if let Some(correcting) = follow(observed, Phase::waiting(observed.recorded), correction) {
        return correcting;
    }
    if let Some(rebuilding) = rebuild(observed, operations, &decision) {
        return rebuilding;
    }
    if observed.paused {
        return paused(observed, &decision, now).unwrap_or(decision);
    }
    // An upgrade ends only when its last object is written.
    let stays_ready = operations.same_template && observed.recorded != Some(Phase::Upgrading);
    match (decision.phase, decision.reason) {
        (Phase::Upgrading, Reason::Applying) if stays_ready => {
            apply_without_restart(observed, decision, now)
        }
        (Phase::Ready, _) if decision.steps.is_empty() => follow(
            observed,
            Phase::Upgrading.if_served(observed.recorded),
            resize::plan(observed, operations),
        )
        .unwrap_or(decision),
        _ => decision,
    }
}

/// The decision that carries out a plan, unless the plan is done.
fn follow(observed: &Observation, phase: Phase, plan: Plan) -> Option<Decision<Step>> {
    let mut decision = decision_for_phase(observed, phase, plan.cause()?);
    match plan {
        Plan::Act { steps, .. } if steps.is_empty() => {}
        // A rejected request causes no watch event, so poll.
        Plan::Act { steps, .. } => {
            decision = decision.with_steps(steps).look_again_in(retry::BROKERS);
        }
        Plan::Wait { on, look_again } => {
            decision.blocked_by = on;
            decision.requeue = decision.requeue.or(look_again);
        }
        Plan::Done | Plan::NeedsPerson(_) => {}
    }
    Some(conditions::of_spec_in_force(
        conditions::progressing(decision),
        observed,
    ))
}

/// Stops all brokers at once, each within its grace period. `None`: other steps must run first.
fn stop(observed: &Observation) -> Option<Decision<Step>> {
    let has_pods = observed.brokers.iter().any(|broker| broker.pod.is_some());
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
        Some(_) => match objects::plan(observed) {
            Plan::Act { steps, .. } => steps,
            _ => Vec::new(),
        },
    };
    let state = if has_pods { "stopping" } else { "stopped" };
    let message = format!(
        "the brokers are {state} and keep their volumes; set spec.stopped to false to start them"
    );
    let mut decision = follow(
        observed,
        Phase::Pending,
        Plan::act_all(steps, Reason::Stopped, message),
    )?;
    if observed.admission == Admission::Accepted {
        // A stopped cluster needs no renewed certificate, so the TLS Secret is not polled.
        decision.requeue = None;
    }
    Some(decision)
}

fn rebuild(
    observed: &Observation,
    operations: &Operations,
    by_spec: &Decision<Step>,
) -> Option<Decision<Step>> {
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
    let decision = follow(observed, Phase::Degraded, plan);
    let Some(step) = rebuild::protect(observed, rebuild).filter(|_| !observed.paused) else {
        return decision;
    };
    let mut decision = decision.unwrap_or_else(|| by_spec.clone());
    if decision.reason == Reason::AsWanted {
        (decision.reason, decision.message) =
            (Reason::Applying, "applying storage.rebuild".to_owned());
    }
    decision.steps = vec![step];
    Some(conditions::progressing(decision))
}

/// A paused cluster is Ready if its brokers are ready, even if changes are pending.
fn paused(
    observed: &Observation,
    held: &Decision<Step>,
    now: DateTime<Utc>,
) -> Option<Decision<Step>> {
    let set = observed
        .stateful_set
        .as_ref()
        .filter(|set| set.replicas > 0)?;
    let mut running = with_objects_applied(observed);
    (running.replicas, running.rebalance) = (set.replicas, false);
    (running.storage_bytes, running.auto_expand) = (set.claim_bytes, None);
    running.windows.clear();
    for pod in running
        .brokers
        .iter_mut()
        .filter_map(|broker| broker.pod.as_mut())
    {
        (pod.revision, pod.restart_asked) = (set.update_revision.clone()?, false);
    }
    let mut decision = spec::decide(&running, now);
    if decision.phase != Phase::Ready {
        return None;
    }
    if decision.reason == Reason::AsWanted {
        let changes = if held.reason == Reason::AsWanted {
            ""
        } else {
            ", and changes are not applied"
        };
        decision.reason = Reason::Paused;
        decision.message = format!("{}; reconciliation is paused{changes}", decision.message);
    }
    Some(decision)
}

/// Applies objects that need no broker restart. The phase does not change, so that topics stay Ready.
fn apply_without_restart(
    observed: &Observation,
    applying: Decision<Step>,
    now: DateTime<Utc>,
) -> Decision<Step> {
    let mut decision = spec::decide(&with_objects_applied(observed), now);
    if decision.phase != Phase::Ready {
        return applying;
    }
    let (reason, message) = (applying.reason, applying.message);
    (decision.reason, decision.message) = (reason, message.clone());
    (decision.steps, decision.requeue) = (applying.steps, applying.requeue);
    decision.with_condition(ConditionType::Progressing, true, reason, message)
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
