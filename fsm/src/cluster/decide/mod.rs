//! What to do next for a cluster, and what to record.
//!
//! A deletion comes first, then the spec, then the objects, then the brokers. [`PARTS`] has the
//! precedence of what is done to the brokers, and [`PHASES`] that of the phases. What to do and
//! what to report do not depend on each other.

mod availability;
mod conditions;
mod fullness;
mod outages;
mod parts;
mod phases;

use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::cluster::deleted_claims;
use crate::cluster::facts::canary::Canary;
use crate::cluster::facts::{Admission, Broker, Observation};
use crate::cluster::plan::{Plan, canary, deletion, objects, restore, rollout, storage};
use crate::cluster::retry;
use crate::cluster::step::Step;
use crate::decision::{Blocked, ConditionType, Decision};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};
use crate::window::Window;
use availability::Availability;
use conditions::decision_for_phase;
pub use parts::{PARTS, Part, PartRule, Plans};
use phases::Situation;
pub use phases::{PHASES, PhaseRule, Reasons};

#[doc(hidden)]
pub use crate::compat::cluster_decide::*;

/// Decides what to record and what to do next. The same observation and time always give the same
/// decision.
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

/// As [`decide()`], with what the canary shows.
pub fn decide_with_canary(
    observed: &Observation,
    canary: &Canary,
    now: DateTime<Utc>,
) -> Decision<Step> {
    if observed.deletion.is_some() || matches!(observed.admission, Admission::Refused(_)) {
        return decide(observed, now);
    }
    let decision = if canary.refusal().is_some() {
        // A window spares clients a downtime, and they have one already.
        let frees_disk = observed.windows.iter().any(|window| window.frees_disk);
        let windows = vec![Window::always_open(frees_disk)];
        decide(
            &Observation {
                windows,
                ..observed.clone()
            },
            now,
        )
    } else {
        decide(observed, now)
    };
    let mut decision = outages::report(decision, observed, canary);
    decision.steps = [
        canary::steps(observed, canary, &decision.steps),
        decision.steps,
    ]
    .concat();
    decision
}

/// Brings the objects, then the brokers, to the spec in force.
fn spec_in_force(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    if !observed.finalizer && observed.stateful_set.is_some() {
        return restore_finalizer(observed, now);
    }
    // Nothing is created before the finalizer ensures that it is deleted in order.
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

/// Somebody replaced the object, and its finalizer went with the other metadata. The cluster is as
/// it was, so its phase stays, but nothing else is done before the finalizer is back.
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

/// Writes objects. The brokers are changed beside it only if they need none of these objects.
fn apply(
    observed: &Observation,
    now: DateTime<Utc>,
    steps: Vec<Step>,
    because: Cause,
) -> Decision<Step> {
    let decision = if objects::leave_brokers_alone(observed, &steps) {
        brokers(observed, now, Some(because), true)
    } else if objects::is_stateful_set_replaced(observed) {
        let message = "the StatefulSet is made anew with the new size of volumes";
        decision_for_phase(
            observed,
            Phase::Scaling,
            Cause::new(Reason::ReplacingStatefulSet, message),
        )
    } else if observed.stateful_set.is_none() {
        // Also of a cluster that has served: no broker is left, and all start anew.
        decision_for_phase(observed, Phase::Provisioning, because)
    } else {
        brokers(observed, now, Some(because), false)
    };
    conditions::progressing(decision.with_steps(steps))
}

/// What to do about the brokers, if they `may_act`, and what to report of them. `objects` says why
/// objects are still to be written.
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
    let look_again = [plans.look_again(), availability.look_again, at_once]
        .into_iter()
        .flatten();

    let decision = decision_for_phase(observed, phase, cause).with_steps(steps);
    let mut decision = look_again.fold(
        conditions::downtime_expected(decision, observed),
        Decision::look_again_in,
    );
    decision.plan = storage::ahead(observed)
        .into_iter()
        .chain(rollout::ahead(observed))
        .collect();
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

/// No spec was ever accepted, so nothing is created.
fn without_spec(observed: &Observation, refusals: &[Cause]) -> Decision<Step> {
    let first = refusals
        .first()
        .cloned()
        .unwrap_or_else(|| Cause::new(Reason::InvalidSpec, ""));
    let decision = decision_for_phase(observed, Phase::waiting(observed.recorded), first);
    conditions::spec_accepted(decision, refusals)
}

/// Nothing is written but the status, which goes on to report what is observed.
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

/// An object blocks all others: nothing is half created, and running brokers go on.
fn blocked_by_object(observed: &Observation, on: Vec<Blocked>) -> Decision<Step> {
    let cause = on
        .first()
        .map_or_else(|| Cause::new(Reason::Unreadable, ""), Blocked::cause);
    let reason = cause.reason;
    let mut decision = decision_for_phase(observed, phase_while_blocked(observed, reason), cause);
    decision.blocked_by = on;
    match reason {
        // A pod may have outlived its StatefulSet, and no watch reports what its broker answers.
        Reason::Restoring if observed.brokers.iter().any(|broker| broker.pod.is_some()) => {
            decision.look_again_in(retry::PREREQUISITE)
        }
        // The watches tell of both.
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

/// Contents of objects that are out of date are updated first, without a change of phase. The other
/// steps follow at the next reconcile.
fn with_quiet_updates(mut decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let updates = objects::quiet_updates(observed);
    if updates.is_empty() {
        return decision;
    }
    decision.steps = updates;
    decision.look_again_in(retry::BROKERS)
}

/// The decision after a step failed: what to record until the next attempt.
pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
    let phase = if decided.phase.has_served() {
        Phase::Degraded
    } else {
        decided.phase
    };
    decided.failed(
        Kind::Cluster,
        phase,
        Reason::StepFailed,
        format!("{} failed: {error}", step.name()),
    )
}

/// When to reconcile again while a failed step waits `wait` for its next attempt. External access
/// does not delay what else the operator waits for: no watch may report that.
pub fn retry_after(decided: &Decision<Step>, failed: &Step, wait: Duration) -> Duration {
    let other = decided
        .requeue
        .filter(|again| failed.is_external_access() && !again.is_zero());
    other.map_or(wait, |again| again.min(wait))
}
