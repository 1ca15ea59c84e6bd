//! Decides the next steps and the status of a RivvenRestore.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::guards::GUARDS;
use super::observation::{Observation, Outcome};
use super::step::Step;
use crate::decision::{ConditionType, Decision};
use crate::facts::{Cluster, Presence, attempts};
use crate::guard::{Guard, count, joined, refusals};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};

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
        let message = "the restored records are kept";
        return toward(observed, Phase::Terminating, Reason::Deleting, message);
    }
    let accepted = |decision: Decision<Step>| {
        let message = "the spec is in force";
        decision.with_condition(ConditionType::SpecAccepted, true, Reason::Accepted, message)
    };
    let decision = match (observed.done(), joined(&refusals(guards, observed))) {
        (Some(done), _) => accepted(finished(observed, done)),
        (None, Some(refusal)) => {
            let Cause { reason, message } = refusal.clone();
            waiting(observed, refusal)
                .look_again_in(PREREQUISITE_RETRY)
                .with_condition(ConditionType::SpecAccepted, false, reason, message)
        }
        (None, None) => accepted(by_cluster(observed, now)),
    };
    if decision.steps.is_empty() {
        decision
    } else {
        decision.look_again_in(Duration::ZERO)
    }
}

fn finished(observed: &Observation, done: &Outcome) -> Decision<Step> {
    let Outcome {
        written,
        there,
        headers_lost,
        ..
    } = done;
    let (records, were) = (
        count(written, "record"),
        if *written == 1 { "was" } else { "were" },
    );
    let message = if (*written, *there) == (0, 0) {
        // The record counts are lost if the Job's pod is deleted, because only the pod reports them.
        "the restore succeeded but reported no records: the backup holds none, or its pod was deleted before the result was read".to_owned()
    } else if done.dry_run {
        format!(
            "{records} would be written, {there} already exist; set spec.dryRun to false to write them"
        )
    } else {
        format!(
            "{records} {were} written, {there} already existed; they have new timestamps, and {headers_lost} have lost their headers: the broker's protocol cannot carry them"
        )
    };
    let note = observed.unnoted.clone().map(Step::Note);
    toward(observed, Phase::Ready, Reason::AsWanted, message).with_steps(note)
}

fn by_cluster(observed: &Observation, now: DateTime<Utc>) -> Decision<Step> {
    let step = match &observed.job {
        Some(Presence::Missing) => Some(Step::Apply),
        Some(Presence::Surplus { uid }) => Some(Step::Delete { uid: uid.clone() }),
        _ => None,
    };
    match &observed.cluster {
        Cluster::Ready { .. } => {}
        // A Job that has started continues without the operator.
        Cluster::NotReady { .. } if step.is_none() => {}
        cluster => return waiting(observed, cluster.standing("restores")),
    }
    if let Some(obstacle) = observed.job.as_ref().and_then(|job| job.obstacle("Job")) {
        return waiting(observed, obstacle).look_again_in(PREREQUISITE_RETRY);
    }
    let (failed, running) = (observed.failed.as_ref(), observed.running.as_ref());
    let what = ("restore", Reason::RestoreFailed);
    let trouble = attempts::trouble(what, failed, running, now);
    let (phase, Cause { reason, message }) = trouble.map_or_else(
        || {
            let message = "the records of the backup are being written";
            (Phase::Provisioning, Cause::new(Reason::Restoring, message))
        },
        |trouble| (Phase::Degraded, trouble),
    );
    toward(observed, phase, reason, message).with_steps(step)
}

fn waiting(observed: &Observation, cause: Cause) -> Decision<Step> {
    let phase = Phase::waiting(observed.recorded);
    Decision::waiting(Kind::Restore, observed.recorded, phase, cause)
}

fn toward(
    observed: &Observation,
    phase: Phase,
    reason: Reason,
    message: impl Into<String>,
) -> Decision<Step> {
    Decision::standing(Kind::Restore, observed.recorded, phase, reason, message)
}

/// The decision after a step failed: what to record until the next attempt.
pub fn step_failed(decided: &Decision<Step>, step: &Step, error: &str) -> Decision<Step> {
    decided.failed_at(Kind::Restore, Reason::StepFailed, step.name(), error)
}
