//! Decides what happens while an edit is not in force: what runs keeps running, and a stop still works.

use std::collections::BTreeSet;
use std::time::Duration;

use super::connector::{Connector, Role};
use super::decide::{SOON, refused_connectors, tells_of_completion};
use super::guards::GUARD_TABLE;
use super::observation::{Observation, RequestedConnector, Topics, Worker};
use super::rollout::Rollout;
use super::step::Step;
use super::validation;
use crate::access;
use crate::facts::{Cluster, Presence};
use crate::input::Subject;
use crate::phase::{Kind, Phase};
use crate::reconcile::{CommonStep, Intent, refusals};
use crate::status::{ConditionType, Confirmation, Finding, Reason};

/// The polling interval: no watch reports a Secret, a sink's progress, or the previous cluster.
const POLL: Duration = Duration::from_secs(10);

/// Why the workers keep the last accepted spec as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    Refused(Finding),
    /// The cluster of a changed `clusterRef` cannot be used.
    Target(Cluster),
    /// The target is checked, and the previous cluster may have records that sinks have not delivered.
    Draining {
        why: String,
        generation: i64,
    },
}

/// How far the requested spec is from being in force. The default changes no decision.
#[derive(Clone, Debug, Default)]
pub struct Edit {
    /// If set, the observation is that of the last accepted spec.
    pub hold: Option<Hold>,
    /// The worker has not validated the changed connectors yet, so nothing is rendered.
    pub is_validating: bool,
    /// The name and the state of the Job for that, if it is desired or exists.
    pub job: Option<(String, Presence)>,
    /// The connectors that may not go on with their accepted settings.
    pub must_stop: BTreeSet<Connector>,
    /// Those of them that may expose a column or admit a sender against their owner's wish.
    pub(super) restricted: BTreeSet<Connector>,
    /// Such a connector, or every worker, has to stop. The decision must then be made even if a read has failed.
    pub is_urgent: bool,
    /// The read that has failed, so that nothing is rendered.
    pub unreadable: Option<String>,
}

impl Hold {
    /// Returns why the spec that was `observed` is refused.
    pub fn of_spec(observed: &Observation) -> Option<Self> {
        Finding::joined(&refusals(GUARD_TABLE, observed)).map(Self::Refused)
    }

    /// Returns why the workers could not reach the broker with the TLS settings that were observed.
    pub fn of_tls(rollout: &Rollout) -> Option<Self> {
        // An issued certificate is renewed only once the new issuer is in force.
        let problem = rollout
            .certificate
            .as_ref()
            .filter(|it| !it.is_issued)?
            .problem
            .as_ref()?;
        Some(Self::Refused(Finding::new(
            Reason::CertificateInvalid,
            problem,
        )))
    }

    /// Returns why the connectors could not run on the cluster that was `observed`.
    pub fn of_target(observed: &Observation, edit: &Edit, rollout: &Rollout) -> Option<Self> {
        // A sink's topic may appear only once the sources have moved.
        let is_obstacle = |it: &RequestedConnector| {
            let reason = it.refusal.as_ref().map(|it| Reason::from(it.reason));
            reason
                .is_some_and(|reason| it.id.role == Role::Source || reason != Reason::TopicMissing)
        };
        let refusal = if !matches!(observed.cluster, Cluster::Ready { .. }) {
            return Some(Self::Target(observed.cluster.clone()));
        } else if let Topics::Unknown { why } = &observed.topics {
            let seen = format!("clusterRef: the broker did not answer: {why}");
            Finding::new(Reason::BrokerUnreachable, seen)
        } else if edit.is_validating {
            validation::in_progress()
        } else if let Some(check) = rollout.refusal.clone() {
            check.into()
        } else if observed.requested.connectors.iter().any(is_obstacle) {
            let refused = refused_connectors(observed).join("; ");
            Finding::new(
                Reason::ConnectorRefused,
                format!("clusterRef: the move waits for {refused}"),
            )
        } else {
            return Self::of_tls(rollout);
        };
        Some(Self::Refused(refusal))
    }

