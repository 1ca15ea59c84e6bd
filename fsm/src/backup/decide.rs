//! Decides the next steps and the status of a backup. The phase depends only on the results of backup
//! runs, and the steps only on the Kubernetes objects, because writing those harms no backup.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::guards::GUARDS;
use super::observation::{Object, Observation, Success};
use super::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::facts::{Cluster, Presence, attempts};
use crate::guard::{Guard, joined, refusals};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};

/// How long after its scheduled time a backup may start. After that, Kubernetes skips the run.
pub const LATEST_START: Duration = Duration::from_hours(1);
/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

/// Decides from the observation alone. The operator calls `Input::decide`.
pub fn decide(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    decide_with(GUARDS, observed, now)
}

/// Like [`decide()`], with the given guards. A test removes each guard and expects another result.
pub fn decide_with(
    guards: &[Guard<Observation>],
    observed: &Observation,
    now: DateTime<Utc>,
) -> Decision<Step> {
    if observed.deletion {
        let message = "no more backups run; the archive is kept";
        return toward(observed, Phase::Terminating, Reason::Deleting, message);
    }
    let mut decision = match joined(&refusals(guards, observed)) {
        Some(refusal) => {
            let Cause { reason, message } = refusal.clone();
            waiting(observed, refusal)
                .look_again_in(PREREQUISITE_RETRY)
                .with_condition(ConditionType::SpecAccepted, false, reason, message)
        }
        None => by_cluster(observed, now).with_condition(
            ConditionType::SpecAccepted,
            true,
            Reason::Accepted,
            "the spec is in force",
        ),
    };
    if let Some(success) = observed.last().filter(|_| observed.unnoted.is_some()) {
        decision.steps.insert(0, Step::Note(success));
    }
    if decision.steps.is_empty() {
        decision
    } else {
        decision.look_again_in(Duration::ZERO)
    }
}

fn by_cluster(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    let steps: Vec<Step> = observed.objects.iter().filter_map(change).collect();
    match &observed.cluster {
        Cluster::Ready { .. } => {}
        // Only the first backup waits: the continuous backup must be running when the broker returns.
        Cluster::NotReady { .. } if !steps.contains(&Step::Apply(Object::Job)) => {}
        // The steps suspend the schedule, so that no run fails or counts as overdue.
        cluster @ Cluster::Stopped { .. } => {
            return Decision::waiting(
                Kind::Backup,
                observed.recorded,
                Phase::Pending,
                cluster.standing("backups"),
            )
            .with_steps(
                steps
                    .into_iter()
                    .filter(|step| *step != Step::Apply(Object::Job)),
            );
        }
        cluster => return waiting(observed, cluster.standing("backups")),
    }
    let obstacle = observed
        .objects
        .iter()
        .find_map(|(object, presence)| presence.obstacle(object.kind()));
    match obstacle {
        Some(obstacle) => waiting(observed, obstacle).look_again_in(PREREQUISITE_RETRY),
        None => by_runs(observed, now).with_steps(steps),
    }
}

fn change((object, presence): &(Object, Presence)) -> Option<Step> {
    let object = *object;
    match presence {
        Presence::Missing | Presence::Drifted | Presence::Stale => Some(Step::Apply(object)),
        Presence::Surplus { uid } => Some(Step::Delete {
            object,
            uid: uid.clone(),
        }),
        _ => None,
    }
}

fn by_runs(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    let (failed, running) = (observed.failed.as_ref(), observed.running.as_ref());
    let what = ("backup", Reason::BackupFailed);
    if let Some(Cause { reason, message }) = attempts::trouble(what, failed, running, now) {
        return toward(observed, Phase::Degraded, reason, message);
    }
    let Some(last) = observed.last() else {
        return first(observed);
    };
    // A backup that is still running has until its `Deadline`.
    let due = observed.due.filter(|_| observed.running.is_none());
    let late = |due: &DateTime<Utc>| (now - *due).to_std().unwrap_or_default() > LATEST_START;
    if let Some(due) = due.filter(late) {
        let message = format!(
            "the backup that was due at {due} did not start; the last one has all records until {}",
            last.until
        );
        return toward(observed, Phase::Degraded, Reason::BackupOverdue, message);
    }
    by_last(observed, &last)
}

fn by_last(observed: &Observation, last: &Success) -> Decision<Step> {
    let Success {
        until, new_gaps, ..
    } = last;
    if *new_gaps > 0 {
        let message = format!(
            "the broker has lost {new_gaps} records since the previous backup; all others until {until} are saved"
        );
        return toward(observed, Phase::Degraded, Reason::RecordsMissing, message);
    }
    toward(
        observed,
        Phase::Ready,
        Reason::AsWanted,
        saved(observed, *until),
    )
}

/// Returns the message of a backup that is Ready.
pub(super) fn saved(observed: &Observation, until: DateTime<Utc>) -> String {
    let more = if observed.requested.suspended {
        "; no more backups run, because spec.suspend is set"
    } else {
        ""
    };
    format!("all records until {until} are saved{more}")
}

/// Decides for a backup that has no successful run yet.
fn first(observed: &Observation) -> Decision<Step> {
    let served = observed.recorded.is_some_and(Phase::has_served);
    if observed.requested.suspended && observed.running.is_none() {
        let message = "spec.suspend was set before the first backup";
        return waiting(observed, Cause::new(Reason::BackupSuspended, message));
    }
    // The status may show a past success if a user edited it or the object was replaced.
    let phase = if served {
        Phase::Degraded
    } else {
        Phase::Provisioning
    };
    let message =
        "the first backup is running; if it does not start, `kubectl describe job` says why";
    toward(observed, phase, Reason::BackupRunning, message)
}

fn waiting(observed: &Observation, cause: Cause) -> Decision<Step> {
    let phase = match Phase::waiting(observed.recorded) {
        // A backup that has saved records is in service, even if its status is still Pending.
        Phase::Pending if observed.last().is_some() => Phase::Degraded,
        phase => phase,
    };
    Decision::waiting(Kind::Backup, observed.recorded, phase, cause)
}

fn toward(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: impl Into<String>,
) -> Decision<Step> {
    Decision::standing(Kind::Backup, observed.recorded, phase, reason, message)
}

/// The decision after a step failed: what to record until the next attempt.
pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
    decided.failed_at(Kind::Backup, Reason::StepFailed, step.name(), error)
}
