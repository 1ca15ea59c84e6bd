//! Decides the next steps and the status of a RivvenConnect.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::changes::{changes, create_topic, is_scaling};
use super::connector::Connector;
use super::deletion;
use super::observation::{Object, Observation, RequestedConnector, Topics, Worker};
use super::placement::is_job;
use super::state::{ConnectorState, State, states};
use super::workers::{blocked_by, fault};
use crate::decision::{Blocked, ConditionStatus, ConditionType, Decision};
use crate::facts::Cluster;
use crate::guard::{self, Guard, joined, refusals};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};

#[doc(hidden)]
pub use super::guards::GUARDS;
#[doc(hidden)]
pub use super::step::Step;
#[doc(hidden)]
pub use crate::compat::connect_decide::*;

/// How often to poll workers, because nothing in Kubernetes reports a failing connector.
pub const ASK_AGAIN: Duration = Duration::from_secs(30);
/// The requeue delay during a change that no watch reports.
const SOON: Duration = Duration::from_secs(2);
/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

/// Decides from the observation alone. The operator calls `Input::decide`.
pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    decide_with(GUARDS, observed, now)
}

/// Like [`decide()`], with the given guards. A test removes each guard and expects another result.
pub fn decide_with(
    guards: &[Guard<Observation>],
    observed: &Observation,
    now: DateTime<Utc>,
) -> Decision<Step> {
    if let Some(requested_at) = observed.deletion {
        return deletion::decide(observed, requested_at, now);
    }
    let refusals = refusals(guards, observed);
    if let Some(refusal) = joined(&refusals) {
        return without_leave(refused(observed, &refusals, refusal), observed);
    }
    let decision = monitored(
        connectors_accepted(by_cluster(observed, now), observed),
        observed,
    );
    let decision = without_leave(decision, observed);
    decision.with_condition(
        ConditionType::SpecAccepted,
        true,
        Reason::Accepted,
        "the spec is in force",
    )
}

/// Stops the workers of a RivvenConnect that the cluster no longer allows. A refused or paused spec is no
/// exception, so that neither can be used to keep reading.
fn without_leave(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    if observed.cluster != Cluster::NotAllowed {
        return decision;
    }
    let running = observed.workers.iter();
    let running = running.filter(|worker| !tells_of_completion(worker, observed));
    let stop: Vec<Step> = running.filter_map(Step::delete).collect();
    if stop.is_empty() {
        decision
    } else {
        decision.with_steps(stop).look_again_in(SOON)
    }
}

/// Whether a worker is a finished Job. Without that Job, its source would start again and publish every
/// record twice.
fn tells_of_completion(worker: &Worker, observed: &Observation) -> bool {
    let is_completed = |id: &Connector| {
        let connectors = observed.requested.connectors.iter();
        connectors
            .filter(|wanted| wanted.completed)
            .any(|wanted| wanted.id == *id)
    };
    let job = worker
        .deployment
        .as_ref()
        .filter(|_| is_job(worker.index) && worker.pods.is_empty());
    job.is_some_and(|job| job.runs.iter().all(is_completed))
}

fn refused(observed: &Observation, refusals: &[Cause], joined: Cause) -> Decision<Step> {
    let Cause { reason, message } = joined;
    let decision = waiting(
        observed,
        Phase::waiting(observed.recorded),
        reason,
        message.clone(),
    );
    // An invalid spec needs no requeue, because a watch reports when the user edits it.
    let may_pass = refusals
        .iter()
        .any(|refusal| refusal.reason != Reason::InvalidSpec);
    let decision = if may_pass {
        decision.look_again_in(PREREQUISITE_RETRY)
    } else {
        decision
    };
    decision.with_condition(ConditionType::SpecAccepted, false, reason, message)
}

fn by_cluster(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    match &observed.cluster {
        Cluster::Ready { .. } if observed.paused => paused(observed, now),
        Cluster::Ready { .. } => with_refused_topics(on_cluster(observed, now), observed),
        cluster => {
            let Cause { reason, message } = cluster.standing("connects");
            waiting(
                observed,
                observed.cluster.waiting_phase(observed.recorded),
                reason,
                message,
            )
        }
    }
}

/// Writes nothing but the status, which still reports what is observed.
fn paused(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    const PAUSED: &str = "reconciliation is paused";
    let decision = on_cluster(observed, now);
    let decision = if decision.steps.is_empty() {
        decision
    } else {
        let message = format!("{PAUSED}; not applied: {}", decision.message);
        waiting(
            observed,
            Phase::waiting(observed.recorded),
            Reason::Paused,
            message,
        )
    };
    decision.with_condition(ConditionType::Progressing, false, Reason::Paused, PAUSED)
}

