//! Guards a change of the settings of the workers' pods, such as image, resources and placement. A
//! worker stops before its successor starts. So the change is checked first, and the workers return
//! to the last settings that ran if a new pod misses its deadline.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::guards::GUARD_TABLE;
use super::observation::{Object, Observation};
use super::step::Step;
use crate::certificate::Validity;
use crate::facts::{Cluster, Presence};
use crate::input::Subject;
use crate::phase::Phase;
use crate::reason::{Cause, Reason};
use crate::reconcile::{Intent, refusals};
use crate::status::{ConditionType, Finding};

/// The polling interval: no watch reports a quota, a service account, or a Job's pod that is late.
const CHECK_AGAIN: Duration = Duration::from_secs(10);

/// The rollout state, observed in addition to [`Observation`]. The default changes no decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollout {
    /// Why the requested pod settings are not in force: their check has not passed, or their rollout
    /// was halted. The observation then has the last settings that ran.
    pub refusal: Option<Cause>,
    /// What follows, while a worker with new pod settings has a fault.
    pub outlook: Option<Finding>,
    /// The Job that tests new pod settings, if it is desired or exists.
    pub job: Option<Presence>,
    /// The workers' TLS settings, compared with the brokers'.
    pub certificate: Option<Validity>,
    /// Why the workers do not have the requested `tls` yet.
    pub pending_tls: Option<String>,
    /// The next write of the ConfigMap forgets an old start time of a sink. Offsets must then be committed first,
    /// even if no worker's file changes.
    pub needs_offsets: bool,
}

impl Rollout {
    /// Decides from the observation and the state of the rollout. An edit `is_urgent` if it stops a connector.
    pub(crate) fn intent(
        &self,
        subject: &Subject<'_>,
        observed: &Observation,
        is_urgent: bool,
    ) -> Intent<Step> {
        let by_spec = super::decide::intent(GUARD_TABLE, subject, observed, self.needs_offsets);
        // No check may hold back the stop of workers that the cluster no longer allows.
        let is_ending = observed.deletion.is_some() || observed.cluster == Cluster::NotAllowed;
        if is_ending || !observed.finalizer || !refusals(GUARD_TABLE, observed).is_empty() {
            return by_spec;
        }
        let findings = self.findings(by_spec.phase, &by_spec.cause, subject.now);

        // While the pod settings are checked, the rest of the spec waits too, because its connectors may
        // need the new image. If no worker runs, there is nothing to protect, and the rest is applied.
        let check = self
            .refusal
            .as_ref()
            .filter(|it| it.reason != Reason::RolloutHalted);
        let mut pods = observed.workers.iter().flat_map(|worker| &worker.pods);
        let connectors = observed.requested.connectors.iter();
        let mut refused = connectors.filter_map(|it| it.refusal.as_ref());
        let awaits_image = refused.any(|it| it.reason == Reason::CheckingPod);
        let has_rest = awaits_image || !by_spec.steps.is_empty();
        let intent = match check {
            Some(check) if !is_urgent && has_rest && pods.any(|it| it.pod.is_up()) => {
                Intent::waiting(Phase::Upgrading.if_served(observed.recorded), check.clone())
                    .with_findings(by_spec.findings)
            }
            _ => by_spec,
        };
        let steps = self.steps_around(intent.steps, observed);
        Intent { steps, ..intent }
            .with_findings(findings)
            .look_again_in(check.map(|_| CHECK_AGAIN))
            .look_again_in(
                self.certificate
                    .as_ref()
                    .and_then(|it| it.look_again(subject.now)),
            )
    }

    /// An attempt is recorded before any worker stops for it.
    fn steps_around(&self, steps: Vec<Step>, observed: &Observation) -> Vec<Step> {
        if observed.paused {
            return steps;
        }
        let is_unrecorded = observed.presence(Object::ConfigMap) == Some(&Presence::Stale);
        let record =
            (is_unrecorded && !self.needs_offsets).then_some(Step::Apply(Object::ConfigMap));
        let object = Object::CheckJob;
        let job = match self.job.clone() {
            Some(Presence::Missing) => Some(Step::Apply(object)),
            Some(Presence::Surplus { uid }) => Some(Step::DeleteObject { object, uid }),
            _ => None,
        };
        record.into_iter().chain(steps).chain(job).collect()
    }

    fn findings(&self, phase: Phase, cause: &Finding, now: DateTime<Utc>) -> Vec<Finding> {
        let problem = self.certificate.as_ref().and_then(|it| it.cause(now));
        let mut findings = problem.map_or_else(Vec::new, |it| certificate_findings(it, cause));
        if let Some(why) = self.pending_tls.as_ref().filter(|_| phase == Phase::Ready) {
            findings.push(Finding::note(Reason::ClusterNotReady, why));
        }
        if let Some(refusal) = self.refusal.clone() {
            findings.push(Finding::of_spec(Some(refusal.into())));
        }
        findings.extend(self.outlook.clone());
        findings
    }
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
