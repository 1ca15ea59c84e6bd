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

use crate::cluster::facts::members::unavailable_surplus_voter;
use crate::cluster::facts::{Broker, Observation, Pod};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::facts::Facts;
use crate::cluster::step::Step;
use crate::decision::Blocked;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};
use crate::status::Finding;
use crate::window;

pub use causes::{Priority, RESTART_CAUSES, RestartCause};
pub use guards::{AppliesTo, ROLLOUT_GUARDS, RolloutGuard};
pub(crate) use halt::{outlook, time_to_deadline};
pub use restart::Restart;

/// Plans the next restart whose cause has this priority.
pub fn plan_restart(facts: &Facts<'_>, priority: Priority) -> Plan {
    let plan = match priority {
        // The next broker gets only the plan of its first cause.
        Priority::Upgrade if plan_repair(facts, Priority::Repair).is_some() => None,
        Priority::Upgrade => plan_upgrade(facts),
        Priority::Emergency | Priority::Repair => plan_repair(facts, priority).or_else(|| {
            let all = with_surplus_brokers(facts, priority)?;
            plan_repair(&facts.with(&all), priority)
        }),
    };
    plan.unwrap_or(Plan::Done)
}

/// Restarts a broker that is unavailable or unreachable.
fn plan_repair(facts: &Facts<'_>, priority: Priority) -> Option<Plan> {
    // A halt counts as a repair, so that a rollback does not wait for an expansion or for scaling.
    if priority == Priority::Repair
        && let Some(halt) = halt::plan(facts.observed)
    {
        return Some(halt);
    }
    let next = Restart::next(facts)?;
    let cause = next.cause_with(priority)?;
    let plan = plan_for(&next, cause);
    (!cause.is_unreachable() || matches!(plan, Plan::Act { .. })).then_some(plan)
}

/// Counts the brokers that wait for their removal as desired, if one may need a repair. The scale-in may wait for
/// that broker, so its repair must not wait for the scale-in.
fn with_surplus_brokers(facts: &Facts<'_>, priority: Priority) -> Option<Observation> {
    let observed = facts.observed;
    let replicas = observed.stateful_set.as_ref()?.replicas;
    let surplus = observed.replicas..replicas;
    let fails =
        |pod: &Pod| !pod.terminating && (pod.is_backing_off() || pod.is_overdue(observed.seen_at));
    let counts = if priority == Priority::Emergency {
        !surplus.is_empty()
    } else {
        let mut pods = surplus.filter_map(|it| observed.broker(it)?.pod.as_ref());
        observed.formed && pods.any(fails)
    };
    counts.then(|| Observation {
        replicas,
        ..observed.clone()
    })
}

/// Restarts a broker that serves.
fn plan_upgrade(facts: &Facts<'_>) -> Option<Plan> {
    if stays_ready_without_revision(facts.observed) {
        return None;
    }
    let Some(mut next) = Restart::next(facts) else {
        return await_revision(facts.observed);
    };
    // The rollout ends at a broker whose volume may not mount again. Only the restarts with `--now` then go on.
    if let Some(held) = facts.faults.held_mounts.get(&next.broker.ordinal) {
        match Restart::next_among(facts, Restart::is_urgent) {
            Some(urgent) => next = urgent,
            None => return Some(Plan::NeedsPerson(held.clone())),
        }
    }
    let plan = plan_for(&next, next.cause()?);
    Some(match (plan, unavailable_surplus_voter(facts.observed)) {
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
    let set = observed.stateful_set.as_ref();
    !observed.capabilities.clustering
        && observed.recorded == Some(Phase::Ready)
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
    let observed = next.facts.observed;
    if let Some(wait) = await_revision(observed) {
        return wait;
    }
    // The forecast simulates only the observation, so a guard that saw other facts would hold the restart for ever.
    let simulated = next.facts.is_unblocked.then(|| Facts::of(observed));
    let facts = simulated.as_ref().unwrap_or(next.facts);
    let checked = Restart { facts, ..*next };
    let refusals = cause.guards().filter_map(|guard| guard.check(&checked));
    plan_after_guards(next, cause, refusals.map(Cause::from).collect())
}

/// Hands over the broker's leaderships and then restarts it, unless a guard has refused.
pub(crate) fn plan_after_guards(
    next: &Restart<'_>,
    cause: &RestartCause,
    refusals: Vec<Cause>,
) -> Plan {
    let may_hand_over =
        refusals.is_empty() || only_readiness_is_late(next.facts.observed, &refusals);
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
    let blocked = |Cause { reason, message }| Blocked {
        reason,
        on: on.clone(),
        message,
    };
    Plan::Wait {
        on: refusals.into_iter().map(blocked).collect(),
        look_again: time_of_release(next),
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
        && observed.min_ready.is_zero()
        && observed
            .desired_brokers_without(Broker::serves)
            .next()
            .is_none()
}

/// The time until a time-based guard passes: `minReadySeconds` or the maintenance window.
fn time_of_release(next: &Restart<'_>) -> Option<Duration> {
    let observed = next.facts.observed;
    let settled = guards::settling(next).map(|(_, remaining)| remaining);
    let opens = window::opens_in(&observed.windows, observed.seen_at)
        .filter(|wait| !wait.is_zero() && !next.facts.skips_windows());
    settled.into_iter().chain(opens).min()
}

/// Returns what any guard refuses for any broker. A [`Plan`] has only the nearest released reason of each.
pub(crate) fn refusals(facts: &Facts<'_>) -> Vec<Finding> {
    let brokers = facts.observed.brokers.iter();
    let restarts = brokers.filter_map(|broker| Restart::of(facts, broker));
    let check = |restart| {
        ROLLOUT_GUARDS
            .iter()
            .filter_map(move |it| it.check(&restart))
    };
    restarts.flat_map(check).collect()
}