/// Retries the topics that the broker refused, if there are no other steps. The status stays unchanged,
/// because the broker is likely to refuse again.
fn with_refused_topics(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let was_refused = |wanted: &RequestedConnector| {
        wanted
            .refusal
            .as_ref()
            .is_some_and(|refusal| refusal.reason == Reason::BrokerRefused)
    };
    let Topics::Known { again, .. } = &observed.topics else {
        return decision;
    };
    let is_needed = observed.requested.connectors.iter().any(was_refused);
    if !decision.steps.is_empty() || again.is_empty() || !is_needed {
        return decision;
    }
    decision
        .with_steps(again.iter().map(|topic| create_topic(observed, topic)))
        .look_again_in(SOON)
}

fn on_cluster(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    if !observed.finalizer {
        return add_finalizer(observed, now);
    }
    let missing = match &observed.topics {
        Topics::Known { missing, .. } => missing,
        Topics::NotAsked => {
            return unreachable_broker(observed, "the broker has not been checked yet");
        }
        Topics::Unknown { why } => {
            return unreachable_broker(observed, &format!("the broker did not answer: {why}"));
        }
    };
    if let Some(cause) = nothing_can_run(observed) {
        let phase = Phase::waiting(observed.recorded);
        return waiting(observed, phase, cause.reason, cause.message)
            .look_again_in(PREREQUISITE_RETRY);
    }
    let (steps, names): (Vec<Step>, Vec<String>) = changes(observed, missing).into_iter().unzip();
    if !steps.is_empty() {
        return apply(observed, steps, &names.join(", "));
    }
    let blocked_by = blocked_by(observed);
    if let Some(Cause { reason, message }) = observed
        .workers
        .iter()
        .find_map(|worker| fault(worker, now))
    {
        let mut decision = toward(observed, Phase::Degraded, reason, message);
        decision.blocked_by = blocked_by;
        return decision.look_again_in(ASK_AGAIN);
    }
    match blocked_by.first().map(Blocked::cause) {
        Some(cause) => wait_for_workers(observed, cause, blocked_by),
        None => by_connectors(observed),
    }
}

fn add_finalizer(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    let mut decision = if observed.has_served() {
        // The object was replaced, which removed its finalizer. The workers are unaffected, so the
        // phase stays.
        on_cluster(
            &Observation {
                finalizer: true,
                ..observed.clone()
            },
            now,
        )
    } else {
        toward(
            observed,
            Phase::Provisioning,
            Reason::Applying,
            "the finalizer is being added",
        )
    };
    decision.steps = vec![Step::AddFinalizer];
    decision.look_again_in(Duration::ZERO)
}

fn unreachable_broker(observed: &Observation, message: &str) -> Decision<Step> {
    let phase = Phase::Degraded.if_served(observed.recorded);
    waiting(observed, phase, Reason::BrokerUnreachable, message).look_again_in(SOON)
}

/// If every connector is refused and no worker exists, nothing is created.
fn nothing_can_run(observed: &Observation) -> Option<Cause> {
    let messages = refused_connectors(observed);
    let all_refused = messages.len() == observed.requested.connectors.len();
    let none_ran = !observed.workers.iter().any(Worker::exists);
    let first = observed.requested.connectors.first()?.refusal.as_ref()?;
    (all_refused && none_ran).then(|| Cause::new(first.reason, messages.join("; ")))
}

fn apply(observed: &Observation, steps: Vec<Step>, names: &str) -> Decision<Step> {
    let scales = is_scaling(observed);
    let reason = if scales {
        Reason::WorkersChanging
    } else {
        Reason::Applying
    };
    // A connector that has left a removed worker still has to be applied to its new one.
    let phase = changing(
        observed,
        scales || observed.recorded == Some(Phase::Scaling),
    );
    // Requeue at once after writing a Secret: no watch reports it, and a worker is waiting for it.
    let writes_secret = steps
        .iter()
        .any(|step| matches!(step, Step::Apply(Object::Secret(_))));
    toward(observed, phase, reason, format!("{names} being applied"))
        .with_condition(ConditionType::Progressing, true, reason, names)
        .with_steps(steps)
        .look_again_in(if writes_secret { Duration::ZERO } else { SOON })
}

fn wait_for_workers(
    observed: &Observation,
    cause: Cause,
    blocked_by: Vec<Blocked>,
) -> Decision<Step> {
    let Cause { reason, message } = cause;
    let (phase, reason) = if has_failed(observed, reason) {
        (Phase::Degraded, Reason::WorkerNotReady)
    } else {
        (phase_while_starting(observed, reason), reason)
    };
    let mut decision = toward(observed, phase, reason, message.clone()).with_condition(
        ConditionType::Progressing,
        true,
        reason,
        message,
    );
    decision.blocked_by = blocked_by;
    decision.look_again_in(SOON)
}

/// Whether a worker that was running is no longer ready, although the operator did not change it.
fn has_failed(observed: &Observation, reason: Reason) -> bool {
    let was_serving = matches!(observed.recorded, Some(Phase::Ready | Phase::Degraded));
    reason == Reason::WorkersStarting && was_serving && !is_scaling(observed)
}

