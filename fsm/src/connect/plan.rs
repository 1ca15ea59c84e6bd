//! Plans the steps for the spec in force, and finds the phase from what its workers report.

use std::time::Duration;

use super::changes::{changes, create_topic, is_scaling};
use super::connector::Connector;
use super::deletion;
use super::guards::GUARD_TABLE;
use super::observation::{
    Object, Observation, RequestedConnector, SpecObservation, Topics, Worker,
};
use super::placement::is_job;
use super::state::{ConnectorState, State, only_waits, states};
use super::step::Step;
use super::workers::{blocked_by, fault};
use crate::facts::Cluster;
use crate::phase::Phase;
use crate::reconcile::{Group, Intent, refusals};
use crate::status::{Cause, ConditionStatus, ConditionType, Finding, Reason};
use crate::text;

/// How often to poll workers, because nothing in Kubernetes reports a failing connector.
pub const ASK_AGAIN: Duration = Duration::from_secs(30);
/// The requeue delay during a change that no watch reports.
pub(super) const SOON: Duration = Duration::from_secs(2);
/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

pub(super) fn intent(observed: &Observation) -> Intent<Step> {
    if let Some(requested_at) = observed.deletion {
        return deletion::intent(observed, requested_at);
    }
    let refusals = refusals(Group::Spec, GUARD_TABLE, &observed.spec);
    let refusal = Cause::joined(&refusals);
    let intent = if let Some(refusal) = refusal.clone() {
        // An invalid spec needs no requeue, because a watch reports when the user edits it.
        let may_pass = refusals.iter().any(|it| it.reason != Reason::InvalidSpec);
        Intent::waiting(Phase::waiting(observed.meta.last_phase), refusal)
            .requeue_after(may_pass.then_some(PREREQUISITE_RETRY))
    } else {
        let intent = by_cluster(observed);
        let connectors = connectors_accepted(observed, &intent);
        intent
            .with_findings([connectors])
            .with_findings(unmonitored(observed))
    };
    let stops = stop_if_not_allowed(observed);
    intent
        .requeue_after(stops.first().map(|_| SOON))
        .with_steps(stops)
        .with_findings([Finding::of_spec(refusal.map(Finding::from))])
}

/// Stops the workers of a RivvenConnect that the cluster no longer allows. A refused or paused spec is no
/// exception, so that neither can be used to keep reading.
fn stop_if_not_allowed(observed: &Observation) -> Vec<Step> {
    if observed.spec.cluster != Cluster::NotAllowed {
        return Vec::new();
    }
    let workers = observed.spec.workers.iter();
    let running = workers.filter(|worker| !tells_of_completion(worker, observed));
    running.filter_map(Step::delete).collect()
}

