//! Guards a change of the settings of the workers' pods, such as image, resources and placement. A
//! worker stops before its successor starts. So the change is checked first, and the workers return
//! to the last settings that ran if a new pod misses its deadline.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::guards::GUARD_TABLE;
use super::observation::{Object, Observation, Rollout};
use super::plan;
use super::step::Step;
use crate::facts::{Cluster, Presence};
use crate::phase::Phase;
use crate::reconcile::{Group, Intent, refusals};
use crate::status::{Cause, ConditionType, Finding, Reason};

/// The polling interval: no watch reports a quota, a service account, or a Job's pod that is late.
const CHECK_AGAIN: Duration = Duration::from_secs(10);

/// Holds back the plan while the pods are checked, and reports on their rollout.
pub(super) fn intent(observed: &Observation) -> Intent<Step> {
    let (meta, spec) = (&observed.meta, &observed.spec);
    let (rollout, by_spec) = (&spec.rollout, plan::intent(observed));
    // No check may hold back the stop of workers that the cluster no longer allows.
    let is_ending = observed.deletion.is_some() || spec.cluster == Cluster::NotAllowed;
    if is_ending || !observed.finalizer || !refusals(Group::Spec, GUARD_TABLE, spec).is_empty() {
        return by_spec;
    }
    let findings = findings(rollout, by_spec.phase, &by_spec.cause, meta.now);

    // While the pod settings are checked, the rest of the spec waits too, because its connectors may
    // need the new image. If no worker runs, there is nothing to protect, and the rest is applied.
    let check = rollout
        .refusal
        .as_ref()
        .filter(|it| it.reason != Reason::RolloutHalted);
    let mut pods = spec.workers.iter().flat_map(|worker| &worker.pods);
    let connectors = spec.requested.connectors.iter();
    let mut refused = connectors.filter_map(|it| it.refusal.as_ref());
    let awaits_image = refused.any(|it| it.reason == Reason::CheckingPod);
    // An edit that stops a connector waits for no check.
    let is_urgent = spec.workers.iter().any(|it| observed.edit.forbids(it));
    let has_rest = awaits_image || !by_spec.steps.is_empty();
    let intent = match check {
        Some(check) if !is_urgent && has_rest && pods.any(|it| it.pod.is_up()) => {
            Intent::waiting(Phase::Upgrading.if_served(meta.last_phase), check.clone())
                .with_findings(by_spec.findings)
        }
        _ => by_spec,
    };
    let certificate = rollout.certificate.as_ref();
    let steps = steps_around(intent.steps, observed);
    Intent { steps, ..intent }
        .with_findings(findings)
        .requeue_after(check.map(|_| CHECK_AGAIN))
        .requeue_after(certificate.and_then(|it| it.requeue_after(meta.now)))
}

/// An attempt is recorded before any worker stops for it.
fn steps_around(steps: Vec<Step>, observed: &Observation) -> Vec<Step> {
    if observed.paused {
        return steps;
    }
    let rollout = &observed.spec.rollout;
    let is_unrecorded = observed.spec.presence(Object::ConfigMap) == Some(&Presence::Stale);
    let record =
        (is_unrecorded && !rollout.needs_offsets).then_some(Step::Apply(Object::ConfigMap));
    let object = Object::CheckJob;
    let job = match rollout.job.clone() {
        Some(Presence::Missing) => Some(Step::Apply(object)),
        Some(Presence::Surplus { uid }) => Some(Step::DeleteObject { object, uid }),
        _ => None,
    };
    record.into_iter().chain(steps).chain(job).collect()
}

fn findings(rollout: &Rollout, phase: Phase, cause: &Finding, now: DateTime<Utc>) -> Vec<Finding> {
    let problem = rollout.certificate.as_ref().and_then(|it| it.cause(now));
    let mut findings = problem.map_or_else(Vec::new, |it| certificate_findings(it, cause));
    if let Some(why) = rollout
        .pending_tls
        .as_ref()
        .filter(|_| phase == Phase::Ready)
    {
        findings.push(Finding::note(Reason::ClusterNotReady, why));
    }
    if let Some(refusal) = rollout.refusal.clone() {
        findings.push(Finding::of_spec(Some(refusal.into())));
    }
    findings.extend(rollout.outlook.clone());
    findings
}

/// Warns early about a bad certificate, and reports it as the fault once connectors fail.
///
/// A worker keeps its connection after its certificate has expired, and sees only a closed connection
/// when the broker refuses it.
fn certificate_findings(problem: Cause, cause: &Finding) -> Vec<Finding> {
    if problem.reason != Reason::CertificateInvalid {
        let kind = ConditionType::CertificateValid;
        vec![Finding::state(kind, false, problem.reason, problem.message).ending_in_outage()]
    } else if cause.reason() == Reason::ConnectorFailing {
        vec![
            Finding::from(problem).fault(),
            Finding::note(cause.reason(), cause.text()),
        ]
    } else {
        vec![problem.into()]
    }
}
