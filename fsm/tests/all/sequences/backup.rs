//! A backup with a first Job, a CronJob and a continuous backup.

use std::time::Duration;

use rivven_fsm::access::PolicySync;
use rivven_fsm::backup::{Archive, GUARD_TABLE, Object, Observation, RequestedSpec, Step, decide};
use rivven_fsm::facts::Presence;
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{Finding, Reason};
use rivven_fsm::{Kind, Phase};

use super::catalog::Property::{
    self, HonestStatus, LoginFirst, OnlyOwnObjects, PodsCanStart, ResultsAreRecorded, RunsOnce,
    ValidSpec,
};
use super::jobs;
use super::run::Checks;
use super::world::{Event, RECONCILE, SETTLE, Script, World};
use crate::common::backups::{a_backup, saved};
use crate::common::decide::Foreground;
use crate::common::values::{
    archive_job, foreign, not_ready, ready_cluster, secret, stopped, text, unavailable,
};
use crate::common::{now, pod};

#[derive(Clone)]
pub struct Backup {
    pub observed: Observation,
    /// The Job, the CronJob and the Deployment, in the order of [`Object`].
    objects: [Presence; 3],
    /// A run is to start, or to be retried.
    is_due: bool,
    pub lost_records: u64,
    is_orphaning: bool,
}

