//! Decides the next steps and the status of a RivvenConnect.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::changes::{changes, create_topic, is_scaling};
use super::connector::Connector;
use super::deletion;
use super::observation::{Object, Observation, RequestedConnector, Topics, Worker};
use super::placement::is_job;
use super::state::{ConnectorState, State, only_waits, states};
use super::workers::{blocked_by, fault};
use crate::decision::Blocked;
use crate::facts::Cluster;
use crate::guard;
use crate::input::Subject;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};
use crate::reconcile::{Guard, Intent, refusals};
use crate::status::{ConditionStatus, ConditionType, Finding};

pub use super::step::Step;

/// How often to poll workers, because nothing in Kubernetes reports a failing connector.
pub const ASK_AGAIN: Duration = Duration::from_secs(30);
/// The requeue delay during a change that no watch reports.
pub(super) const SOON: Duration = Duration::from_secs(2);
/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

/// Decides from the observation, and from [`Rollout::needs_offsets`](super::rollout::Rollout::needs_offsets).
pub(crate) fn intent(
    guards: &[Guard<Observation>],
    subject: &Subject<'_>,
    observed: &Observation,
    needs_offsets: bool,
) -> Intent<Step> {
    if let Some(requested_at) = observed.deletion {
        return deletion::intent(observed, requested_at, subject.now);
    }
    let refusals = refusals(guards, observed);
    let refusal = Finding::joined(&refusals);
    let intent = if let Some(refusal) = refusal.clone() {
        // An invalid spec needs no requeue, because a watch reports when the user edits it.
        let may_pass = refusals.iter().any(|it| it.reason() != Reason::InvalidSpec);
        Intent::waiting(Phase::waiting(observed.recorded), refusal)
            .look_again_in(may_pass.then_some(PREREQUISITE_RETRY))
    } else {
        let intent = by_cluster(subject, observed, needs_offsets);
        let connectors = connectors_accepted(observed, &intent);
        intent
            .with_findings([connectors])
            .with_findings(unmonitored(observed))
    };
    let stops = stop_if_not_allowed(observed);
    intent
        .look_again_in(stops.first().map(|_| SOON))
        .with_steps(stops)
        .with_findings([Finding::of_spec(refusal)])
}

/// Stops the workers of a RivvenConnect that the cluster no longer allows. A refused or paused spec is no
/// exception, so that neither can be used to keep reading.
fn stop_if_not_allowed(observed: &Observation) -> Vec<Step> {
    if observed.cluster != Cluster::NotAllowed {
        return Vec::new();
    }
    let workers = observed.workers.iter();
    let running = workers.filter(|worker| !tells_of_completion(worker, observed));
    running.filter_map(Step::delete).collect()
}