/// Whether a worker is a finished Job. Without that Job, its source would start again and publish every
/// record twice.
pub(super) fn tells_of_completion(worker: &Worker, observed: &Observation) -> bool {
    let is_completed = |id: &Connector| {
        let connectors = observed.spec.requested.connectors.iter();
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

fn by_cluster(observed: &Observation) -> Intent<Step> {
    if !matches!(observed.spec.cluster, Cluster::Ready { .. }) {
        let phase = observed
            .spec
            .cluster
            .waiting_phase(observed.meta.last_phase);
        return Intent::waiting(
            phase,
            observed.spec.cluster.describe(&observed.meta, "connects"),
        );
    }
    if observed.paused {
        return paused(observed);
    }
    let intent = on_cluster(observed);
    let retries = retry_refused_topics(observed);
    if intent.steps.is_empty() && !retries.is_empty() {
        // The status stays as it is, because the broker is likely to refuse again.
        return intent.with_steps(retries).requeue_after(SOON);
    }
    intent
}

/// Writes nothing but the status, which still reports what is observed.
fn paused(observed: &Observation) -> Intent<Step> {
    const PAUSED: &str = "reconciliation is paused";
    let unpaused = on_cluster(observed);
    let intent = if unpaused.steps.is_empty() {
        unpaused
    } else {
        let message = format!("{PAUSED}; not applied: {}", unpaused.cause.text());
        Intent::waiting(
            Phase::waiting(observed.meta.last_phase),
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
    match &observed.spec.topics {
        Topics::Known { again, .. }
            if observed.spec.requested.connectors.iter().any(was_refused) =>
        {
            again
                .iter()
                .map(|topic| create_topic(&observed.spec, topic))
                .collect()
        }
        _ => Vec::new(),
    }
}

fn on_cluster(observed: &Observation) -> Intent<Step> {
    if !observed.finalizer {
        return add_finalizer(observed);
    }
    let missing = match &observed.spec.topics {
        Topics::Known { missing, .. } => missing,
        Topics::NotAsked => {
            return unreachable_broker(observed, "the broker has not been checked yet");
        }
        Topics::Unknown { why } => {
            return unreachable_broker(observed, &format!("the broker did not answer: {why}"));
        }
    };
    if let Some(cause) = nothing_can_run(observed) {
        let phase = Phase::waiting(observed.meta.last_phase);
        return Intent::waiting(phase, cause).requeue_after(PREREQUISITE_RETRY);
    }
    let (steps, descriptions): (Vec<Step>, Vec<String>) =
        changes(&observed.spec, missing).into_iter().unzip();
    if !steps.is_empty() {
        return apply(observed, steps, &descriptions.join(", "));
    }
    let blocked_by = blocked_by(&observed.spec);
    if let Some(cause) = observed
        .spec
        .workers
        .iter()
        .find_map(|worker| fault(worker, observed.meta.now))
    {
        return Intent::because(Phase::Degraded, cause)
            .blocked_by(blocked_by)
            .requeue_after(ASK_AGAIN);
    }
    match blocked_by.first().cloned() {
        Some(cause) => wait_for_workers(observed, cause, blocked_by),
        None => by_connectors(observed),
    }
}

fn add_finalizer(observed: &Observation) -> Intent<Step> {
    let intent = if observed.meta.last_phase.is_some_and(Phase::has_served) {
        // The object was replaced, which removed its finalizer. The workers are unaffected, so the
        // phase stays.
        on_cluster(&Observation {
            finalizer: true,
            ..observed.clone()
        })
    } else {
        // Its topics may have yet to be created, and it would then go back to Pending.
        let phase = nothing_can_run(observed).map_or(Phase::Provisioning, |_| Phase::Pending);
        Intent::new(phase, Reason::Applying, "the finalizer is being added")
    };
    intent.postponed().acting([Step::AddFinalizer])
}

fn unreachable_broker(observed: &Observation, message: &str) -> Intent<Step> {
    let phase = Phase::Degraded.if_served(observed.meta.last_phase);
    Intent::waiting(phase, Cause::new(Reason::BrokerUnreachable, message)).requeue_after(SOON)
}

/// If every connector is refused and no worker exists, nothing is created.
fn nothing_can_run(observed: &Observation) -> Option<Cause> {
    let messages = refused_connectors(&observed.spec);
    let all_refused = messages.len() == observed.spec.requested.connectors.len();
    let none_ran = observed.spec.placement.runs.is_empty()
        && !observed.spec.workers.iter().any(Worker::exists);
    let first = observed
        .spec
        .requested
        .connectors
        .first()?
        .refusal
        .as_ref()?;
    (all_refused && none_ran).then(|| Cause::new(first.reason, messages.join("; ")))
}

fn apply(observed: &Observation, steps: Vec<Step>, changes: &str) -> Intent<Step> {
    let scales = is_scaling(&observed.spec);
    let reason = if scales {
        Reason::WorkersChanging
    } else {
        Reason::Applying
    };
    // A connector that has left a removed worker still has to be applied to its new one.
    let phase = changing(
        observed,
        scales || observed.meta.last_phase == Some(Phase::Scaling),
    );
    // Requeue at once after writing a Secret: no watch reports it, and a worker is waiting for it.
    let writes_secret = steps
        .iter()
        .any(|step| matches!(step, Step::Apply(Object::Secret(_))));
    Intent::new(phase, reason, changes)
        .progressing(true)
        .with_steps(steps)
        .requeue_after(if writes_secret { Duration::ZERO } else { SOON })
}

fn wait_for_workers(observed: &Observation, cause: Cause, blocked_by: Vec<Cause>) -> Intent<Step> {
    let (reason, message) = (cause.reason, cause.message);
    let (phase, reason) = if has_failed(observed, reason) {
        (Phase::Degraded, Reason::WorkerNotReady)
    } else {
        (phase_while_starting(observed, reason), reason)
    };
    Intent::new(phase, reason, message)
        .progressing(true)
        .blocked_by(blocked_by)
        .requeue_after(SOON)
}

/// Whether a worker that was running is no longer ready, although the operator did not change it.
fn has_failed(observed: &Observation, reason: Reason) -> bool {
    let was_serving = matches!(
        observed.meta.last_phase,
        Some(Phase::Ready | Phase::Degraded)
    );
    reason == Reason::WorkersStarting && was_serving && !is_scaling(&observed.spec)
}

fn phase_while_starting(observed: &Observation, reason: Reason) -> Phase {
    let of_workers = matches!(reason, Reason::WorkersStarting | Reason::ConnectorMoving);
    // Scaling continues after the last surplus worker is gone, until the other workers are up.
    let goes_on_scaling = observed.meta.last_phase == Some(Phase::Scaling) && of_workers;
    let scales = goes_on_scaling || is_scaling(&observed.spec);
    changing(observed, scales)
}

/// Every worker is as desired, so the phase depends on what the connectors report.
fn by_connectors(observed: &Observation) -> Intent<Step> {
    let states = states(observed);
    let failing = messages(&states, |state| match state {
        State::Failing(why) => Some(why),
        _ => None,
    });
    let refused = refused_connectors(&observed.spec);
    let unknown = messages(&states, |state| match state {
        State::Unknown(why) => Some(why),
        _ => None,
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
        let phase = Phase::Degraded.if_served(observed.meta.last_phase);
        let cause = Cause::new(Reason::ConnectorsUnknown, unknown.join("; "));
        return Intent::waiting(phase, cause).requeue_after(SOON);
    } else {
        Intent::new(Phase::Ready, Reason::AsWanted, summary(observed, &states))
    };
    let can_ask = observed.spec.health && !observed.spec.placement.runs.is_empty();
    intent.requeue_after(can_ask.then_some(ASK_AGAIN))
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
        observed.spec.placement.runs.len(),
    );
    let ended = if completed > 0 {
        format!("; {completed} completed")
    } else {
        String::new()
    };
    if observed.spec.requested.replicas == 0 {
        return format!("stopped, because replicas is 0{ended}");
    }
    let state = if observed.spec.health {
        "running"
    } else {
        "deployed"
    };
    let unchecked = if observed.spec.health {
        ""
    } else {
        "; not checked, because settings.health.enabled is false"
    };
    format!(
        "{} {state} on {}{ended}{unchecked}",
        text::count(running, "connector"),
        text::count(workers, "worker")
    )
}

/// The name of each refused connector, with the reason.
pub(super) fn refused_connectors(observed: &SpecObservation) -> Vec<String> {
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
    if !matches!(observed.spec.topics, Topics::Known { .. }) {
        let seen = format!("not checked: {}", intent.cause.text());
        return Finding::state(kind, ConditionStatus::Unknown, intent.reason(), seen);
    }
    let Some(seen) = text::list(&refused_connectors(&observed.spec)) else {
        let seen = "every enabled connector can be run";
        return Finding::state(kind, true, Reason::Accepted, seen);
    };
    let connectors = observed.spec.requested.connectors.iter();
    let mut refusals = connectors.filter_map(|it| it.refusal.as_ref());
    let waits = |it| only_waits(it, Some(intent.phase));
    if let Some(first) = refusals.clone().next()
        && refusals.clone().all(waits)
    {
        return Finding::state(kind, ConditionStatus::Unknown, first.reason, seen);
    }
    let refusal = Finding::state(kind, false, Reason::ConnectorRefused, seen);
    if refusals.any(|it| it.reason.needs_user_action()) {
        refusal
    } else {
        refusal.needing_no_user_action()
    }
}

fn unmonitored(observed: &Observation) -> Option<Finding> {
    let seen = "settings.metrics.serviceMonitor is set, and this Kubernetes cluster has no ServiceMonitor: install the Prometheus operator";
    observed
        .spec
        .unmonitored
        .then(|| Finding::new(Reason::NoServiceMonitors, seen))
}

fn changing(observed: &Observation, scales: bool) -> Phase {
    let phase = if scales {
        Phase::Scaling
    } else {
        Phase::Upgrading
    };
    phase.if_served(observed.meta.last_phase)
}
