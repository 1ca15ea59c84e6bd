//! Restarts brokers, one at a time. [`plan_restart`] is the only entrance, and each reconcile asks it again.
//!
//! | File | Says |
//! |---|---|
//! | `causes` | why a broker restarts, which guards apply, and whether it waits for a window |
//! | `order` | which broker is next |
//! | `guards` | what must hold first |
//! | `handover` | how its leaderships move to other brokers |
//! | `halt` | when a broker that does not come back ends the rollout |

mod causes;
mod guards;
mod halt;
mod handover;
pub(crate) mod io_error;
mod order;
mod restart;
pub(crate) mod silent;

use std::time::Duration;

use crate::cluster::observation::Observation;
use crate::cluster::observation::members::unavailable_surplus_voter;
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::context::PlanContext;
use crate::cluster::step::Step;
use crate::facts::{Broker, Pod};
use crate::phase::Phase;
use crate::status::{Cause, Reason};
use crate::window;

pub use causes::{Priority, RESTART_CAUSES, RestartCause, is_restart_planned};
pub use guards::{AppliesTo, ROLLOUT_GUARDS, RolloutGuard};
pub(crate) use halt::{outlook, time_to_deadline};
pub use restart::Restart;

/// The guards whose facts the forecast simulates. Any other would hold a restart of `status.plan` for ever.
const SIMULATED: &[Reason] = &[
    Reason::RolloutHalted,
    Reason::BrokerRestarting,
    Reason::TokenRefused,
    Reason::BrokerSilent,
    Reason::BrokerNotReady,
    Reason::AnotherBrokerDown,
    Reason::BrokersStarting,
];

/// Plans the next restart whose cause has this priority.
pub fn plan_restart(context: &PlanContext<'_>, priority: Priority) -> Plan {
    let plan = match priority {
        // The next broker gets only the plan of its first cause.
        Priority::Upgrade if plan_repair(context, Priority::Repair).is_some() => None,
        Priority::Upgrade => plan_upgrade(context),
        Priority::Emergency | Priority::Repair => plan_repair(context, priority).or_else(|| {
            let all = with_surplus_brokers(context.observed, priority)?;
            plan_repair(&context.with(&all), priority)
        }),
    };
    plan.unwrap_or(Plan::Done)
}

/// Restarts a broker that is unavailable or unreachable.
fn plan_repair(context: &PlanContext<'_>, priority: Priority) -> Option<Plan> {
    // A halt counts as a repair, so that a rollback does not wait for an expansion or for scaling.
    if priority == Priority::Repair
        && let Some(halt) = halt::plan(context.observed)
    {
        return Some(halt);
    }
    let next = Restart::next(context)?;
    let cause = next.cause_with(priority)?;
    let plan = plan_for(&next, cause);
    (!cause.is_unreachable() || matches!(plan, Plan::Act { .. })).then_some(plan)
}

/// Counts the brokers that wait for their removal as desired, if one may need a repair. The scale-in may wait for
/// that broker, so its repair must not wait for the scale-in.
fn with_surplus_brokers(observed: &Observation, priority: Priority) -> Option<Observation> {
    let replicas = observed.objects.replicas()?;
    let surplus = observed.spec.replicas..replicas;
    let fails =
        |pod: &Pod| !pod.terminating && (pod.is_backing_off() || pod.is_overdue(observed.meta.now));
    let counts = if priority == Priority::Emergency {
        !surplus.is_empty()
    } else {
        let mut pods = surplus.filter_map(|it| observed.pod(it));
        observed.membership.formed && pods.any(fails)
    };
    counts.then(|| {
        let mut all = observed.clone();
        all.spec.replicas = replicas;
        all
    })
}

/// Restarts a broker that serves.
fn plan_upgrade(context: &PlanContext<'_>) -> Option<Plan> {
    if stays_ready_without_revision(context.observed) {
        return None;
    }
    let Some(mut next) = Restart::next(context) else {
        return await_revision(context.observed);
    };
    // The rollout ends at a broker whose volume may not mount again. Only the restarts with `--now` then go on.
    if let Some(held) = context.faults.held_mounts.get(&next.broker.ordinal) {
        match Restart::next_among(context, Restart::is_urgent) {
            Some(urgent) => next = urgent,
            None => return Some(Plan::Stalled(held.clone())),
        }
    }
    let plan = plan_for(&next, next.cause()?);
    Some(match (plan, unavailable_surplus_voter(context.observed)) {
        // With both brokers down, the majority may be lost.
        (Plan::Act { .. }, Some(voter)) => {
            let message = format!("broker {voter} is being removed and is not known to be healthy");
            Plan::wait(Reason::AnotherBrokerDown, message, None)
        }
        (plan, _) => plan,
    })
}

