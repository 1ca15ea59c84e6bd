//! The state of each connector.

use std::collections::BTreeSet;

use super::connector::Connector;
use super::observation::{
    Answer, Observation, Report, RequestedConnector, SpecObservation, Topics,
};
use super::placement::worker_of;
use crate::phase::Phase;
use crate::status::{Cause, Reason};

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum State {
    /// The connector does not run. The others are unaffected.
    Refused(Cause),
    /// The connector starts once it has stopped on another worker, or once its worker is up.
    Waiting(String),
    /// The connector's worker is up and has reported no recent failure.
    Running,
    /// The connector has finished and does not run again.
    Completed,
    /// The connector failed recently, and its worker restarts it with back-off.
    Failing(String),
    /// The connector's worker does not answer, or a dependency could not be read.
    Unknown(String),
}

impl State {
    /// The name in the status.
    pub fn as_str(&self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectorState {
    pub id: Connector,
    pub state: State,
    /// The worker that runs the connector, or is about to.
    pub worker: Option<u32>,
    /// What that worker reported about the connector.
    pub report: Option<Report>,
}

/// Every enabled connector, in the order of the spec.
pub fn states(observed: &Observation) -> Vec<ConnectorState> {
    let connectors = observed.spec.requested.connectors.iter();
    connectors
        .map(|wanted| connector_state(&observed.spec, wanted, observed.meta.last_phase))
        .collect()
}

impl SpecObservation {
    pub fn running_connectors(&self) -> BTreeSet<Connector> {
        let connectors = self.requested.connectors.iter();
        // The phase concerns only the connectors that have no worker.
        let states = connectors.map(|wanted| connector_state(self, wanted, None));
        states
            .filter(|it| it.state == State::Running)
            .map(|it| it.id)
            .collect()
    }
}

fn connector_state(
    observed: &SpecObservation,
    wanted: &RequestedConnector,
    phase: Option<Phase>,
) -> ConnectorState {
    let id = wanted.id.clone();
    let worker = worker_of(&observed.placement.runs, &id);
    let report = worker
        .and_then(|worker| report(observed, worker, &id))
        .cloned();
    let state = state(observed, wanted, worker, phase);
    ConnectorState {
        id,
        state,
        worker,
        report,
    }
}

fn report<'a>(observed: &'a SpecObservation, worker: u32, id: &Connector) -> Option<&'a Report> {
    match &observed.worker(worker)?.answer {
        Answer::Reported(reports) => reports.get(id),
        Answer::NotAsked | Answer::Missing { .. } => None,
    }
}

fn state(
    observed: &SpecObservation,
    wanted: &RequestedConnector,
    worker: Option<u32>,
    phase: Option<Phase>,
) -> State {
    if wanted.completed {
        return State::Completed;
    }
    match (&wanted.refusal, worker) {
        (Some(refusal), None) if only_waits(refusal, phase) => {
            State::Waiting(refusal.message.clone())
        }
        (Some(refusal), None) => State::Refused(refusal.clone()),
        // A refused connector that has a worker runs with its last accepted settings.
        (_, Some(worker)) => state_on_worker(observed, &wanted.id, worker),
        (None, None) if !matches!(observed.topics, Topics::Known { .. }) => {
            State::Unknown("not checked; see the message of the RivvenConnect".to_owned())
        }
        (None, None) => State::Waiting(what_it_waits_for(observed, &wanted.id)),
    }
}

/// Whether a refused connector only waits: for the check of a new image, or for its topic, because a new connect is
/// usually created together with its topics.
pub(super) fn only_waits(refusal: &Cause, phase: Option<Phase>) -> bool {
    refusal.reason == Reason::CheckingPod
        || (refusal.reason == Reason::TopicMissing && !phase.is_some_and(Phase::has_served))
}

fn what_it_waits_for(observed: &SpecObservation, id: &Connector) -> String {
    let Some(waiting) = observed
        .placement
        .waiting
        .iter()
        .find(|waiting| waiting.connector == *id)
    else {
        let why = if observed.requested.replicas == 0 {
            "replicas is 0"
        } else {
            "it waits until the spec is in force; see the message of the RivvenConnect"
        };
        return why.to_owned();
    };
    let to = waiting.to;
    match waiting.on {
        Some(on) => format!("stops on worker {on} before it starts on worker {to}"),
        None => {
            format!("starts on worker {to} once the last change of the workers has taken effect")
        }
    }
}

fn state_on_worker(observed: &SpecObservation, id: &Connector, index: u32) -> State {
    let Some(worker) = observed.worker(index).filter(|worker| worker.is_up()) else {
        return State::Waiting(format!("worker {index} is not up"));
    };
    match &worker.answer {
        // Without a health endpoint, only the state of the worker's pod is known.
        Answer::NotAsked if !observed.health => State::Running,
        Answer::NotAsked => State::Unknown(format!("worker {index} has not been checked yet")),
        Answer::Missing { why } => State::Unknown(format!("worker {index} does not answer: {why}")),
        Answer::Reported(reports) => match reports.get(id) {
            None => State::Unknown(format!("worker {index} does not report it")),
            Some(Report {
                failing: true,
                last_error,
                ..
            }) => State::Failing(last_error.clone().unwrap_or_else(|| "it failed".to_owned())),
            Some(_) => State::Running,
        },
    }
}
