//! A restore and its Job.

use rivven_fsm::access::PolicySync;
use rivven_fsm::facts::Presence;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::restore::{GUARD_TABLE, Observation, Step, decide};
use rivven_fsm::status::{Finding, Reason};
use rivven_fsm::{Kind, Phase};

use super::catalog::Property::{
    self, CopiesStayUndelivered, HonestStatus, LoginFirst, OnlyOwnObjects, PodsCanStart,
    ResultsAreRecorded, RunsOnce, ValidSpec,
};
use super::jobs;
use super::run::Checks;
use super::world::{Event, RECONCILE, SETTLE, Script, World};
use crate::common::decide::Foreground;
use crate::common::pod;
use crate::common::restores::{a_restore, restored};
use crate::common::values::{
    foreign, not_ready, ready_cluster, secret, stopped, text, unavailable,
};

const DRY_RUN: &str = "dry run";

#[derive(Clone)]
pub struct Restore {
    observed: Observation,
    /// What the Job restores, and whether it has succeeded.
    job: Option<(String, bool)>,
    is_name_taken: bool,
    is_orphaning: bool,
}

impl Restore {
    fn delete_job(&mut self) {
        (
            self.job,
            self.observed.running,
            self.observed.failed,
            self.observed.unrecorded,
        ) = (None, None, None, None);
    }
}

