//! Guards the stop of the only broker: an available one stops only if its next pod can start. That closes the
//! race with what has changed since the spec was checked, which a maintenance window can make a week.

use super::observation::Observation;
use super::step::Step;
use crate::change::pod_check::DryRun;
use crate::reconcile::{Group, Guard, refusals};
use crate::status::{Cause, Finding, Reason};

/// What is known about the next pod, just before the step.
#[derive(Clone, Debug, Default)]
pub struct NextPod {
    /// What is wrong with the certificate in its Secret. The running proxy has the last valid one.
    pub certificate_problem: Option<String>,
    pub dry_run: DryRun,
}

pub const GUARD_TABLE: &[Guard<NextPod>] = &[Guard {
    reason: Reason::EvictionHeld,
    refuses: cannot_start,
}];

fn cannot_start(successor: &NextPod) -> Option<String> {
    match (&successor.certificate_problem, &successor.dry_run) {
        (Some(why), _) => Some(format!("a new pod would have no valid certificate: {why}")),
        (None, DryRun::Refused(why) | DryRun::Failed(why)) => Some(format!(
            "Kubernetes would not create its next pod: {why}; to continue anyway, annotate the cluster with rivven.io/skip-pod-check=true"
        )),
        (None, DryRun::Passed) => None,
    }
}

impl NextPod {
    /// Whether this step stops the only broker, which has clients and is meant to come back.
    pub fn is_needed(observed: &Observation, step: &Step) -> bool {
        let comes_back = !observed.spec.stopped && observed.deletion.is_none();
        // A broker that the operator cannot reach, as with an expired certificate, may still serve its clients.
        let has_clients = observed.broker(0).is_some_and(|it| !it.is_unavailable());
        step.is_disruptive() && observed.spec.replicas == 1 && comes_back && has_clients
    }

    /// Returns why the step must not run. The next observation has that as `held` of the broker's pod.
    pub fn refusal(&self) -> Option<String> {
        Some(Cause::joined(&refusals(Group::NextPod, GUARD_TABLE, self))?.message)
    }
}

/// Reports a stop among the `steps` that was held at its last attempt. The rollout reports its own restart.
pub(super) fn held_stop(observed: &Observation, steps: &[Step]) -> Option<Finding> {
    let why = observed.pod(0)?.held.as_ref()?;
    let is_stop = |step: &Step| {
        !matches!(step, Step::RestartPod { .. }) && NextPod::is_needed(observed, step)
    };
    let seen = format!("broker 0 cannot be stopped: {why}");
    steps
        .iter()
        .any(is_stop)
        .then(|| Finding::new(Reason::EvictionHeld, seen))
}
