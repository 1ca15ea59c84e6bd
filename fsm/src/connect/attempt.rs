//! Records the rollout of the workers' pod settings, from their check until they are verified or replaced.

use chrono::{DateTime, SubsecRound, Utc};
use serde::{Deserialize, Serialize};

use super::observation::{Object, Worker};
use super::placement::{Runs, is_job};
use super::workers::fault;
use crate::change::verdict::{Replica, Verdict, judge};
use crate::change::{Choice, Halt, History, Strategy, Unverified, Workload};
use crate::facts::{Admission, Presence};
use crate::status::{Cause, Finding};

/// Settings that have passed their check, and differ from the last good ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The hash of the settings and of the restart annotation, whose change retries them.
    hash: String,
    since: DateTime<Utc>,
    /// Why the workers returned to the last good settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    halted: Option<String>,
}

/// Returns the history of a connect. Its record has no accepted settings: the requested ones are accepted if
/// they are those of the `attempt`, until that is halted.
pub fn rollout_history<W: Workload>(
    workload: &W,
    last_good: W::Revision,
    requested: &W::Revision,
    attempt: Option<&Attempt>,
) -> History<W::Revision> {
    let attempt = attempt.filter(|it| it.hash == workload.rollout_id(requested));
    let halt = attempt.and_then(|it| Some(Halt::new(it.hash.clone(), it.halted.clone()?)));
    let is_tried = attempt.is_some() && halt.is_none();
    History {
        accepted: Some(if is_tried { requested } else { &last_good }.clone()),
        last_good: Some(last_good),
        halt,
        upgrade_from: None,
    }
}

/// What was chosen for the workers. By default the requested settings run, with none to return to.
#[derive(Clone, Debug, Default)]
pub struct Chosen {
    refusal: Option<Cause>,
    attempt: Option<Attempt>,
    unverified: Option<Unverified>,
}

/// The workers that are desired, and those that exist.
#[derive(Clone, Copy, Debug)]
pub struct Deployed<'a> {
    pub runs: &'a Runs,
    pub workers: &'a [Worker],
    /// The desired objects, compared with the live ones.
    pub objects: &'a [(Object, Presence)],
}

impl<'a> Deployed<'a> {
    fn worker(self, index: u32) -> Option<&'a Worker> {
        self.workers.iter().find(|it| it.index == index)
    }
}

/// What to record and to report.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The requested settings become the last good ones.
    pub is_verified: bool,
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
            unverified: choice.unverified.clone(),
        }
    }

    /// Proves or halts the settings, by the workers that are `deployed` with them.
    pub fn outcome(
        self,
        deployed: Deployed<'_>,
        has_new_image: bool,
        now: DateTime<Utc>,
    ) -> Outcome {
        let mut outcome = Outcome {
            is_verified: false,
            attempt: self.attempt,
            refusal: self.refusal,
            outlook: None,
        };
        if outcome.refusal.is_some() {
            return outcome;
        }
        let since = outcome.attempt.as_ref().map_or(now, |it| it.since);
        let has_fault = deployed.workers.iter().any(|it| fault(it, now).is_some());
        match (
            verdict(deployed, since, has_new_image, now),
            self.unverified,
        ) {
            (Verdict::Verified, _) => {
                outcome.is_verified = true;
                outcome.attempt = None;
            }
            (Verdict::Failed { replica }, Some(unverified)) if unverified.can_roll_back() => {
                if let Some(attempt) = &mut outcome.attempt {
                    attempt.halted =
                        Some(unverified.halt(&failure(deployed, replica, now)).message);
                }
            }
            (Verdict::Failed { .. }, Some(unverified)) => {
                outcome.outlook = Some(unverified.outlook(None, false));
            }
            (Verdict::Pending { deadline }, Some(unverified)) if has_fault => {
                outcome.outlook = Some(unverified.outlook(deadline, false));
            }
            _ => {}
        }
        outcome
    }
}

/// A worker counts as working when its container has started, because a later crash may be a connector's.
/// `since` is when the settings were applied.
fn verdict<'a>(
    deployed: Deployed<'a>,
    since: DateTime<Utc>,
    has_new_image: bool,
    now: DateTime<Utc>,
) -> Verdict {
    let desired = || deployed.runs.keys().map(|it| (*it, deployed.worker(*it)));
    // An image that has started may have written checkpoints in a newer format, so there is no way back.
    let mut pods = desired().filter_map(|(_, worker)| worker?.current());
    if has_new_image && pods.any(|it| it.pod.has_started() == Some(true)) {
        return Verdict::Verified;
    }
    let state = |worker: &'a Worker| match worker.current().map(|it| &it.pod) {
        Some(pod) if pod.has_started() == Some(true) && !pod.is_held_up() => Replica::Working,
        Some(pod) => Replica::Starting(pod),
        None if worker.pods.is_empty() => {
            Replica::Missing(lacks_new_pod(deployed, worker).then_some(since))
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
fn lacks_new_pod(deployed: Deployed<'_>, worker: &Worker) -> bool {
    let is_refused = worker
        .deployment
        .as_ref()
        .is_some_and(|it| it.refused.is_some());
    deployed
        .objects
        .contains(&(Object::Worker(worker.index), Presence::Current))
        && (is_refused || is_job(worker.index))
}

fn failure(deployed: Deployed<'_>, index: u32, now: DateTime<Utc>) -> String {
    match deployed.worker(index).and_then(|it| fault(it, now)) {
        Some(cause) => cause.message,
        None => format!("worker {index} has not started"),
    }
}