impl World for Restore {
    const KIND: Kind = Kind::Restore;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "dryRun is set" => DRY_RUN.clone_into(&mut w.observed.requested.what),
        "point {n} is to be written" => w.observed.requested.what = n.to_string(),
        "the Job is deleted" => w.delete_job(),
        "somebody else takes the Job's name" => w.is_name_taken = w.job.is_none(),
        "the backup lacks records" => w.observed.incomplete = Some(text()),
        "the spec becomes invalid" => w.observed.requested.problems = vec![text()],
        "the spec asks for something unsupported" => w.observed.requested.unsupported = vec![text()],
        "the spec becomes risky" => (w.observed.archive_job.not_allowed, w.observed.archive_job.on_broker_volume) = (vec![text()], Some(text())),
        "a Secret is deleted" => w.observed.prerequisites = secret(Some(false)),
        "a sink's pattern matches the new name" => w.observed.sinks.matching = vec![text()],
        "a sink runs" => w.observed.sinks.running = vec![text()],
        "a namespace with sinks becomes unreadable" => w.observed.sinks.unknown = Some(text()),
        "the object is deleted with --cascade=orphan" => { w.observed.deletion = true; w.is_orphaning = true; },
        "the object is deleted" => w.observed.deletion = true,
        "the attempt fails" => w.observed.failed = w.observed.running.take(),
        "a sidecar holds a Job of kind {n}" => jobs::hold(&mut w.observed.archive_job.jobs, n),
        "the proxy lacks the login" => w.observed.archive_job.login = PolicySync::Pending,
        "the policy becomes too large" => w.observed.archive_job.login = PolicySync::LeftOut,
        "the cluster is upgraded" => w.observed.cluster = not_ready(Phase::Upgrading),
        "the cluster is stopped" => w.observed.cluster = stopped(),
        "the cluster becomes unavailable" => w.observed.cluster = unavailable(n),
    };
    const ACTORS: &[Event<Self>] = events! { |w, n|
        "the attempt succeeds" => if let (Some(_), Some((what, is_done))) = (w.observed.running.take(), &mut w.job) {
            (w.observed.unrecorded, w.observed.failed, *is_done) = (Some(restored(what, what == DRY_RUN)), None, true);
        },
        "an attempt starts" => if let Some((_, false)) = w.job { w.observed.running = Some(pod(0, "", true)); },
    };
    const STARTS: &[Script] = &[&[], &[("dryRun is set", 0), SETTLE]];
    const CHANGES: &[(Script, Script, &[Phase])] = &[(
        Self::STARTS[1],
        &[("point {n} is to be written", 0)],
        &[Phase::Provisioning, Phase::Ready],
    )];
    const CREATIONS: &[Script] = &[
        &[],
        &[
            ("the proxy lacks the login", 0),
            RECONCILE,
            RECONCILE,
            ("the cluster is upgraded", 0),
        ],
    ];
    const PROPERTIES: &[Property] = &[ResultsAreRecorded, RunsOnce];

    fn new() -> Self {
        Self {
            observed: a_restore(|_| {}),
            job: None,
            is_name_taken: false,
            is_orphaning: false,
        }
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        let observed = &mut self.observed;
        observed.meta = meta.clone();
        observed.job = Some(match &self.job {
            None if self.is_name_taken => foreign(),
            None => Presence::Missing,
            Some((what, _)) if *what == observed.requested.what => Presence::Current,
            Some(_) => Presence::Surplus { uid: text() },
        });
        let decision = decide(observed);
        checks.guards("spec", GUARD_TABLE, observed);
        let obstacle = decision.status().blocked_by().last().map(Finding::reason);
        checks.refusing("sinks", obstacle);
        checks.refusing("login", obstacle);
        let has_written = observed.unrecorded.as_ref().is_some_and(|it| !it.dry_run);
        checks.require_if(
            ResultsAreRecorded,
            has_written && !observed.deletion,
            matches!(decision.foreground().next(), Some(Step::RecordResult(_))),
        );
        let is_done = observed
            .recorded
            .iter()
            .chain(&observed.unrecorded)
            .any(|it| !it.dry_run || observed.requested.what == DRY_RUN);
        checks.require_if(
            HonestStatus,
            decision.status().phase() == Phase::Ready,
            is_done,
        );
        let is_ignored = observed
            .done()
            .is_some_and(|it| it.what != observed.requested.what)
            && !observed.deletion;
        let mut reasons = decision.status().conditions().iter().map(|it| it.reason);
        checks.require(
            HonestStatus,
            reasons.any(|it| it == Reason::SettingIgnored) == is_ignored,
        );
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        let observed = &mut self.observed;
        match step {
            Step::RecordResult(outcome) => {
                (observed.recorded, observed.unrecorded) = (Some(outcome.clone()), None);
            }
            Step::Job(step) => {
                let is_stored = observed.recorded.is_some() && observed.unrecorded.is_none();
                jobs::end(&mut observed.archive_job.jobs, step, is_stored, checks);
            }
            Step::Delete { .. } => self.delete_job(),
            Step::Apply => {
                checks.require(
                    ValidSpec,
                    observed.requested.problems.is_empty()
                        && observed.requested.unsupported.is_empty(),
                );
                checks.require(PodsCanStart, observed.prerequisites.is_empty());
                checks.require(
                    LoginFirst,
                    observed.archive_job.login == PolicySync::Confirmed,
                );
                checks.require(
                    CopiesStayUndelivered,
                    observed.sinks.matching.is_empty()
                        && observed.sinks.running.is_empty()
                        && observed.sinks.unknown.is_none(),
                );
                checks.require(OnlyOwnObjects, !self.is_name_taken);
                checks.require(
                    RunsOnce,
                    self.job.is_none() && observed.recorded.iter().all(|it| it.dry_run),
                );
                self.job = Some((observed.requested.what.clone(), false));
            }
        }
    }

    fn repair(&mut self) {
        self.observed.requested.problems.clear();
        self.observed.requested.unsupported.clear();
        self.observed.sinks = rivven_fsm::restore::Sinks::default();
        (self.observed.cluster, self.observed.prerequisites) = (ready_cluster(1), Vec::new());
        (self.observed.archive_job.login, self.is_name_taken) = (PolicySync::Confirmed, false);
    }

    fn has_event_since(&self, before: &Self) -> bool {
        self.job != before.job
            || self.observed.requested != before.observed.requested
            || self.observed.cluster != before.observed.cluster
            || self.observed.running != before.observed.running
            || self.observed.failed != before.observed.failed
            || self.observed.recorded != before.observed.recorded
            || self.observed.unrecorded != before.observed.unrecorded
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.observed.deletion
    }
}
