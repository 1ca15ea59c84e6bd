//! Decides what happens while an edit is not in force: what runs keeps running, and a stop still works.

use std::collections::BTreeSet;
use std::time::Duration;

use rivven_contract::keys;

use super::connector::{Connector, Role};
use super::guards::GUARD_TABLE;
use super::observation::{
    Edit, Hold, Observation, RequestedConnector, SpecObservation, Topics, Worker,
};
use super::plan::{SOON, refused_connectors, tells_of_completion};
use super::step::Step;
use super::validation;
use crate::access;
use crate::facts::{Cluster, Presence};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Group, Intent, JobStep, Meta, refusals};
use crate::status::{Cause, ConditionType, Confirmation, Finding, Reason};

/// The polling interval: no watch reports a Secret, a sink's progress, or the previous cluster.
const POLL: Duration = Duration::from_secs(10);

impl Hold {
    /// Returns why the spec that was `observed` is refused.
    pub fn of_spec(observed: &SpecObservation) -> Option<Self> {
        Cause::joined(&refusals(Group::Spec, GUARD_TABLE, observed))
            .map(|it| Self::Refused(it.into()))
    }

    /// Returns why the workers could not reach the broker with the TLS settings that were `observed`.
    pub fn of_tls(observed: &SpecObservation) -> Option<Self> {
        // An issued certificate is renewed only once the new issuer is in force.
        let certificate = observed.rollout.certificate.as_ref();
        let problem = certificate.filter(|it| !it.is_issued)?.problem.as_ref()?;
        let refusal = Finding::new(Reason::CertificateInvalid, problem);
        Some(Self::Refused(refusal))
    }

    /// Returns why the connectors could not run on the cluster that was `observed`.
    pub fn of_target(observed: &SpecObservation) -> Option<Self> {
        // A sink's topic may appear only once the sources have moved.
        let is_obstacle = |it: &RequestedConnector| {
            let refusal = it.refusal.as_ref();
            refusal
                .is_some_and(|why| it.id.role == Role::Source || why.reason != Reason::TopicMissing)
        };
        let refusal = if !matches!(observed.cluster, Cluster::Ready { .. }) {
            return Some(Self::Target(observed.cluster.clone()));
        } else if let Topics::Unknown { why } = &observed.topics {
            let seen = format!("clusterRef: the broker did not answer: {why}");
            Finding::new(Reason::BrokerUnreachable, seen)
        } else if observed.is_validating {
            validation::in_progress()
        } else if let Some(check) = observed.rollout.refusal.clone() {
            check.into()
        } else if observed.requested.connectors.iter().any(is_obstacle) {
            let refused = refused_connectors(observed).join("; ");
            Finding::new(
                Reason::ConnectorRefused,
                format!("clusterRef: the move waits for {refused}"),
            )
        } else {
            return Self::of_tls(observed);
        };
        Some(Self::Refused(refusal))
    }

    fn finding(&self, meta: &Meta) -> Finding {
        match self {
            Self::Refused(refusal) => refusal.clone(),
            Self::Target(cluster) => cluster.describe(meta, "connects").into(),
            Self::Draining { why, generation } => {
                let confirmation = Confirmation::set(keys::CONFIRM_MOVE, &generation.to_string());
                let command = confirmation.command(Kind::Connect, meta.key());
                let seen = format!(
                    "clusterRef: the sources stay stopped until the sinks have delivered the records of the previous cluster, and {why}"
                );
                Finding::new(Reason::SinksDraining, seen)
                    .with_action(format!(
                        "to leave these records undelivered, run: {command}"
                    ))
                    .confirmed_by(confirmation)
            }
        }
    }
}

/// Whether a source may still publish. Until none does, a sink without lag proves nothing.
pub(super) fn has_active_source(observed: &SpecObservation) -> bool {
    observed.workers.iter().any(|worker| {
        let deployed = worker.deployment.iter().flat_map(|it| &it.runs);
        let mut runs = worker.pods.iter().flat_map(|it| &it.runs).chain(deployed);
        // A Deployment whose controller is behind may still create a pod of its previous template.
        runs.any(|id| id.role == Role::Source)
            || worker.deployment.as_ref().is_some_and(|it| !it.observed)
    })
}

fn runs_any(worker: &Worker, connectors: &BTreeSet<Connector>) -> bool {
    let deployment = worker.deployment.as_ref();
    deployment.is_some_and(|it| !it.runs.is_disjoint(connectors))
}

