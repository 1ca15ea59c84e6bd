//! Reconciles a cluster with its spec: first deletion, then admission, the objects and the brokers. The
//! steps and the reported status are decided independently.

use std::time::Duration;

use super::availability::Availability;
use super::parts::Plans;
use super::phases::{self, Situation};
use crate::cluster::deleted_claims::{records_at_risk, would_lose_records};
use crate::cluster::observation::{Object, Observation};
use crate::cluster::plan::{Plan, PlanContext, deletion, objects, restore, rollout, storage};
use crate::cluster::report::conditions;
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::facts::{Admission, Broker};
use crate::phase::{Kind, Phase};
use crate::reconcile::Intent;
use crate::status::{Cause, ConditionType, Finding, Reason};

pub(crate) fn intent(context: &PlanContext<'_>) -> Intent<Step> {
    let observed = context.observed;
    let mut intent = match (observed.deletion, &observed.admission.outcome) {
        (Some(deletion), _) => deletion::intent(observed, deletion),
        (None, Admission::Refused(_)) => without_spec(observed),
        (None, _) if observed.spec.paused => paused(context),
        (None, _) => spec_in_force(context),
    };
    // Whichever planner asks for it, no broker stops while that would delete its volume.
    if let Some(risk) = records_at_risk(observed) {
        let planned = intent.steps.len();
        intent
            .steps
            .retain(|step| !would_lose_records(step, observed));
        if intent.steps.len() < planned {
            intent.cause = risk.clone().into();
            intent.is_progressing = Some(!intent.steps.is_empty());
        }
        intent.blocked_by.insert(0, risk.into());
    }
    intent
}

/// Asks for a phase. A cluster with `steps` is progressing, even if it is Degraded.
pub(crate) fn intent_for(
    observed: &Observation,
    phase: Phase,
    cause: impl Into<Finding>,
    steps: Vec<Step>,
) -> Intent<Step> {
    // The transition table lets a cluster that has served return to Provisioning only through Degraded.
    let is_allowed = Kind::Cluster
        .table()
        .allows(observed.meta.last_phase, phase);
    let phase = if phase == Phase::Provisioning && observed.has_served() && !is_allowed {
        Phase::Degraded
    } else {
        phase
    };
    Intent::because(phase, cause)
        .progressing(phase.is_change() || !steps.is_empty())
        .with_steps(steps)
}

/// Reconciles the Kubernetes objects, then the brokers, with the spec that is in effect.
fn spec_in_force(context: &PlanContext<'_>) -> Intent<Step> {
    let observed = context.observed;
    if !observed.finalizer && observed.objects.stateful_set.is_some() {
        return restore_finalizer(context);
    }
    // Nothing is created until the finalizer guarantees an orderly deletion.
    let objects = if observed.finalizer {
        objects::plan(observed)
    } else {
        objects::apply(vec![Step::AddFinalizer])
    };
    let intent = match objects {
        Plan::Wait { on, .. } => return blocked_by_object(observed, on),
        Plan::Act { steps, because } => apply(context, steps, because),
        Plan::Done | Plan::Stalled(_) => brokers(context, None, true),
    };
    if !observed.finalizer {
        return intent.requeue_after(Duration::ZERO);
    }
    // Stale objects are updated first, without a change of phase.
    let updates = objects::quiet_updates(observed);
    if updates.is_empty() {
        return intent;
    }
    intent
        .postponed()
        .with_steps(updates)
        .requeue_after(retry::BROKERS)
}

/// Adds the finalizer again after a replace of the resource dropped it. The cluster is unchanged, so its
/// phase stays, but no other step runs until the finalizer is back.
fn restore_finalizer(context: &PlanContext<'_>) -> Intent<Step> {
    let restored = Observation {
        finalizer: true,
        ..context.observed.clone()
    };
    spec_in_force(&context.with(&restored))
        .postponed()
        .acting([Step::AddFinalizer])
}

/// Writes objects. Brokers change in the same reconcile only if they need none of these objects.
fn apply(context: &PlanContext<'_>, steps: Vec<Step>, because: Cause) -> Intent<Step> {
    let observed = context.observed;
    let may_act = objects::leave_brokers_alone(observed, &steps);
    if !may_act && objects::is_stateful_set_replaced(observed) {
        let message = "the StatefulSet is being recreated";
        let cause = Cause::new(Reason::ReplacingStatefulSet, message);
        return intent_for(observed, phase_of_replacement(observed), cause, steps);
    }
    if !may_act && observed.objects.stateful_set.is_none() && !is_first_start(observed, &steps) {
        // The operator reads Pending with the reason Applying as proof that it has created no object yet.
        let awaited = objects::awaited_certificate(observed).filter(|_| observed.finalizer);
        return intent_for(
            observed,
            phase_of_creation(observed),
            awaited.unwrap_or(because),
            steps,
        );
    }
    brokers(context, Some(because), may_act)
        .with_steps(steps)
        .progressing(true)
}

/// A first start has the status of a starting broker from the beginning, so that it needs no second write.
fn is_first_start(observed: &Observation, steps: &[Step]) -> bool {
    observed.meta.last_phase == Some(Phase::Pending)
        && steps.contains(&Step::CreateVolume)
        && steps.contains(&Step::Apply(Object::StatefulSet))
}

/// An expansion has recorded Scaling before it replaces the StatefulSet. Any other replacement changes no size.
fn phase_of_replacement(observed: &Observation) -> Phase {
    match observed.meta.last_phase {
        Some(Phase::Scaling) => Phase::Scaling,
        _ => Phase::Upgrading,
    }
}