fn phase_while_starting(observed: &Observation, reason: Reason) -> Phase {
    let of_workers = matches!(reason, Reason::WorkersStarting | Reason::ConnectorMoving);
    // Scaling continues after the last surplus worker is gone, until the other workers are up.
    let goes_on_scaling = observed.recorded == Some(Phase::Scaling) && of_workers;
    let scales = goes_on_scaling || is_scaling(observed);
    changing(observed, scales)
}

/// Every worker is as desired, so the phase depends on what the connectors report.
fn by_connectors(observed: &Observation) -> Decision<Step> {
    let states = states(observed);
    let failing = messages(&states, |state| {
        if let State::Failing(why) = state {
            Some(why)
        } else {
            None
        }
    });
    let refused = messages(&states, |state| {
        if let State::Refused(refusal) = state {
            Some(&refusal.message)
        } else {
            None
        }
    });
    let unknown = messages(&states, |state| {
        if let State::Unknown(why) = state {
            Some(why)
        } else {
            None
        }
    });
    let decision = if !failing.is_empty() {
        toward(
            observed,
            Phase::Degraded,
            Reason::ConnectorFailing,
            failing.join("; "),
        )
    } else if !refused.is_empty() {
        toward(
            observed,
            Phase::Degraded,
            Reason::ConnectorRefused,
            refused.join("; "),
        )
    } else if !unknown.is_empty() {
        let phase = Phase::Degraded.if_served(observed.recorded);
        return waiting(
            observed,
            phase,
            Reason::ConnectorsUnknown,
            unknown.join("; "),
        )
        .look_again_in(SOON);
    } else {
        toward(
            observed,
            Phase::Ready,
            Reason::AsWanted,
            summary(observed, &states),
        )
    };
    let can_ask = observed.health && !observed.placement.runs.is_empty();
    if can_ask {
        decision.look_again_in(ASK_AGAIN)
    } else {
        decision
    }
}

fn messages(states: &[ConnectorState], why: impl Fn(&State) -> Option<&String>) -> Vec<String> {
    states
        .iter()
        .filter_map(|connector| Some(format!("{}: {}", connector.id, why(&connector.state)?)))
        .collect()
}

fn summary(observed: &Observation, states: &[ConnectorState]) -> String {
    let count = |state: State| {
        states
            .iter()
            .filter(|connector| connector.state == state)
            .count()
    };
    let (running, completed, workers) = (
        count(State::Running),
        count(State::Completed),
        observed.placement.runs.len(),
    );
    let ended = if completed > 0 {
        format!("; {completed} completed")
    } else {
        String::new()
    };
    format!(
        "{} running on {}{ended}",
        guard::count(running, "connector"),
        guard::count(workers, "worker")
    )
}

/// The name of each refused connector, with the reason.
fn refused_connectors(observed: &Observation) -> Vec<String> {
    let message = |wanted: &RequestedConnector| {
        Some(format!(
            "{}: {}",
            wanted.id,
            wanted.refusal.as_ref()?.message
        ))
    };
    observed
        .requested
        .connectors
        .iter()
        .filter_map(message)
        .collect()
}

fn connectors_accepted(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    let refused = refused_connectors(observed);
    let (status, reason, message) = if !matches!(observed.topics, Topics::Known { .. }) {
        (
            ConditionStatus::Unknown,
            decision.reason,
            format!("not checked: {}", decision.message),
        )
    } else if refused.is_empty() {
        (
            ConditionStatus::True,
            Reason::Accepted,
            "every enabled connector can be run".to_owned(),
        )
    } else {
        (
            ConditionStatus::False,
            Reason::ConnectorRefused,
            refused.join("; "),
        )
    };
    decision.with_condition(ConditionType::ConnectorsAccepted, status, reason, message)
}

fn monitored(decision: Decision<Step>, observed: &Observation) -> Decision<Step> {
    if !observed.unmonitored {
        return decision;
    }
    let message = "settings.metrics.serviceMonitor is set, and this Kubernetes cluster has no ServiceMonitor: install the Prometheus operator";
    decision.with_condition(
        ConditionType::Monitored,
        false,
        Reason::NoServiceMonitors,
        message,
    )
}

fn changing(observed: &Observation, scales: bool) -> Phase {
    let phase = if scales {
        Phase::Scaling
    } else {
        Phase::Upgrading
    };
    phase.if_served(observed.recorded)
}

fn waiting(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: impl Into<String>,
) -> Decision<Step> {
    let cause = Cause::new(reason, message);
    Decision::waiting(Kind::Connect, observed.recorded, phase, cause)
}

fn toward(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: impl Into<String>,
) -> Decision<Step> {
    Decision::standing(Kind::Connect, observed.recorded, phase, reason, message)
}

/// The decision after a step failed: what to record until the next attempt.
pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
    let reason = if matches!(
        step,
        Step::CreateTopic { .. } | Step::CommitStartOffsets { .. }
    ) {
        Reason::BrokerRefused
    } else {
        Reason::StepFailed
    };
    decided.failed_at(Kind::Connect, reason, step.name(), error)
}
