//! Restarts brokers onto a new revision, one at a time: unavailable brokers first, then the followers,
//! and the controller's leader last. Each reconcile computes the order again.
//!
//! Before a broker restarts, its leaderships move to other brokers. A broker that does not come back
//! halts the rollout.

mod guards;
mod halt;
mod handover;
mod order;
mod silent;

use std::time::Duration;

use crate::cluster::facts::tls::Tls;
use crate::cluster::facts::{Broker, Observation};
use crate::cluster::plan::answer::Plan;
use crate::cluster::plan::storage::Policy;
use crate::cluster::step::Step;
use crate::decision::Blocked;
use crate::reason::{Cause, Reason};
use crate::window;

pub use guards::{AppliesTo, GUARD_TABLE, Guard};
pub(crate) use halt::{outlook, plan as plan_halt, time_to_deadline};
pub use order::NextRestart;
pub(crate) use silent::advice as advice_if_silent;

#[doc(hidden)]
pub use crate::compat::cluster_rollout::*;
pub use crate::compat::guards::rollout::*;

pub fn plan(observed: &Observation) -> Plan {
    plan_by(GUARD_TABLE, observed)
}

/// Like [`plan`], with the given guards.
pub(crate) fn plan_by(guards: &[Guard], observed: &Observation) -> Plan {
    plan_restart(guards, observed, NextRestart::of(observed))
}

/// Like [`plan`], but ends at a broker whose volume may not mount again. Only the restarts that the owner has
/// requested with `--now` then go on.
pub(crate) fn plan_under(observed: &Observation, policy: &Policy) -> Plan {
    let next = NextRestart::of(observed);
    let Some(cause) = next
        .as_ref()
        .and_then(|it| policy.held_brokers.get(&it.broker.ordinal))
    else {
        return plan_restart(GUARD_TABLE, observed, next);
    };
    match NextRestart::among(observed, |it| policy.urgent_restarts.contains(&it)) {
        None => Plan::NeedsPerson(cause.clone()),
        urgent => plan_restart(GUARD_TABLE, observed, urgent),
    }
}

fn plan_restart(guards: &[Guard], observed: &Observation, next: Option<NextRestart<'_>>) -> Plan {
    // Wait until the StatefulSet controller has computed the revision of a changed template. Until then,
    // pods would be compared with the previous revision.
    if observed
        .stateful_set
        .as_ref()
        .is_none_or(|set| set.update_revision.is_none())
    {
        let message = "waiting for Kubernetes to process the latest change of the StatefulSet";
        return Plan::wait(Reason::RevisionUnknown, message, None);
    }
    if let Some(halt) = halt::plan(observed) {
        return halt;
    }
    let Some(next) = next else {
        return Plan::Done;
    };
    let refusals: Vec<Cause> = guards
        .iter()
        .filter_map(|guard| guard.check(&next))
        .map(Cause::from)
        .collect();
    let may_hand_over = refusals.is_empty() || only_readiness_is_late(observed, &refusals);
    if let Some(handover) = handover::plan(&next).filter(|_| may_hand_over) {
        return handover;
    }
    if refusals.is_empty() {
        return restart(&next);
    }
    let on = Some(next.broker.ordinal.to_string());
    let blocked = |Cause { reason, message }| Blocked {
        reason,
        on: on.clone(),
        message,
    };
    Plan::Wait {
        on: refusals.into_iter().map(blocked).collect(),
        look_again: time_of_release(&next),
    }
}

/// Restarts the only broker although it does not answer, if its owner has requested that.
pub(crate) fn restart_silent(observed: &Observation, policy: &Policy) -> Option<Plan> {
    silent::requested_restart(observed, policy).map(|it| restart(&it))
}

/// Restarts the next broker as an unavailable one if its certificate has expired, and its next pod has a
/// valid one or needs none. Its pod is ready, but it would never answer the operator again.
pub(crate) fn replace_expired(observed: &Observation, tls: &Tls) -> Plan {
    let replicas = observed.stateful_set.as_ref().map_or(0, |it| it.replicas);
    match replace_next_expired(observed, tls) {
        // A scale-in waits for the answer of the broker that it removes, so that one is replaced too.
        Plan::Done if replicas > observed.replicas => {
            let with_surplus = Observation {
                replicas,
                ..observed.clone()
            };
            replace_next_expired(&with_surplus, tls)
        }
        plan => plan,
    }
}

fn replace_next_expired(observed: &Observation, tls: &Tls) -> Plan {
    let set = observed.stateful_set.as_ref();
    let is_template_ready = set.is_some_and(|it| it.update_revision.is_some());
    let Some(next) = NextRestart::of(observed).filter(|it| tls.expired_pods.contains(&it.pod.uid))
    else {
        return Plan::Done;
    };
    let mut refusals = GUARD_TABLE.iter().filter_map(|it| it.check_as(&next, true));
    if !tls.next_pod_can_serve || !is_template_ready || refusals.next().is_some() {
        return Plan::Done;
    }
    restart(&next)
}

fn restart(next: &NextRestart<'_>) -> Plan {
    let ordinal = next.broker.ordinal;
    let step = Step::RestartPod {
        ordinal,
        uid: next.pod.uid.clone(),
    };
    if let Some(why) = &next.pod.held {
        return Plan::act(
            step,
            Reason::EvictionHeld,
            format!("broker {ordinal} cannot be restarted: {why}"),
        );
    }
    if order::frees_disk(next.observed, next.pod) {
        let message =
            format!("broker {ordinal} restarts, which frees the space of its write-ahead log");
        return Plan::act(step, Reason::FreeingDisk, message);
    }
    Plan::act(
        step,
        Reason::RevisionOutdated,
        format!("broker {ordinal} is next to restart onto the new revision"),
    )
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
fn time_of_release(next: &NextRestart<'_>) -> Option<Duration> {
    let settled = guards::settling(next).map(|(_, remaining)| remaining);
    let opens = window::opens_in(&next.observed.windows, next.observed.seen_at)
        .filter(|wait| !wait.is_zero());
    settled.into_iter().chain(opens).min()
}

/// Whether the next restart is only a repair, because its broker is already unavailable.
pub fn repairs(observed: &Observation) -> bool {
    NextRestart::of(observed).is_some_and(|next| next.broker.is_unavailable())
}
