//! Records the rollout of the workers' pod settings, from their check until they are proven or replaced.

use chrono::{DateTime, SubsecRound, Utc};
use serde::{Deserialize, Serialize};

use super::observation::{Object, Observation, Worker};
use super::placement::is_job;
use super::workers::fault;
use crate::change::verdict::{Replica, Verdict, judge};
use crate::change::{Choice, Halt, History, Strategy, Unproven, Workload};
use crate::facts::{Admission, Presence};
use crate::reason::Cause;
use crate::status::Finding;

/// Settings that have passed their check, and differ from the proven ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The hash of the settings and of the restart annotation, whose change retries them.
    hash: String,
    since: DateTime<Utc>,
    /// Why the workers returned to the proven settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    halted: Option<String>,
}

/// Returns the history of a connect. Its record has no accepted settings: the requested ones are accepted if
/// they are those of the `attempt`, until that is halted.
pub fn history<W: Workload>(
    workload: &W,
    proven: W::Revision,
    requested: &W::Revision,
    attempt: Option<&Attempt>,
) -> History<W::Revision> {
    let attempt = attempt.filter(|it| it.hash == workload.rollout_id(requested));
    let halt = attempt.and_then(|it| Some(Halt::new(it.hash.clone(), it.halted.clone()?)));
    let is_tried = attempt.is_some() && halt.is_none();
    History {
        accepted: Some(if is_tried { requested } else { &proven }.clone()),
        proven: Some(proven),
        halt,
        upgrade_from: None,
    }
}

/// What was chosen for the workers. By default the requested settings run, with none to return to.
#[derive(Clone, Debug, Default)]
pub struct Chosen {
    refusal: Option<Cause>,
    attempt: Option<Attempt>,
    unproven: Option<Unproven>,
}

/// What to record and to report.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The requested settings become the proven ones.
    pub is_proven: bool,
    pub attempt: Option<Attempt>,
    pub refusal: Option<Cause>,
    pub outlook: Option<Finding>,
}

impl Chosen {
    pub fn new<R>(choice: &Choice<R>, recorded: Option<&Attempt>, now: DateTime<Utc>) -> Self {
        let recorded = recorded.filter(|it| it.hash == choice.rollout_id);
        let has_passed_check = choice.admission == Admission::Accepted || choice.halt.is_some();
        Self {
            refusal: choice.admission.refusals().first().cloned(),
            attempt: has_passed_check.then(|| Attempt {
                hash: choice.rollout_id.clone(),
                since: recorded.map_or(now.trunc_subsecs(0), |it| it.since),
                halted: choice.halt.as_ref().map(|it| it.message.clone()),
            }),
            unproven: choice.unproven.clone(),
        }
    }

    /// Proves or halts the settings, by the workers that were `observed` with them.
    pub fn outcome(
        self,
        observed: &Observation,
        has_new_image: bool,
        now: DateTime<Utc>,
    ) -> Outcome {
        let mut outcome = Outcome {
            is_proven: false,
            attempt: self.attempt,
            refusal: self.refusal,
            outlook: None,
        };
        if outcome.refusal.is_some() {
            return outcome;
        }
        let since = outcome.attempt.as_ref().map_or(now, |it| it.since);
        let has_fault = observed.workers.iter().any(|it| fault(it, now).is_some());
        match (verdict(observed, since, has_new_image, now), self.unproven) {
            (Verdict::Proven, _) => {
                outcome.is_proven = true;
                outcome.attempt = None;
            }
            (Verdict::Failed { replica }, Some(unproven)) if unproven.can_roll_back() => {
                if let Some(attempt) = &mut outcome.attempt {
                    attempt.halted = Some(unproven.halt(&failure(observed, replica, now)).message);
                }
            }
            (Verdict::Failed { .. }, Some(unproven)) => {
                outcome.outlook = Some(unproven.outlook(None, false));
            }
            (Verdict::Pending { deadline }, Some(unproven)) if has_fault => {
                outcome.outlook = Some(unproven.outlook(deadline, false));
            }
            _ => {}
        }
        outcome
    }
}

/// A worker counts as working when its container has started, because a later crash may be a connector's.
/// `since` is when the settings were applied.
pub(crate) fn verdict<'a>(
    observed: &'a Observation,
    since: DateTime<Utc>,
    has_new_image: bool,
    now: DateTime<Utc>,
) -> Verdict {
    let desired = || {
        observed
            .placement
            .runs
            .keys()
            .map(|it| (*it, observed.worker(*it)))
    };
    // An image that has started may have written checkpoints in a newer format, so there is no way back.
    let mut pods = desired().filter_map(|(_, worker)| worker?.current());
    if has_new_image && pods.any(|it| it.pod.has_started() == Some(true)) {
        return Verdict::Proven;
    }
    let state = |worker: &'a Worker| match worker.current().map(|it| &it.pod) {
        Some(pod) if pod.has_started() == Some(true) && !pod.is_held_up() => Replica::Working,
        Some(pod) => Replica::Starting(pod),
        None if worker.pods.is_empty() => {
            Replica::Missing(lacks_new_pod(observed, worker).then_some(since))
        }
        None => Replica::Outdated,
    };
    let replicas: Vec<_> = desired()
        .map(|(index, worker)| (index, worker.map_or(Replica::Missing(None), state)))
        .collect();
    judge(Strategy::Recreate, &replicas, now)
}

/// The settings may have waited long for their cluster, so it is no failure that a Deployment has yet to get
/// them, or is between two pods. A Job does not report that its pod is refused.
fn lacks_new_pod(observed: &Observation, worker: &Worker) -> bool {
    let is_refused = worker
        .deployment
        .as_ref()
        .is_some_and(|it| it.refused.is_some());
    observed.presence(Object::Worker(worker.index)) == Some(&Presence::Current)
        && (is_refused || is_job(worker.index))
}

pub(crate) fn failure(observed: &Observation, index: u32, now: DateTime<Utc>) -> String {
    match observed.worker(index).and_then(|it| fault(it, now)) {
        Some(cause) => cause.message,
        None => format!("worker {index} has not started"),
    }
}
