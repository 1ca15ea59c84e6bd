//! Decides the next steps and the status of a backup. The phase depends only on the results of backup
//! runs, and the steps only on the Kubernetes objects, because writing those harms no backup.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::findings::Input;
use super::guards::GUARD_TABLE;
use super::observation::{Object, Observation, Success};
use super::step::Step;
use crate::access::LOGIN_POLL;
use crate::facts::{Cluster, Presence, attempts};
use crate::phase::{Kind, Phase};
use crate::reason::{Cause, Reason};
use crate::reconcile::{CommonStep, Decision, Guard, Intent, refusals};
use crate::status::Finding;

/// How long after its scheduled time a backup may start. After that, Kubernetes skips the run.
pub const LATEST_START: Duration = Duration::from_hours(1);
/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

impl Input<'_> {
    /// Decides what to report and what to do next.
    pub fn decision(&self) -> Decision<Step> {
        let job = &self.findings.job;
        let intent = self.intent(GUARD_TABLE);
        let job_findings = job.findings(intent.phase, intent.reason());
        let archive_findings = self.archive_findings(intent.reason());
        let mut common_steps = self.findings.common_steps(self.observed);
        common_steps.extend(self.steps_for_runs());
        if self.subject.is_orphaning {
            common_steps.clear();
        }
        let intent = intent
            .with_findings(job_findings)
            .with_findings(archive_findings)
            .with_findings(self.subject.refusal_of(&common_steps))
            .about(self.subject)
            .with_common_steps(common_steps)
            .look_again_in(self.findings.look_again())
            .look_again_in(job.look_again(self.observed.running.as_ref()));
        Decision::new(Kind::Backup, self.observed.recorded, intent)
    }

    /// Returns the steps that need no valid spec, and those that bring an applied one to a waiting run.
    fn steps_for_runs(&self) -> Vec<CommonStep> {
        let (observed, found) = (self.observed, self.findings);
        if observed.deletion {
            return Vec::new();
        }
        let vouch = |(pod, uid)| CommonStep::VouchForPod { pod, uid };
        let mut steps: Vec<_> = found.unvouched.iter().cloned().map(vouch).collect();
        // Also for an accepted spec, whose objects the API server can still reject.
        if found.awaits_suspension {
            steps.push(CommonStep::SuspendBackup);
        }
        // The CronJob has only accepted templates, so a refused edit replaces no run.
        if observed
            .objects
            .contains(&(Object::CronJob, Presence::Current))
        {
            let replace = |(job, uid)| CommonStep::ReplaceJob { job, uid };
            steps.extend(found.outdated.iter().cloned().map(replace));
        }
        steps
    }

    pub(crate) fn intent(&self, guards: &[Guard<Observation>]) -> Intent<Step> {
        let observed = self.observed;
        if observed.deletion {
            let message = "no more backups run; the archive is kept";
            return Intent::new(Phase::Terminating, Reason::Deleting, message);
        }
        let mut refused = refusals(guards, observed);
        refused.extend(self.findings.store_refusal());
        let refusal = Finding::joined(&refused);
        let intent = match refusal.clone() {
            Some(refusal) => waiting(observed, refusal).look_again_in(PREREQUISITE_RETRY),
            None => self.by_cluster(),
        };
        // What the continuous backup has found is recorded too, because it is stopped during a rebuild.
        let has_news = observed.unnoted.is_some() || self.findings.is_unrecorded;
        intent
            .unless(self.findings.job.login.missing_login(), LOGIN_POLL)
            .acting(observed.last().filter(|_| has_news).map(Step::Note))
            .with_findings([Finding::of_spec(refusal)])
    }

    fn by_cluster(&self) -> Intent<Step> {
        let observed = self.observed;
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
            cluster if cluster.delays_creation(observed.recorded) => {
                return Intent::waiting(Phase::Provisioning, cluster.standing("backups"));
            }
            cluster => return waiting(observed, self.subject.cluster_state(cluster, "backups")),
        }
        let mut objects = observed.objects.iter();
        match objects.find_map(|(object, presence)| presence.obstacle(object.kind())) {
            Some(obstacle) => waiting(observed, obstacle).look_again_in(PREREQUISITE_RETRY),
            None => self.by_runs().acting(steps),
        }
    }

    fn by_runs(&self) -> Intent<Step> {
        let observed = self.observed;
        let now = self.subject.now;
        let job = &self.findings.job;
        let failed = observed.failed.as_ref();
        let failed =
            failed.filter(|it| !job.restart_explains(it, &observed.cluster, observed.recorded));
        let task = ("backup", Reason::BackupFailed);
        if let Some(trouble) = attempts::trouble(task, failed, observed.running.as_ref(), now) {
            let is_scheduled = self.findings.deadline.is_some();
            let cause = job.jobs.with_next_attempt(trouble.into(), is_scheduled);
            return Intent::because(Phase::Degraded, self.explain_refusal(cause));
        }
        let Some(Success {
            until, new_gaps, ..
        }) = observed.last()
        else {
            return first(observed);
        };
        // A backup that is still running has until its `Deadline`.
        let due = observed.due.filter(|_| observed.running.is_none());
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
        Intent::new(
            Phase::Ready,
            Reason::AsWanted,
            self.findings.saved(observed, until),
        )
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

/// Decides for a backup that has no successful run yet.
fn first(observed: &Observation) -> Intent<Step> {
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
    Intent::new(phase, Reason::BackupRunning, message)
}

fn waiting(observed: &Observation, cause: impl Into<Finding>) -> Intent<Step> {
    let phase = match Phase::waiting(observed.recorded) {
        // A backup that has saved records is in service, even if its status is still Pending.
        Phase::Pending if observed.last().is_some() => Phase::Degraded,
        phase => phase,
    };
    Intent::waiting(phase, cause)
}
