//! Decides the next steps and the status of a RivvenRestore.

use std::time::Duration;

use super::guards::{GUARD_TABLE, SINK_GUARDS};
use super::input::{Findings, Input};
use super::observation::{Observation, Outcome};
use super::step::Step;
use crate::access::LOGIN_POLL;
use crate::facts::{Cluster, Presence, attempts, damaged_files};
use crate::guard::count;
use crate::phase::{Kind, Phase};
use crate::reason::Reason;
use crate::reconcile::{CommonStep, Decision, Guard, Intent, refusals};
use crate::status::{Finding, Ignored};

/// The requeue delay while a prerequisite is missing.
const PREREQUISITE_RETRY: Duration = Duration::from_secs(10);

impl Input<'_> {
    /// Decides what to report and what to do next.
    pub fn decision(&self) -> Decision<Step> {
        let job = &self.findings.job;
        let intent = self.intent(GUARD_TABLE);
        let job_findings = job.findings(intent.phase, intent.reason());
        let mut common_steps = self.findings.common_steps(self.observed);
        if self.subject.is_orphaning {
            common_steps.clear();
        }
        let intent = intent
            .with_findings(job_findings)
            .with_findings(Finding::warning(
                Reason::RestoreIncomplete,
                &self.findings.incomplete,
            ))
            .with_findings(self.subject.refusal_of(&common_steps))
            .with_ignored(self.ignored_edit().as_slice())
            .about(self.subject)
            .with_common_steps(common_steps)
            .look_again_in(job.look_again(self.observed.running.as_ref()));
        Decision::new(Kind::Restore, self.observed.recorded, intent)
    }

    fn ignored_edit(&self) -> Option<Ignored> {
        let is_edited = self.observed.done()?.what != self.observed.requested.what;
        Ignored::advice(
            is_edited.then_some("the edit of this finished restore"),
            "a new RivvenRestore",
        )
    }

    pub(crate) fn intent(&self, guards: &[Guard<Observation>]) -> Intent<Step> {
        let observed = self.observed;
        if observed.deletion {
            let message = "the restored records are kept";
            return Intent::new(Phase::Terminating, Reason::Deleting, message);
        }
        if let Some(done) = observed.done() {
            return finished(observed, done).with_findings([Finding::of_spec(None)]);
        }
        let mut refused = refusals(guards, observed);
        // A Job that exists goes on, so its status must not say that it waits.
        if observed.job != Some(Presence::Current) {
            refused.extend(refusals(SINK_GUARDS, self.findings));
        }
        let refusal = Finding::joined(&refused);
        let intent = match refusal.clone() {
            Some(refusal) => waiting(observed, refusal).look_again_in(PREREQUISITE_RETRY),
            None => self.run_job(),
        };
        intent.with_findings([Finding::of_spec(refusal)])
    }

    fn run_job(&self) -> Intent<Step> {
        let observed = self.observed;
        let step = match &observed.job {
            Some(Presence::Missing) => Some(Step::Apply),
            Some(Presence::Surplus { uid }) => Some(Step::Delete { uid: uid.clone() }),
            _ => None,
        };
        match &observed.cluster {
            Cluster::Ready { .. } => {}
            // A Job that has started continues without the operator.
            Cluster::NotReady { .. } if step.is_none() => {}
            cluster if cluster.delays_creation(observed.recorded) => {
                return Intent::waiting(Phase::Provisioning, cluster.standing("restores"));
            }
            cluster => return waiting(observed, self.subject.cluster_state(cluster, "restores")),
        }
        if let Some(obstacle) = observed.job.as_ref().and_then(|job| job.obstacle("Job")) {
            return waiting(observed, obstacle).look_again_in(PREREQUISITE_RETRY);
        }
        self.by_attempts()
            .acting(step)
            .unless(self.findings.job.login.missing_login(), LOGIN_POLL)
    }

    fn by_attempts(&self) -> Intent<Step> {
        let observed = self.observed;
        let job = &self.findings.job;
        let failed = observed.failed.as_ref();
        let failed =
            failed.filter(|it| !job.restart_explains(it, &observed.cluster, observed.recorded));
        let task = ("restore", Reason::RestoreFailed);
        if let Some(trouble) =
            attempts::trouble(task, failed, observed.running.as_ref(), self.subject.now)
        {
            let cause = job.jobs.with_next_attempt(trouble.into(), false);
            return Intent::because(Phase::Degraded, cause)
                .with_findings(damaged_files::finding(failed));
        }
        let message = "the records of the backup are being written";
        Intent::new(Phase::Provisioning, Reason::Restoring, message)
    }
}

impl Findings {
    pub(crate) fn common_steps(&self, observed: &Observation) -> Vec<CommonStep> {
        let is_stored = observed.unnoted.is_none() && observed.done().is_some();
        self.job.jobs.steps(is_stored)
    }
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
    Intent::new(Phase::Ready, Reason::AsWanted, message).acting(note)
}

fn waiting(observed: &Observation, cause: impl Into<Finding>) -> Intent<Step> {
    Intent::waiting(Phase::waiting(observed.recorded), cause)
}
