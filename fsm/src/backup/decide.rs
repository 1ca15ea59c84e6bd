//! Decides the next steps and the status of a backup. The phase depends only on the results of backup
//! runs, and the steps only on the Kubernetes objects, because writing those harms no backup.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::findings::{archive_findings, explain_refusal};
use super::guards::{GUARD_TABLE, store_refusal};
use super::observation::{Object, Observation, Success};
use super::step::Step;
use crate::access::LOGIN_POLL;
use crate::facts::{Cluster, Presence, attempts};
use crate::phase::{Kind, Phase};
use crate::reconcile::{Decision, Group, Intent, refusals};
use crate::status::{Cause, Finding, Reason};

/// How long after its scheduled time a backup may start. After that, Kubernetes skips the run.
pub const LATEST_START: Duration = Duration::from_hours(1);
/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);
/// No watch reports the progress of a continuous backup.
const FOLLOWER_POLL: Duration = Duration::from_secs(15);

/// Decides what to report and what to do next.
pub fn decide(observed: &Observation) -> Decision<Step> {
    let job = &observed.archive_job;
    let intent = intent(observed);
    let job_findings = job.findings(intent.phase, intent.reason());
    let archive_findings = archive_findings(observed, intent.reason());
    let background = background_steps(observed);
    let intent = intent
        .with_findings(job_findings)
        .with_findings(archive_findings)
        .with_findings(observed.meta.refusal_of(&background))
        .about(&observed.meta)
        .with_background(background)
        .requeue_after(observed.follower.as_ref().map(|_| FOLLOWER_POLL))
        .requeue_after(job.requeue_after(observed.runs.running.as_ref()));
    Decision::new(Kind::Backup, observed.meta.last_phase, intent)
}

/// Returns the steps that need no valid spec, and those that bring an applied one to a waiting run.
fn background_steps(observed: &Observation) -> Vec<Step> {
    if observed.meta.is_orphaning {
        return Vec::new();
    }
    let is_stored = observed.runs.unrecorded.is_none() && observed.runs.recorded.is_some();
    let of_jobs = observed.archive_job.jobs.steps(is_stored);
    let mut steps: Vec<_> = of_jobs.map(Step::Job).collect();
    if observed.deletion {
        return steps;
    }
    let authorize_pod = |(pod, uid)| Step::AuthorizePod { pod, uid };
    steps.extend(
        observed
            .unauthorized_pods
            .iter()
            .cloned()
            .map(authorize_pod),
    );
    // Also for an accepted spec, whose objects the API server can still reject.
    if observed.schedule.awaits_suspension {
        steps.push(Step::SuspendBackup);
    }
    // The CronJob has only accepted templates, so a refused edit replaces no run.
    if observed
        .objects
        .contains(&(Object::CronJob, Presence::Current))
    {
        let replace = |(job, uid)| Step::ReplaceJob { job, uid };
        steps.extend(observed.schedule.outdated.iter().cloned().map(replace));
    }
    steps
}

fn intent(observed: &Observation) -> Intent<Step> {
    if observed.deletion {
        let message = "no more backups run; the archive is kept";
        return Intent::new(Phase::Terminating, Reason::Deleting, message);
    }
    let mut refused = refusals(Group::Spec, GUARD_TABLE, observed);
    refused.extend(store_refusal(observed));
    let refusal = Cause::joined(&refused);
    let intent = match refusal.clone() {
        Some(refusal) => waiting(observed, refusal).requeue_after(PREREQUISITE_RETRY),
        None => by_cluster(observed),
    };
    // What the continuous backup has found is recorded too, because it is stopped during a rebuild.
    let has_news = observed.runs.unrecorded.is_some() || observed.archive.is_unrecorded;
    intent
        .unless(observed.archive_job.login.missing_login(), LOGIN_POLL)
        .acting(
            observed
                .runs
                .last()
                .filter(|_| has_news)
                .map(Step::RecordResult),
        )
        .with_findings([Finding::of_spec(refusal.map(Finding::from))])
}