/// A new cluster stays Pending until its certificate is issued. Provisioning applies even to a cluster that has
/// served, because all brokers must start again.
fn phase_of_creation(observed: &Observation) -> Phase {
    match observed.meta.last_phase {
        None | Some(Phase::Pending) if objects::awaited_certificate(observed).is_some() => {
            Phase::Pending
        }
        _ => Phase::Provisioning,
    }
}

/// Decides the status of the brokers, and their steps if `may_act`. `objects` is the reason why objects
/// still have to be written.
fn brokers(context: &PlanContext<'_>, objects: Option<Cause>, may_act: bool) -> Intent<Step> {
    let observed = context.observed;
    let plans = Plans::of(context);
    let availability = Availability::of(observed, &plans);
    let (phase, cause) = phases::phase(&Situation {
        observed,
        plans: &plans,
        availability: &availability,
        objects,
    });
    let steps = if may_act {
        steps(context, &plans)
    } else {
        Vec::new()
    };
    let at_once = steps
        .iter()
        .any(Step::takes_effect_at_once)
        .then_some(Duration::ZERO);
    intent_for(observed, phase, cause, steps)
        .with_findings(conditions::downtime_expected(context))
        .blocked_by(plans.blocked_by())
        .blocked_by(availability.unavailable)
        .blocked_by(observed.brokers.iter().filter_map(awaited_address))
        .requeue_after(plans.requeue_after())
        .requeue_after(availability.requeue_after)
        .requeue_after(at_once)
        .requeue_after(rollout::time_to_deadline(observed))
}

fn steps(context: &PlanContext<'_>, plans: &Plans) -> Vec<Step> {
    let steps = plans.steps();
    if steps.is_empty() {
        storage::retries(context)
    } else {
        steps
    }
}

/// The brokers serve without the address of a load balancer, so a missing one is reported and
/// blocks nothing.
fn awaited_address(broker: &Broker) -> Option<Cause> {
    let is_awaited = broker
        .external
        .as_ref()
        .is_some_and(|external| external.balanced && external.addresses.is_empty());
    is_awaited.then(|| Cause {
        reason: Reason::ExternalAddressPending,
        on: Some(broker.ordinal.to_string()),
        message: format!(
            "the load balancer of broker {} has no address yet",
            broker.ordinal
        ),
    })
}

/// A cluster has never had a valid spec, so none of its brokers' objects is created.
fn without_spec(observed: &Observation) -> Intent<Step> {
    let refusal = Cause::joined(observed.admission.refusals());
    let refusal = refusal.unwrap_or_else(|| Cause::new(Reason::InvalidSpec, ""));
    let mut causes = observed.admission.refusals().iter();
    let is_checking = causes.any(|it| it.reason == Reason::CheckingImage);
    Intent::because(Phase::waiting(observed.meta.last_phase), refusal)
        .progressing(false)
        .with_steps(objects::write_version_job(observed))
        .requeue_after(is_checking.then_some(retry::BROKERS))
}

/// A paused cluster gets no steps, but its status still reports the observed state.
fn paused(context: &PlanContext<'_>) -> Intent<Step> {
    const PAUSED: &str = "reconciliation is paused";
    let observed = context.observed;
    let intent = if observed.objects.stateful_set.is_some() {
        let objects = match objects::plan(observed) {
            Plan::Act { steps, .. } => {
                let message = format!("{PAUSED}; not applied: {}", objects::names(&steps));
                Some(Cause::new(Reason::Paused, message))
            }
            blocked_or_done => blocked_or_done.cause(),
        };
        brokers(context, objects, false)
    } else {
        Intent::new(
            Phase::waiting(observed.meta.last_phase),
            Reason::Paused,
            PAUSED,
        )
    };
    intent.with_findings([Finding::state(
        ConditionType::Progressing,
        false,
        Reason::Paused,
        PAUSED,
    )])
}

/// One blocked object stops all writes, so no cluster is half created. Running brokers keep running.
fn blocked_by_object(observed: &Observation, on: Vec<Cause>) -> Intent<Step> {
    let cause = on
        .first()
        .map_or_else(|| Cause::new(Reason::Unreadable, ""), Cause::clone);
    let reason = cause.reason;
    let poll = match reason {
        // A pod may have outlived its StatefulSet, and no watch reports its broker's responses.
        Reason::Restoring if observed.has_pods() => Some(retry::PREREQUISITE),
        // Watches report the end of a deletion or a restore.
        Reason::WaitingForDeletion | Reason::Restoring => None,
        Reason::CertificateNotIssued => Some(retry::CERTIFICATE_ISSUED),
        // No watch reports an object that is not ours, or one that could not be read.
        _ => Some(retry::PREREQUISITE),
    };
    intent_for(
        observed,
        phase_while_blocked(observed, reason),
        cause,
        Vec::new(),
    )
    .blocked_by(on)
    .requeue_after(poll)
}

fn phase_while_blocked(observed: &Observation, reason: Reason) -> Phase {
    let is_replaced =
        reason == Reason::WaitingForDeletion && objects::is_stateful_set_replaced(observed);
    if restore::fault(observed).is_some_and(|fault| fault.reason == reason) {
        return Phase::Degraded;
    }
    match Phase::waiting(observed.meta.last_phase) {
        Phase::Degraded if is_replaced => phase_of_replacement(observed),
        _ if reason == Reason::Restoring => Phase::Provisioning,
        Phase::Pending if observed.objects.stateful_set.is_some() => Phase::Provisioning,
        Phase::Pending if reason == Reason::CertificateNotIssued => phase_of_creation(observed),
        waiting => waiting,
    }
}