impl Edit {
    pub(super) fn job_step(&self) -> Option<Step> {
        match self.job.clone()? {
            (_, Presence::Missing) => Some(Step::ValidateConnectors),
            (job, Presence::Surplus { uid }) => Some(Step::Job(JobStep::DeleteJob { job, uid })),
            _ => None,
        }
    }

    /// Whether the worker is deployed with a connector that must stop.
    pub(super) fn forbids(&self, worker: &Worker) -> bool {
        runs_any(worker, &self.must_stop)
    }
}

pub(super) fn failed_read(observed: &SpecObservation) -> Option<Finding> {
    let why = observed.unreadable.as_ref()?;
    Some(Finding::new(Reason::Unreadable, why))
}

/// Reports a failed read: as the cause if nothing else keeps the spec from being rendered.
pub(super) fn with_failed_read(intent: Intent<Step>, observed: &Observation) -> Intent<Step> {
    let Some(cause) = failed_read(&observed.spec).filter(|_| observed.deletion.is_none()) else {
        return intent;
    };
    let is_only_obstacle = matches!(observed.spec.cluster, Cluster::Ready { .. })
        && Hold::of_spec(&observed.spec).is_none();
    let intent = if is_only_obstacle {
        Intent::waiting(Phase::waiting(observed.meta.last_phase), cause.clone())
            .with_findings([Finding::of_spec(Some(cause))])
    } else {
        intent.with_findings([Finding::note(cause.reason(), cause.text())])
    };
    intent.requeue_after(POLL)
}

/// Reports why the edit is not in force. The steps of `intent` maintain the accepted spec, and stay.
pub(super) fn with_hold(mut intent: Intent<Step>, observed: &Observation) -> Intent<Step> {
    let cause = match &observed.edit.hold {
        Some(hold) => hold.finding(&observed.meta),
        None if observed.spec.is_validating && observed.paused => Finding::new(
            Reason::Paused,
            "reconciliation is paused; the changed connectors are not applied",
        ),
        None if observed.spec.is_validating => validation::in_progress(),
        None => return intent,
    };
    let has_fault = observed.edit.hold.is_some() && intent.phase == Phase::Degraded;
    let is_change = matches!(cause.reason(), Reason::CheckingPod | Reason::SinksDraining);
    let phase = if is_change && !has_fault {
        Phase::Upgrading.if_served(observed.meta.last_phase)
    } else {
        Phase::waiting(observed.meta.last_phase)
    };
    let outdated = [
        ConditionType::SpecAccepted,
        ConditionType::ConnectorsAccepted,
    ];
    intent
        .findings
        .retain(|it| it.condition().is_none_or(|it| !outdated.contains(&it.kind)));
    Intent::waiting(phase, cause.clone())
        .with_findings(has_fault.then(|| Finding::note(intent.reason(), intent.cause.text())))
        .with_findings(intent.findings)
        .with_findings([Finding::of_spec(Some(cause))])
        .with_steps(intent.steps)
        .requeue_after(intent.requeue)
        .requeue_after(POLL)
}

/// Adds the stops that wait for nothing. They come first, so that no failing step holds them back.
///
/// A worker that cannot be rendered again without a forbidden connector stops with all its connectors.
pub(super) fn with_stops(mut intent: Intent<Step>, observed: &Observation) -> Intent<Step> {
    if observed.paused || observed.deletion.is_some() {
        return intent;
    }
    let is_stuck = observed.login == access::PolicySync::LeftOut
        || Hold::of_spec(&observed.spec).is_some()
        || !(observed.spec.is_validating || matches!(observed.spec.topics, Topics::Known { .. }));
    // The proxy usually confirms a login within seconds, but nothing bounds that wait.
    let awaits_login =
        observed.login == access::PolicySync::Pending && !observed.spec.is_validating;
    let must_stop = |worker: &&Worker| {
        observed.spec.requested.replicas == 0
            || (is_stuck && observed.edit.forbids(worker))
            || (awaits_login && runs_any(worker, &observed.edit.restricted))
    };
    let workers = observed.spec.workers.iter();
    let stops: Vec<Step> = workers
        .filter(must_stop)
        .filter(|it| !tells_of_completion(it, observed))
        .filter_map(Step::delete)
        .collect();
    let again = stops.first().map(|_| SOON);
    intent.steps.retain(|it| !stops.contains(it));
    intent.steps.splice(0..0, stops);
    intent.requeue_after(again)
}