fn by_cluster(observed: &Observation) -> Intent<Step> {
    let mut steps: Vec<Step> = observed.objects.iter().filter_map(change).collect();
    match &observed.cluster {
        Cluster::Ready { .. } => {}
        // Only the first backup waits: the continuous backup must be running when the broker returns.
        Cluster::NotReady { .. } if !steps.contains(&Step::Apply(Object::Job)) => {}
        // The steps suspend the schedule, so that no run fails or counts as overdue.
        cluster @ Cluster::Stopped { .. } => {
            steps.retain(|step| *step != Step::Apply(Object::Job));
            return Intent::waiting(Phase::Pending, cluster.standing("backups")).acting(steps);
        }
        cluster if cluster.delays_creation(observed.meta.last_phase) => {
            return Intent::waiting(Phase::Provisioning, cluster.standing("backups"));
        }
        cluster => return waiting(observed, cluster.describe(&observed.meta, "backups")),
    }
    let mut objects = observed.objects.iter();
    match objects.find_map(|(object, presence)| presence.obstacle(object.kind())) {
        Some(obstacle) => waiting(observed, obstacle).requeue_after(PREREQUISITE_RETRY),
        None => by_runs(observed).acting(steps),
    }
}

fn by_runs(observed: &Observation) -> Intent<Step> {
    let now = observed.meta.now;
    let job = &observed.archive_job;
    let failed = observed.runs.failed.as_ref();
    let failed =
        failed.filter(|it| !job.restart_explains(it, &observed.cluster, observed.meta.last_phase));
    let task = ("backup", Reason::BackupFailed);
    if let Some(trouble) = attempts::trouble(task, failed, observed.runs.running.as_ref(), now) {
        let is_scheduled = observed.schedule.deadline.is_some();
        let cause = job.jobs.with_next_attempt(trouble.into(), is_scheduled);
        return Intent::because(Phase::Degraded, explain_refusal(observed, cause));
    }
    let Some(Success {
        until, new_gaps, ..
    }) = observed.runs.last()
    else {
        return first(observed);
    };
    // A backup that is still running has until its `Deadline`.
    let due = observed
        .schedule
        .due
        .filter(|_| observed.runs.running.is_none());
    let late = |due: &DateTime<Utc>| (now - *due).to_std().unwrap_or_default() > LATEST_START;
    if let Some(due) = due.filter(late) {
        let message = format!(
            "the backup that was due at {due} did not start; the last one has all records until {until}"
        );
        return Intent::new(Phase::Degraded, Reason::BackupOverdue, message);
    }
    if new_gaps > 0 {
        let message = format!(
            "{new_gaps} more offsets than at the previous backup have no record on the broker, which is a loss unless transactions took them; all other records until {until} are saved"
        );
        return Intent::new(Phase::Degraded, Reason::RecordsMissing, message);
    }
    Intent::new(Phase::Ready, Reason::AsWanted, saved(observed, until))
}

/// Returns the message of a Ready backup whose last run has saved all records `until` then.
fn saved(observed: &Observation, until: DateTime<Utc>) -> String {
    let until = observed
        .archive
        .recoverable_until
        .map_or(until, |it| it.max(until));
    let later = match &observed.follower {
        _ if observed.requested.suspended => "",
        Some(follower) if follower.is_saving => "; newer ones are saved continuously",
        Some(_) => "; the continuous backup has yet to show that it saves newer ones",
        None => "",
    };
    let mut read_back = observed.archive.read_back.clone();
    // Without further runs, the check never ends.
    read_back.days = read_back
        .days
        .filter(|_| observed.schedule.deadline.is_some());
    let mut parts = vec![format!("all records until {until} are saved{later}")];
    parts.extend(read_back.describe());
    parts.join("; ")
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

/// Decides for a backup that has no successful run yet.
fn first(observed: &Observation) -> Intent<Step> {
    let served = observed.meta.last_phase.is_some_and(Phase::has_served);
    if observed.requested.suspended && observed.runs.running.is_none() {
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
    Intent::new(phase, Reason::BackupRunning, message)
}

fn waiting(observed: &Observation, cause: impl Into<Finding>) -> Intent<Step> {
    let phase = match Phase::waiting(observed.meta.last_phase) {
        // A backup that has saved records is in service, even if its status is still Pending.
        Phase::Pending if observed.runs.last().is_some() => Phase::Degraded,
        phase => phase,
    };
    Intent::waiting(phase, cause)
}
