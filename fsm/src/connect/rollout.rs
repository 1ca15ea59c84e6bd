//! Guards a change of the settings of the workers' pods, such as image, resources and placement. A
//! worker stops before its successor starts. So the change is checked first, and the workers return
//! to the last settings that ran if a new pod misses its deadline.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::observation::{Object, Observation, Worker};
use super::step::Step;
use super::workers::fault;
use crate::certificate::Validity;
use crate::decision::{ConditionStatus, ConditionType, Decision};
use crate::facts::pod::START_DEADLINE;
use crate::facts::{Cluster, Presence};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};
use crate::warning::mention;

/// The polling interval: no watch reports a quota, a service account, or a Job's pod that is late.
const CHECK_AGAIN: Duration = Duration::from_secs(10);

/// The rollout state, observed in addition to [`Observation`]. The default changes no decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rollout {
    /// Why the requested pod settings are not in force: their check has not passed, or their rollout
    /// was halted. The observation then has the last settings that ran.
    pub refusal: Option<Cause>,
    /// The Job that tests new pod settings, if it is desired or exists.
    pub job: Option<Presence>,
    /// The workers' TLS settings, compared with the brokers'.
    pub certificate: Option<Validity>,
    /// Why the workers do not have the requested `tls` yet.
    pub pending_tls: Option<String>,
}

/// The progress of the rollout of the desired pod settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    Starting,
    /// The container of every worker has started.
    Started,
    /// A worker has missed its deadline, for this reason.
    Failed(String),
}

/// Returns the rollout's progress. `since` is when the settings were applied. A `new_image` that has
/// started is never rolled back, because it may have written checkpoints in a newer format.
pub fn progress(
    observed: &Observation,
    since: DateTime<Utc>,
    new_image: bool,
    now: DateTime<Utc>,
) -> Progress {
    let has_started = |worker: &Worker| {
        let pod = worker.current().map(|current| &current.pod);
        pod.is_some_and(|pod| pod.has_started() == Some(true) && (new_image || !pod.is_held_up()))
    };
    let desired = &observed.placement.runs;
    let workers = || desired.keys().filter_map(|index| observed.worker(*index));
    let started = workers().filter(|worker| has_started(worker)).count();
    if started > 0 && (started == desired.len() || new_image) {
        return Progress::Started;
    }
    let failure = |worker: &Worker| {
        let began = match worker.current() {
            Some(current) => current.pod.created,
            None if worker.pods.is_empty() && worker.deployment.is_some() => since,
            None => return None,
        };
        (!has_started(worker) && now - began >= START_DEADLINE).then(|| {
            let late = || format!("worker {} has not started", worker.index);
            fault(worker, now).map_or_else(late, |cause| cause.message)
        })
    };
    workers()
        .find_map(failure)
        .map_or(Progress::Starting, Progress::Failed)
}

/// Like [`decide()`](super::decide()), and also takes the [`Rollout`] into account.
pub fn decide(observed: &Observation, rollout: &Rollout, now: DateTime<Utc>) -> Decision<Step> {
    let mut decision = super::decide::decide(observed, now);
    let is_accepted = decision
        .condition(ConditionType::SpecAccepted)
        .is_some_and(|accepted| accepted.status == ConditionStatus::True);
    // No check may hold back the stop of workers that the cluster no longer allows.
    if !is_accepted || !observed.finalizer || observed.cluster == Cluster::NotAllowed {
        return decision;
    }
    if let Some(validity) = &rollout.certificate {
        decision = certificate(decision, validity, now);
    }
    if let Some(why) = &rollout.pending_tls {
        mention(&mut decision, why);
    }
    if let Some(refusal) = &rollout.refusal {
        decision = refused(decision, observed, refusal);
    }
    if observed.paused {
        return decision;
    }
    // This step comes first, so that an attempt is recorded before any worker stops for it.
    let record = Step::Apply(Object::ConfigMap);
    if observed.presence(Object::ConfigMap) == Some(&Presence::Stale) {
        decision.steps.insert(0, record);
    }
    let object = Object::CheckJob;
    decision.with_steps(match rollout.job.clone() {
        Some(Presence::Missing) => Some(Step::Apply(object)),
        Some(Presence::Surplus { uid }) => Some(Step::DeleteObject { object, uid }),
        _ => None,
    })
}

/// While the pod settings are refused, the rest of the spec waits too, because its connectors may need
/// the new image. If no worker runs, there is nothing to protect, and the rest is applied.
fn refused(
    mut decision: Decision<Step>,
    observed: &Observation,
    refusal: &Cause,
) -> Decision<Step> {
    let Cause { reason, message } = refusal.clone();
    let is_halted = reason == Reason::RolloutHalted;
    let mut pods = observed.workers.iter().flat_map(|worker| &worker.pods);
    if !is_halted && !decision.steps.is_empty() && pods.any(|pod| pod.pod.is_up()) {
        let mut held = Decision::waiting(
            Kind::Connect,
            observed.recorded,
            Phase::Upgrading.if_served(observed.recorded),
            refusal.clone(),
        );
        decision.conditions.retain(|condition| {
            held.condition(condition.kind).is_none() && condition.kind != ConditionType::Progressing
        });
        held.conditions.append(&mut decision.conditions);
        decision = held;
    } else if decision.phase == Phase::Ready {
        decision.reason = reason;
        decision.message = format!(
            "{message}; the workers keep their previous pod settings: {}",
            decision.message
        );
    }
    if !is_halted {
        decision = decision.look_again_in(CHECK_AGAIN);
    }
    decision.with_condition(ConditionType::SpecAccepted, false, reason, message)
}

/// Warns early about a bad certificate, and reports it as the cause once connectors fail.
///
/// A worker keeps its connection after its certificate has expired, and sees only a closed connection
/// when the broker refuses it.
fn certificate(
    decision: Decision<Step>,
    validity: &Validity,
    now: DateTime<Utc>,
) -> Decision<Step> {
    let mut decision = validity.report(decision, now);
    let Some(Cause { reason, message }) = validity.cause(now) else {
        return decision;
    };
    if reason != Reason::CertificateInvalid {
        return decision;
    }
    match decision.reason {
        Reason::AsWanted => mention(&mut decision, &message),
        Reason::ConnectorFailing => decision.message = format!("{message}; {}", decision.message),
        _ => return decision,
    }
    decision.reason = reason;
    decision
}
