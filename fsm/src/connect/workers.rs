//! What is wrong with the workers, and what they wait for.

use chrono::{DateTime, Utc};

use super::observation::{Object, SpecObservation, Worker};
use super::placement::{Waiting, is_job};
use crate::facts::{Presence, pod_fault};
use crate::status::{Cause, Reason};

/// A fault of a worker that does not resolve by itself.
pub(crate) fn fault(worker: &Worker, now: DateTime<Utc>) -> Option<Cause> {
    let index = worker.index;
    let refused = worker
        .deployment
        .as_ref()
        .and_then(|deployment| deployment.refused.as_ref());
    if let Some(why) = refused.filter(|_| worker.pods.is_empty()) {
        return Some(Cause::new(
            Reason::PodRefused,
            format!("worker {index}: its pod cannot be created: {why}"),
        ));
    }
    let pod = &worker.current()?.pod;
    let (reason, message) = pod_fault(pod, None, now)?;
    let reason = if reason == Reason::BrokerExited {
        Reason::WorkerExited
    } else {
        reason
    };
    // The released worker exits with code 0 when one of its sources does (observed on 0.0.22).
    let by_source = pod.last_exit.as_ref().is_some_and(|exit| exit.code == 0);
    let why = if by_source {
        "; one of its sources ended and stopped the worker: its log names the source"
    } else {
        ""
    };
    Some(Cause::new(
        reason,
        format!("worker {index}: {message}{why}"),
    ))
}

/// What the RivvenConnect waits for, the most informative cause first.
pub(crate) fn blocked_by(observed: &SpecObservation) -> Vec<Cause> {
    let objects = observed.objects.iter().filter_map(blocked_by_object);
    let connectors = observed.placement.waiting.iter().map(blocked_by_move);
    let workers = observed
        .workers
        .iter()
        .filter_map(|worker| blocked_by_worker(observed, worker));
    objects.chain(connectors).chain(workers).collect()
}

fn blocked_by_object((object, presence): &(Object, Presence)) -> Option<Cause> {
    presence.obstacle(object.kind())
}

fn blocked_by_move(Waiting { connector, to, on }: &Waiting) -> Cause {
    let message = match on {
        Some(on) => format!("{connector} stops on worker {on} before it starts on worker {to}"),
        None => format!("{connector} starts on worker {to} once the last change has taken effect"),
    };
    Cause {
        reason: Reason::ConnectorMoving,
        on: Some(connector.to_string()),
        message,
    }
}

fn blocked_by_worker(observed: &SpecObservation, worker: &Worker) -> Option<Cause> {
    let index = worker.index;
    let is_desired = observed.placement.runs.contains_key(&index);
    let is_settled = worker
        .deployment
        .as_ref()
        .is_none_or(|deployment| deployment.observed);
    let message = if !is_desired {
        format!("worker {index} is stopping")
    } else if worker.deployment.is_none() && !worker.pods.is_empty() {
        format!("worker {index} restarts when its old pod is gone")
    } else if worker.pods.is_empty() && is_job(index) {
        format!("worker {index} is starting; if it persists, `kubectl describe job` says why")
    } else if !is_settled || !worker.is_up() {
        format!("worker {index} is starting")
    } else {
        return None;
    };
    Some(Cause {
        reason: Reason::WorkersStarting,
        on: Some(index.to_string()),
        message,
    })
}