    fn finding(&self, subject: &Subject<'_>) -> Finding {
        match self {
            Self::Refused(refusal) => refusal.clone(),
            Self::Target(cluster) => subject.cluster_state(cluster, "connects").into(),
            Self::Draining { why, generation } => {
                let confirmation = Confirmation::set(Confirmation::MOVE, &generation.to_string());
                let command = confirmation.command(Kind::Connect, subject.key);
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
pub fn has_active_source(observed: &Observation) -> bool {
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
    pub(super) fn job_step(&self) -> Option<CommonStep> {
        match self.job.clone()? {
            (_, Presence::Missing) => Some(CommonStep::ValidateConnectors),
            (job, Presence::Surplus { uid }) => Some(CommonStep::DeleteJob { job, uid }),
            _ => None,
        }
    }

    pub(super) fn failed_read(&self) -> Option<Finding> {
        Some(Finding::new(Reason::Unreadable, self.unreadable.as_ref()?))
    }

    /// Reports a failed read: as the cause if nothing else keeps the spec from being rendered.
    pub(super) fn with_failed_read(
        &self,
        intent: Intent<Step>,
        observed: &Observation,
    ) -> Intent<Step> {
        let Some(cause) = self.failed_read().filter(|_| observed.deletion.is_none()) else {
            return intent;
        };
        let is_only_obstacle =
            matches!(observed.cluster, Cluster::Ready { .. }) && Hold::of_spec(observed).is_none();
        let intent = if is_only_obstacle {
            Intent::waiting(Phase::waiting(observed.recorded), cause.clone())
                .with_findings([Finding::of_spec(Some(cause))])
        } else {
            intent.with_findings([Finding::note(cause.reason(), cause.text())])
        };
        intent.look_again_in(POLL)
    }

    /// Whether the worker is deployed with a connector that must stop.
    pub(super) fn forbids(&self, worker: &Worker) -> bool {
        runs_any(worker, &self.must_stop)
    }

    /// Reports why the edit is not in force. The steps of `intent` maintain the accepted spec, and stay.
    pub(super) fn report(
        &self,
        mut intent: Intent<Step>,
        subject: &Subject<'_>,
        observed: &Observation,
    ) -> Intent<Step> {
        let cause = match &self.hold {
            Some(hold) => hold.finding(subject),
            None if self.is_validating && observed.paused => Finding::new(
                Reason::Paused,
                "reconciliation is paused; the changed connectors are not applied",
            ),
            None if self.is_validating => validation::in_progress(),
            None => return intent,
        };
        let has_fault = self.hold.is_some() && intent.phase == Phase::Degraded;
        let is_change = matches!(cause.reason(), Reason::CheckingPod | Reason::SinksDraining);
        let phase = if is_change && !has_fault {
            Phase::Upgrading.if_served(observed.recorded)
        } else {
            Phase::waiting(observed.recorded)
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
            .look_again_in(intent.requeue)
            .look_again_in(POLL)
    }

    /// Adds the stops that wait for nothing. They come first, so that no failing step holds them back.
    ///
    /// A worker that cannot be rendered again without a forbidden connector stops with all its connectors.
    pub(super) fn with_stops(
        &self,
        mut intent: Intent<Step>,
        observed: &Observation,
        login: access::Confirmation,
    ) -> Intent<Step> {
        if observed.paused || observed.deletion.is_some() {
            return intent;
        }
        let is_stuck = login == access::Confirmation::LeftOut
            || Hold::of_spec(observed).is_some()
            || !(self.is_validating || matches!(observed.topics, Topics::Known { .. }));
        // The proxy usually confirms a login within seconds, but nothing bounds that wait.
        let awaits_login = login == access::Confirmation::Pending && !self.is_validating;
        let must_stop = |worker: &&Worker| {
            observed.requested.replicas == 0
                || (is_stuck && self.forbids(worker))
                || (awaits_login && runs_any(worker, &self.restricted))
        };
        let workers = observed.workers.iter();
        let stops: Vec<Step> = workers
            .filter(must_stop)
            .filter(|it| !tells_of_completion(it, observed))
            .filter_map(Step::delete)
            .collect();
        let again = stops.first().map(|_| SOON);
        intent.steps.retain(|it| !stops.contains(it));
        intent.steps.splice(0..0, stops);
        intent.look_again_in(again)
    }
}