impl World for Backup {
    const KIND: Kind = Kind::Backup;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "the spec changes" => w.objects = [Presence::Surplus { uid: text() }, Presence::Drifted, Presence::Drifted],
        "suspend is set" => w.observed.requested.suspended = true,
        "a run is due" => w.is_due = w.observed.runs.recorded.is_some() || w.is_due,
        "a run is skipped" => w.observed.schedule.due = Some(now() - Duration::from_hours(2)),
        "an object is deleted" => w.objects[n as usize % 3] = Presence::Missing,
        "somebody else takes an object's name" => w.objects[n as usize % 3] = foreign(),
        "the broker loses records" => (w.lost_records, w.observed.archive.protected) = (w.lost_records + 1, vec![text()]),
        "records expire before they are saved" => w.observed.archive.missed.get_or_insert_default().records = 1,
        "a run is incomplete" => (w.observed.archive.incomplete, w.observed.archive.not_pruned) = (Some(text()), Some(text())),
        "the continuous backup is {n} minutes behind" => {
            w.observed.follower.get_or_insert_default().behind = Duration::from_mins(n.into());
            (w.observed.archive.is_unrecorded, w.observed.archive.recoverable_until) = (true, Some(now()));
        },
        "the spec becomes invalid" => w.observed.requested.problems = vec![text()],
        "the spec asks for something unsupported" => w.observed.requested.unsupported = vec![text()],
        "the spec becomes risky" => (w.observed.archive_job.not_allowed, w.observed.archive_job.on_broker_volume) = (vec![text()], Some(text())),
        "the store's Secret becomes unreadable" => w.observed.unreadable_store = Some(text()),
        "a Secret is deleted" => w.observed.prerequisites = secret(Some(false)),
        "the object is deleted with --cascade=orphan" => { w.observed.deletion = true; w.is_orphaning = true; },
        "the object is deleted" => w.observed.deletion = true,
        "the attempt fails" => w.observed.runs.failed = w.observed.runs.running.take(),
        "a sidecar holds a Job of kind {n}" => jobs::hold(&mut w.observed.archive_job.jobs, n),
        "the broker reuses offsets" => w.observed.follower.get_or_insert_default().report.diverged = Some(text()),
        "the proxy lacks the login" => w.observed.archive_job.login = PolicySync::Pending,
        "the policy becomes too large" => w.observed.archive_job.login = PolicySync::LeftOut,
        "the cluster is upgraded" => w.observed.cluster = not_ready(Phase::Upgrading),
        "the cluster is stopped" => w.observed.cluster = stopped(),
        "the cluster becomes unavailable" => w.observed.cluster = unavailable(n),
    };
    const ACTORS: &[Event<Self>] = events! { |w, n|
        "the attempt succeeds" => if w.observed.runs.running.take().is_some() {
            (w.observed.runs.unrecorded, w.observed.runs.failed) = (Some(saved(10, w.lost_records)), None);
            (w.observed.schedule.due, w.is_due) = (None, false);
        },
        "an attempt starts" => if w.is_due || w.observed.runs.last().is_some_and(|it| it.new_gaps > 0) {
            w.observed.runs.running = Some(pod(0, "", true));
        },
    };
    const STARTS: &[Script] = &[&[], &[SETTLE]];
    const CHANGES: &[(Script, Script, &[Phase])] = &[
        (&[SETTLE], &[("the spec changes", 0)], &[]),
        (&[SETTLE], &[("a run is due", 0)], &[]),
    ];
    const CREATIONS: &[Script] = &[
        &[],
        &[
            ("the proxy lacks the login", 0),
            RECONCILE,
            RECONCILE,
            ("the cluster is upgraded", 0),
        ],
    ];
    const PROPERTIES: &[Property] = &[ResultsAreRecorded, RunsOnce, Property::LossesStayVisible];

    fn new() -> Self {
        Self {
            observed: a_backup(|it| (it.runs.recorded, it.schedule.due) = (None, None)),
            objects: [const { Presence::Missing }; 3],
            is_due: false,
            lost_records: 0,
            is_orphaning: false,
        }
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        let observed = &mut self.observed;
        let desired: &[Object] = match observed.runs.last() {
            None => &[Object::Job],
            Some(_) => &[Object::CronJob, Object::Follower],
        };
        observed.meta = meta.clone();
        observed.objects = desired
            .iter()
            .map(|it| (*it, self.objects[*it as usize].clone()))
            .collect();
        let decision = decide(observed);
        checks.guards("spec", GUARD_TABLE, observed);
        checks.refusing(
            "login",
            decision.status().blocked_by().last().map(Finding::reason),
        );
        checks.require_if(
            ResultsAreRecorded,
            observed.runs.unrecorded.is_some() && !observed.deletion,
            matches!(decision.foreground().next(), Some(Step::RecordResult(_))),
        );
        let found = &observed.archive;
        let is_whole =
            found.protected.is_empty() && found.missed.is_none() && found.incomplete.is_none();
        checks.require_if(
            HonestStatus,
            decision.status().phase() == Phase::Ready,
            is_whole && observed.runs.last().is_some() && observed.runs.failed.is_none(),
        );
        // The protected points say more about a loss than the count of its records.
        checks.require_if(
            HonestStatus,
            !found.protected.is_empty(),
            decision.status().reason() != Reason::RecordsMissing,
        );
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        let observed = &mut self.observed;
        match step {
            Step::RecordResult(success) => {
                (observed.runs.recorded, observed.runs.unrecorded) = (Some(success.clone()), None);
                observed.archive.is_unrecorded = false;
            }
            Step::Job(step) => {
                let is_stored =
                    observed.runs.recorded.is_some() && observed.runs.unrecorded.is_none();
                jobs::end(&mut observed.archive_job.jobs, step, is_stored, checks);
            }
            Step::AuthorizePod { .. } | Step::ReplaceJob { .. } | Step::SuspendBackup => {
                checks.require(RunsOnce, false);
            }
            Step::Delete { object, .. } => self.objects[*object as usize] = Presence::Missing,
            Step::Apply(object) => {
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
                    OnlyOwnObjects,
                    observed.objects.iter().all(|it| it.1 != foreign()),
                );
                checks.require_if(
                    PodsCanStart,
                    *object == Object::Job,
                    observed.cluster == ready_cluster(1),
                );
                checks.require(PodsCanStart, observed.unreadable_store.is_none());
                checks.require_if(
                    RunsOnce,
                    *object == Object::Job,
                    observed.runs.last().is_none(),
                );
                self.objects[*object as usize] = Presence::Current;
                self.is_due |= *object == Object::Job;
            }
        }
    }

    fn unconfirmed(&self) -> Vec<Reason> {
        let lost = self
            .observed
            .archive
            .protected
            .first()
            .map(|_| Reason::RecordsGone);
        let missed = self
            .observed
            .archive
            .missed
            .as_ref()
            .map(|_| Reason::RecordsNotSaved);
        lost.into_iter().chain(missed).collect()
    }

    fn repair(&mut self) {
        (self.observed.requested, self.observed.unreadable_store) =
            (RequestedSpec::default(), None);
        (self.observed.archive, self.observed.follower) = (Archive::default(), None);
        self.observed.archive_job = archive_job();
        (self.observed.cluster, self.observed.prerequisites) = (ready_cluster(1), Vec::new());
        self.is_due |= self.observed.runs.last().is_some();
        for object in self.objects.iter_mut().filter(|it| **it == foreign()) {
            *object = Presence::Missing;
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        self.objects != before.objects
            || self.observed.archive.protected != before.observed.archive.protected
            || self.observed.archive.incomplete != before.observed.archive.incomplete
            || self.observed.archive.missed.is_some() != before.observed.archive.missed.is_some()
            || self.observed.requested != before.observed.requested
            || self.observed.cluster != before.observed.cluster
            || self.observed.runs.running != before.observed.runs.running
            || self.observed.runs.failed != before.observed.runs.failed
            || self.observed.runs.recorded != before.observed.runs.recorded
            || self.observed.runs.unrecorded != before.observed.runs.unrecorded
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.observed.deletion
    }
}
