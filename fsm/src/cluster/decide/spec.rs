//! Reconciles a cluster with its spec: first deletion, then admission, the objects and the brokers. The
//! steps and the reported status are decided independently.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::availability::Availability;
use super::conditions::{self, decision_for_phase};
use super::parts::Plans;
use super::phases::{self, Situation};
use crate::cluster::deleted_claims;
use crate::cluster::facts::{Admission, Broker, Observation};
use crate::cluster::plan::{Plan, deletion, objects, restore, rollout, storage};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::cluster::version_check;
use crate::decision::{Blocked, ConditionType, Decision};
use crate::guard::joined;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};

pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    let decision = match (observed.deletion, &observed.admission) {
        (Some(deletion), _) => deletion::decide(observed, deletion),
        (None, Admission::Refused(refusals)) => without_spec(observed, refusals),
        (None, Admission::Accepted | Admission::Kept(_)) => {
            let decision = if observed.paused {
                paused(observed, now)
            } else {
                spec_in_force(observed, now)
            };
            conditions::of_spec_in_force(decision, observed)
        }
    };
    deleted_claims::keep_brokers_running(decision, observed)
}

/// Reconciles the Kubernetes objects, then the brokers, with the spec that is in effect.
fn spec_in_force(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    if !observed.finalizer && observed.stateful_set.is_some() {
        return restore_finalizer(observed, now);
    }
    // Nothing is created until the finalizer guarantees an orderly deletion.
    let objects = if observed.finalizer {
        objects::plan(observed)
    } else {
        objects::apply(vec![Step::AddFinalizer])
    };
    let decision = match objects {
        Plan::Wait { on, .. } => return blocked_by_object(observed, on),
        Plan::Act { steps, because } => apply(observed, now, steps, because),
        Plan::Done | Plan::NeedsPerson(_) => {
            conditions::progressing(brokers(observed, now, None, true))
        }
    };
    if observed.finalizer {
        with_quiet_updates(decision, observed)
    } else {
        decision.look_again_in(Duration::ZERO)
    }
}

/// Adds the finalizer again after a replace of the resource dropped it. The cluster is unchanged, so its
/// phase stays, but no other step runs until the finalizer is back.
fn restore_finalizer(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    let mut decision = spec_in_force(
        &Observation {
            finalizer: true,
            ..observed.clone()
        },
        now,
    );
    decision.steps = vec![Step::AddFinalizer];
    decision.look_again_in(Duration::ZERO)
}

/// Writes objects. Brokers change in the same reconcile only if they need none of these objects.
fn apply(
    observed: &Observation,
    now: DateTime<Utc>,
    steps: Vec<Step>,
    because: Cause,
) -> Decision<Step> {
    let decision = if objects::leave_brokers_alone(observed, &steps) {
        brokers(observed, now, Some(because), true)
    } else if objects::is_stateful_set_replaced(observed) {
        let message = "the StatefulSet is being recreated with the new volume size";
        decision_for_phase(
            observed,
            Phase::Scaling,
            Cause::new(Reason::ReplacingStatefulSet, message),
        )
    } else if observed.stateful_set.is_none() {
        // Provisioning applies even to a cluster that has served, because all brokers must start again.
        decision_for_phase(observed, Phase::Provisioning, because)
    } else {
        brokers(observed, now, Some(because), false)
    };
    conditions::progressing(decision.with_steps(steps))
}

/// Decides the status of the brokers, and their steps if `may_act`. `objects` is the reason why objects
/// still have to be written.
fn brokers(
    observed: &Observation,
    now: DateTime<Utc>,
    objects: Option<Cause>,
    may_act: bool,
) -> Decision<Step> {
    let plans = Plans::of(observed, now);
    let availability = Availability::of(observed, &plans, now);
    let (phase, cause) = phases::phase(&Situation {
        observed,
        plans: &plans,
        availability: &availability,
        objects,
    });
    let steps = if may_act {
        steps(observed, &plans)
    } else {
        Vec::new()
    };
    let at_once = steps
        .iter()
        .any(Step::takes_effect_at_once)
        .then_some(Duration::ZERO);
    let deadline = rollout::time_to_deadline(observed);
    let look_again = [
        plans.look_again(),
        availability.look_again,
        at_once,
        deadline,
    ]
    .into_iter()
    .flatten();

    let decision = decision_for_phase(observed, phase, cause).with_steps(steps);
    let mut decision = look_again.fold(
        conditions::downtime_expected(decision, observed),
        Decision::look_again_in,
    );

    decision.blocked_by = plans.blocked_by();
    decision.blocked_by.extend(availability.unavailable);
    decision
        .blocked_by
        .extend(observed.brokers.iter().filter_map(awaited_address));
    decision
}