/// Whether a worker is a finished Job. Without that Job, its source would start again and publish every
/// record twice.
pub(super) fn tells_of_completion(worker: &Worker, observed: &Observation) -> bool {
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

fn by_cluster(subject: &Subject<'_>, observed: &Observation, needs_offsets: bool) -> Intent<Step> {
    if !matches!(observed.cluster, Cluster::Ready { .. }) {
        let phase = observed.cluster.waiting_phase(observed.recorded);
        return Intent::waiting(phase, subject.cluster_state(&observed.cluster, "connects"));
    }
    if observed.paused {
        return paused(observed, needs_offsets, subject.now);
    }
    let intent = on_cluster(observed, needs_offsets, subject.now);
    let retries = retry_refused_topics(observed);
    if intent.steps.is_empty() && !retries.is_empty() {
        // The status stays as it is, because the broker is likely to refuse again.
        return intent.with_steps(retries).look_again_in(SOON);
    }
    intent
}

/// Writes nothing but the status, which still reports what is observed.
fn paused(observed: &Observation, needs_offsets: bool, now: DateTime<Utc>) -> Intent<Step> {
    const PAUSED: &str = "reconciliation is paused";
    let unpaused = on_cluster(observed, needs_offsets, now);
    let intent = if unpaused.steps.is_empty() {
        unpaused
    } else {
        let message = format!("{PAUSED}; not applied: {}", unpaused.cause.text());
        Intent::waiting(
            Phase::waiting(observed.recorded),
            Cause::new(Reason::Paused, message),
        )
    };
    intent.with_findings([Finding::state(
        ConditionType::Progressing,
        false,
        Reason::Paused,
        PAUSED,
    )])
}

fn retry_refused_topics(observed: &Observation) -> Vec<Step> {
    let was_refused = |wanted: &RequestedConnector| {
        wanted
            .refusal
            .as_ref()
            .is_some_and(|refusal| refusal.reason == Reason::BrokerRefused)
    };
    match &observed.topics {
        Topics::Known { again, .. } if observed.requested.connectors.iter().any(was_refused) => {
            again
                .iter()
                .map(|topic| create_topic(observed, topic))
                .collect()
        }
        _ => Vec::new(),
    }
}

fn on_cluster(observed: &Observation, needs_offsets: bool, now: DateTime<Utc>) -> Intent<Step> {
    if !observed.finalizer {
        return add_finalizer(observed, needs_offsets, now);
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
        return Intent::waiting(phase, cause).look_again_in(PREREQUISITE_RETRY);
    }
    let (steps, descriptions): (Vec<Step>, Vec<String>) = changes(observed, missing, needs_offsets)
        .into_iter()
        .unzip();
    if !steps.is_empty() {
        return apply(observed, steps, &descriptions.join(", "));
    }
    let blocked_by = blocked_by(observed);
    if let Some(Cause { reason, message }) = observed
        .workers
        .iter()
        .find_map(|worker| fault(worker, now))
    {
        return Intent::new(Phase::Degraded, reason, message)
            .blocked_by(blocked_by)
            .look_again_in(ASK_AGAIN);
    }
    match blocked_by.first().map(Blocked::cause) {
        Some(cause) => wait_for_workers(observed, cause, blocked_by),
        None => by_connectors(observed),
    }
}

fn add_finalizer(observed: &Observation, needs_offsets: bool, now: DateTime<Utc>) -> Intent<Step> {
    let intent = if observed.has_served() {
        // The object was replaced, which removed its finalizer. The workers are unaffected, so the
        // phase stays.
        on_cluster(
            &Observation {
                finalizer: true,
                ..observed.clone()
            },
            needs_offsets,
            now,
        )
    } else {
        // Its topics may have yet to be created, and it would then go back to Pending.
        let phase = nothing_can_run(observed).map_or(Phase::Provisioning, |_| Phase::Pending);
        Intent::new(phase, Reason::Applying, "the finalizer is being added")
    };
    intent.postponed().acting([Step::AddFinalizer])
}

fn unreachable_broker(observed: &Observation, message: &str) -> Intent<Step> {
    let phase = Phase::Degraded.if_served(observed.recorded);
    Intent::waiting(phase, Cause::new(Reason::BrokerUnreachable, message)).look_again_in(SOON)
}

/// If every connector is refused and no worker exists, nothing is created.
fn nothing_can_run(observed: &Observation) -> Option<Cause> {
    let messages = refused_connectors(observed);
    let all_refused = messages.len() == observed.requested.connectors.len();
    let none_ran =
        observed.placement.runs.is_empty() && !observed.workers.iter().any(Worker::exists);
    let first = observed.requested.connectors.first()?.refusal.as_ref()?;
    (all_refused && none_ran).then(|| Cause::new(first.reason, messages.join("; ")))
}

fn apply(observed: &Observation, steps: Vec<Step>, changes: &str) -> Intent<Step> {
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
    Intent::new(phase, reason, changes)
        .progressing(true)
        .with_steps(steps)
        .look_again_in(if writes_secret { Duration::ZERO } else { SOON })
}

fn wait_for_workers(
    observed: &Observation,
    cause: Cause,
    blocked_by: Vec<Blocked>,
) -> Intent<Step> {
    let Cause { reason, message } = cause;
    let (phase, reason) = if has_failed(observed, reason) {
        (Phase::Degraded, Reason::WorkerNotReady)
    } else {
        (phase_while_starting(observed, reason), reason)
    };
    Intent::new(phase, reason, message)
        .progressing(true)
        .blocked_by(blocked_by)
        .look_again_in(SOON)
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
fn by_connectors(observed: &Observation) -> Intent<Step> {
    let states = states(observed);
    let failing = messages(&states, |state| {
        if let State::Failing(why) = state {
            Some(why)
        } else {
            None
        }
    });
    let refused = refused_connectors(observed);
    let unknown = messages(&states, |state| {
        if let State::Unknown(why) = state {
            Some(why)
        } else {
            None
        }
    });
    let intent = if !failing.is_empty() {
        Intent::new(
            Phase::Degraded,
            Reason::ConnectorFailing,
            failing.join("; "),
        )
    } else if !refused.is_empty() {
        Intent::new(
            Phase::Degraded,
            Reason::ConnectorRefused,
            refused.join("; "),
        )
    } else if !unknown.is_empty() {
        let phase = Phase::Degraded.if_served(observed.recorded);
        let cause = Cause::new(Reason::ConnectorsUnknown, unknown.join("; "));
        return Intent::waiting(phase, cause).look_again_in(SOON);
    } else {
        Intent::new(Phase::Ready, Reason::AsWanted, summary(observed, &states))
    };
    let can_ask = observed.health && !observed.placement.runs.is_empty();
    intent.look_again_in(can_ask.then_some(ASK_AGAIN))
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
    if observed.requested.replicas == 0 {
        return format!("stopped, because replicas is 0{ended}");
    }
    let state = if observed.health {
        "running"
    } else {
        "deployed"
    };
    let unchecked = if observed.health {
        ""
    } else {
        "; not checked, because settings.health.enabled is false"
    };
    format!(
        "{} {state} on {}{ended}{unchecked}",
        guard::count(running, "connector"),
        guard::count(workers, "worker")
    )
}

/// The name of each refused connector, with the reason.
pub(super) fn refused_connectors(observed: &Observation) -> Vec<String> {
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

/// Returns the condition `ConnectorsAccepted`. The `intent` says why the connectors were not checked, if they
/// were not.
fn connectors_accepted(observed: &Observation, intent: &Intent<Step>) -> Finding {
    let kind = ConditionType::ConnectorsAccepted;
    if !matches!(observed.topics, Topics::Known { .. }) {
        let seen = format!("not checked: {}", intent.cause.text());
        return Finding::state(kind, ConditionStatus::Unknown, intent.reason(), seen);
    }
    let Some(seen) = guard::list(&refused_connectors(observed)) else {
        let seen = "every enabled connector can be run";
        return Finding::state(kind, true, Reason::Accepted, seen);
    };
    let connectors = observed.requested.connectors.iter();
    let mut refusals = connectors.filter_map(|it| it.refusal.as_ref());
    let waits = |it| only_waits(it, Some(intent.phase));
    if let Some(first) = refusals.clone().next()
        && refusals.clone().all(waits)
    {
        return Finding::state(kind, ConditionStatus::Unknown, first.reason, seen);
    }
    let refusal = Finding::state(kind, false, Reason::ConnectorRefused, seen);
    if refusals.any(|it| crate::status::Reason::from(it.reason).needs_person()) {
        refusal
    } else {
        refusal.needing_no_person()
    }
}

fn unmonitored(observed: &Observation) -> Option<Finding> {
    let seen = "settings.metrics.serviceMonitor is set, and this Kubernetes cluster has no ServiceMonitor: install the Prometheus operator";
    observed
        .unmonitored
        .then(|| Finding::new(Reason::NoServiceMonitors, seen))
}

fn changing(observed: &Observation, scales: bool) -> Phase {
    let phase = if scales {
        Phase::Scaling
    } else {
        Phase::Upgrading
    };
    phase.if_served(observed.recorded)
}