/// Each change of a StatefulSet's replicas hides its revision for a moment. The only broker stays Ready meanwhile,
/// because the operator records Upgrading before it changes the template itself.
fn stays_ready_without_revision(observed: &Observation) -> bool {
    let set = observed.objects.stateful_set.as_ref();
    !observed.spec.capabilities.clustering
        && observed.meta.last_phase == Some(Phase::Ready)
        && set.is_some_and(|it| it.update_revision.is_none())
}

/// Waits until the StatefulSet controller has computed the revision of a changed template. Until then, pods would
/// be compared with the previous revision.
pub(crate) fn await_revision(observed: &Observation) -> Option<Plan> {
    let message = "waiting for Kubernetes to process the latest change of the StatefulSet";
    let is_unknown = observed.desired_revision().is_none();
    is_unknown.then(|| Plan::wait(Reason::RevisionUnknown, message, None))
}

/// Plans this restart with the guards of its cause.
fn plan_for(next: &Restart<'_>, cause: &RestartCause) -> Plan {
    let observed = next.context.observed;
    if let Some(wait) = await_revision(observed) {
        return wait;
    }
    if observed.objects.lasting_set().is_none() {
        let message = "the StatefulSet is being deleted, and would not replace the pod";
        return Plan::wait(Reason::WaitingForDeletion, message, None);
    }
    let counts =
        |guard: &&RolloutGuard| !next.context.is_unblocked || SIMULATED.contains(&guard.reason);
    let refusals = cause
        .guards()
        .filter(counts)
        .filter_map(|guard| guard.check(next));
    plan_after_guards(next, cause, refusals.collect())
}

/// Hands over the broker's leaderships and then restarts it, unless a guard has refused.
pub(crate) fn plan_after_guards(
    next: &Restart<'_>,
    cause: &RestartCause,
    refusals: Vec<Cause>,
) -> Plan {
    let may_hand_over =
        refusals.is_empty() || only_readiness_is_late(next.context.observed, &refusals);
    if cause.is_serving()
        && may_hand_over
        && let Some(handover) = handover::plan(next)
    {
        return handover;
    }
    if refusals.is_empty() {
        return restart(next);
    }
    let on = Some(next.broker.ordinal.to_string());
    let blocked = |cause| Cause {
        on: on.clone(),
        ..cause
    };
    Plan::Wait {
        on: refusals.into_iter().map(blocked).collect(),
        requeue_after: time_of_release(next),
    }
}

fn restart(next: &Restart<'_>) -> Plan {
    let ordinal = next.broker.ordinal;
    let step = Step::RestartPod {
        ordinal,
        uid: next.pod.uid.clone(),
    };
    let act = |reason, what: &str| Plan::act(step, reason, format!("broker {ordinal} {what}"));
    match &next.pod.held {
        Some(why) => act(Reason::EvictionHeld, &format!("cannot be restarted: {why}")),
        None if causes::frees_disk(next) => act(
            Reason::FreeingDisk,
            "restarts, which frees the space of its write-ahead log",
        ),
        None => act(
            Reason::RevisionOutdated,
            "is next to restart onto the new revision",
        ),
    }
}

/// Whether all brokers are healthy and only pod readiness lags, by up to a second. The next broker can
/// then transfer its leaderships early, unless `minReadySeconds` would leave it idle for that long.
fn only_readiness_is_late(observed: &Observation, refusals: &[Cause]) -> bool {
    refusals
        .iter()
        .all(|refusal| refusal.reason == Reason::AnotherBrokerDown)
        && observed.spec.min_ready.is_zero()
        && observed
            .desired_brokers_without(Broker::serves)
            .next()
            .is_none()
}

/// The time until a time-based guard passes: `minReadySeconds` or the maintenance window.
fn time_of_release(next: &Restart<'_>) -> Option<Duration> {
    let observed = next.context.observed;
    let settled = guards::settling(next).map(|(_, remaining)| remaining);
    let opens = window::opens_in(&observed.spec.windows, observed.meta.now)
        .filter(|wait| !wait.is_zero() && !next.context.skips_windows());
    settled.into_iter().chain(opens).min()
}