fn steps(observed: &Observation, plans: &Plans) -> Vec<Step> {
    let steps = plans.steps();
    if steps.is_empty() {
        storage::retries(observed)
    } else {
        steps
    }
}

/// The brokers serve without the address of a load balancer, so a missing one is reported and
/// blocks nothing.
fn awaited_address(broker: &Broker) -> Option<Blocked> {
    let is_awaited = broker
        .external
        .as_ref()
        .is_some_and(|external| external.balanced && external.addresses.is_empty());
    is_awaited.then(|| Blocked {
        reason: Reason::ExternalAddressPending,
        on: Some(broker.ordinal.to_string()),
        message: format!(
            "the load balancer of broker {} has no address yet",
            broker.ordinal
        ),
    })
}

/// The decision for a cluster that has never had a valid spec. None of its brokers' objects is created.
fn without_spec(observed: &Observation, refusals: &[Cause]) -> Decision<Step> {
    let all = joined(refusals).unwrap_or_else(|| Cause::new(Reason::InvalidSpec, ""));
    let mut decision = decision_for_phase(observed, Phase::waiting(observed.recorded), all)
        .with_steps(version_check::step(observed));
    if refusals.iter().any(|it| it.reason == Reason::CheckingImage) {
        decision = decision.look_again_in(retry::BROKERS);
    }
    conditions::spec_accepted(decision, refusals)
}

/// A paused cluster gets no steps, but its status still reports the observed state.
fn paused(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    const PAUSED: &str = "reconciliation is paused";
    let decision = if observed.stateful_set.is_some() {
        let objects = match objects::plan(observed) {
            Plan::Act { steps, .. } => {
                let message = format!("{PAUSED}; not applied: {}", objects::names(&steps));
                Some(Cause::new(Reason::Paused, message))
            }
            blocked_or_done => blocked_or_done.cause(),
        };
        brokers(observed, now, objects, false)
    } else {
        decision_for_phase(
            observed,
            Phase::waiting(observed.recorded),
            Cause::new(Reason::Paused, PAUSED),
        )
    };
    decision.with_condition(ConditionType::Progressing, false, Reason::Paused, PAUSED)
}

/// One blocked object stops all writes, so no cluster is half created. Running brokers keep running.
fn blocked_by_object(observed: &Observation, on: Vec<Blocked>) -> Decision<Step> {
    let cause = on
        .first()
        .map_or_else(|| Cause::new(Reason::Unreadable, ""), Blocked::cause);
    let reason = cause.reason;
    let mut decision = decision_for_phase(observed, phase_while_blocked(observed, reason), cause);
    decision.blocked_by = on;
    match reason {
        // A pod may have outlived its StatefulSet, and no watch reports its broker's responses.
        Reason::Restoring if observed.brokers.iter().any(|broker| broker.pod.is_some()) => {
            decision.look_again_in(retry::PREREQUISITE)
        }
        // Watches report the end of a deletion or a restore.
        Reason::WaitingForDeletion | Reason::Restoring => decision,
        Reason::CertificateNotIssued => decision.look_again_in(retry::CERTIFICATE_ISSUED),
        // No watch reports an object that is not ours, or one that could not be read.
        _ => decision.look_again_in(retry::PREREQUISITE),
    }
}

fn phase_while_blocked(observed: &Observation, reason: Reason) -> Phase {
    let is_replaced =
        reason == Reason::WaitingForDeletion && objects::is_stateful_set_replaced(observed);
    if restore::fault(observed).is_some_and(|fault| fault.reason == reason) {
        return Phase::Degraded;
    }
    match Phase::waiting(observed.recorded) {
        Phase::Degraded if is_replaced => Phase::Scaling,
        _ if reason == Reason::Restoring => Phase::Provisioning,
        Phase::Pending if observed.stateful_set.is_some() => Phase::Provisioning,
        waiting => waiting,
    }
}

/// Updates stale objects first, without a change of phase. The other steps follow at the next reconcile.
fn with_quiet_updates(mut decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let updates = objects::quiet_updates(observed);
    if updates.is_empty() {
        return decision;
    }
    decision.steps = updates;
    decision.look_again_in(retry::BROKERS)
}
