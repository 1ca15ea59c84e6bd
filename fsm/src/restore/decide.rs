//! Decides the next steps and the status of a RivvenRestore.

use std::time::Duration;

use super::guards::GUARD_TABLE;
use super::observation::{Observation, Outcome};
use super::step::Step;
use crate::access::LOGIN_POLL;
use crate::facts::{Cluster, Presence, attempts, damaged_files};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Group, Intent, refusals};
use crate::status::{Cause, Finding, Ignored, Reason};
use crate::text::count;

/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

/// Decides what to report and what to do next.
pub fn decide(observed: &Observation) -> Decision<Step> {
    let job = &observed.archive_job;
    let intent = intent(observed);
    let job_findings = job.findings(intent.phase, intent.reason());
    let background = background_steps(observed);
    let intent = intent
        .with_findings(job_findings)
        .with_findings(Finding::warning(
            Reason::RestoreIncomplete,
            &observed.incomplete,
        ))
        .with_findings(observed.meta.refusal_of(&background))
        .with_ignored(ignored_edit(observed).as_slice())
        .about(&observed.meta)
        .with_background(background)
        .requeue_after(job.requeue_after(observed.running.as_ref()));
    Decision::new(Kind::Restore, observed.meta.last_phase, intent)
}

fn ignored_edit(observed: &Observation) -> Option<Ignored> {
    let is_edited = observed.done()?.what != observed.requested.what;
    Ignored::advice(
        is_edited.then_some("the edit of this finished restore"),
        "a new RivvenRestore",
    )
}

fn intent(observed: &Observation) -> Intent<Step> {
    if observed.deletion {
        let message = "the restored records are kept";
        return Intent::new(Phase::Terminating, Reason::Deleting, message);
    }
    if let Some(done) = observed.done() {
        return finished(observed, done).with_findings([Finding::of_spec(None)]);
    }
    let refusal = Cause::joined(&refusals(Group::Spec, GUARD_TABLE, observed));
    let intent = match refusal.clone() {
        Some(refusal) => waiting(observed, refusal).requeue_after(PREREQUISITE_RETRY),
        None => run_job(observed),
    };
    intent.with_findings([Finding::of_spec(refusal.map(Finding::from))])
}

fn run_job(observed: &Observation) -> Intent<Step> {
    let step = match &observed.job {
        Some(Presence::Missing) => Some(Step::Apply),
        Some(Presence::Surplus { uid }) => Some(Step::Delete { uid: uid.clone() }),
        _ => None,
    };
    match &observed.cluster {
        Cluster::Ready { .. } => {}
        // A Job that has started continues without the operator.
        Cluster::NotReady { .. } if step.is_none() => {}
        cluster if cluster.delays_creation(observed.meta.last_phase) => {
            return Intent::waiting(Phase::Provisioning, cluster.standing("restores"));
        }
        cluster => return waiting(observed, cluster.describe(&observed.meta, "restores")),
    }
    if let Some(obstacle) = observed.job.as_ref().and_then(|job| job.obstacle("Job")) {
        return waiting(observed, obstacle).requeue_after(PREREQUISITE_RETRY);
    }
    by_attempts(observed)
        .acting(step)
        .unless(observed.archive_job.login.missing_login(), LOGIN_POLL)
}

fn by_attempts(observed: &Observation) -> Intent<Step> {
    let job = &observed.archive_job;
    let failed = observed.failed.as_ref();
    let failed =
        failed.filter(|it| !job.restart_explains(it, &observed.cluster, observed.meta.last_phase));
    let task = ("restore", Reason::RestoreFailed);
    if let Some(trouble) =
        attempts::trouble(task, failed, observed.running.as_ref(), observed.meta.now)
    {
        let cause = job.jobs.with_next_attempt(trouble.into(), false);
        return Intent::because(Phase::Degraded, cause)
            .with_findings(damaged_files::finding(failed));
    }
    let message = "the records of the backup are being written";
    Intent::new(Phase::Provisioning, Reason::Restoring, message)
}

fn background_steps(observed: &Observation) -> Vec<Step> {
    if observed.meta.is_orphaning {
        return Vec::new();
    }
    let is_stored = observed.unrecorded.is_none() && observed.done().is_some();
    observed
        .archive_job
        .jobs
        .steps(is_stored)
        .map(Step::Job)
        .collect()
}

fn finished(observed: &Observation, done: &Outcome) -> Intent<Step> {
    let Outcome {
        written,
        there,
        headers_lost,
        ..
    } = done;
    let records = count(written, "record");
    let were = if *written == 1 { "was" } else { "were" };
    let deleted = done.deleted.map_or_else(String::new, |it| {
        format!(", and the broker had deleted {it} of them all")
    });
    let message = if (*written, *there) == (0, 0) {
        // The record counts are lost if the Job's pod is deleted, because only the pod reports them.
        "the restore succeeded but reported no records: the backup holds none, or its pod was deleted before the result was read".to_owned()
    } else if done.dry_run {
        format!(
            "{records} would be written, {there} already exist{deleted}; set spec.dryRun to false to write them"
        )
    } else {
        format!(
            "{records} {were} written, {there} already existed{deleted}; they have new timestamps, and {headers_lost} have lost their headers: the broker's protocol cannot carry them"
        )
    };
    let record = observed.unrecorded.clone().map(Step::RecordResult);
    Intent::new(Phase::Ready, Reason::AsWanted, message).acting(record)
}

fn waiting(observed: &Observation, cause: impl Into<Finding>) -> Intent<Step> {
    Intent::waiting(Phase::waiting(observed.meta.last_phase), cause)
}
