//! A connect with its workers, its login and the check of its pods.

use rivven_fsm::Phase::{self, Ready, Scaling, Upgrading};
use rivven_fsm::access::Confirmation;
use rivven_fsm::change::{
    Answers, Ask, Facts, Halt, History, JobProgress, Proposal, Revision, Variant, Workload, choose,
};
use rivven_fsm::cluster::image_check::ImageCheck;
use rivven_fsm::cluster::pod_check::DryRun;
use rivven_fsm::cluster::rollback::Release;
use rivven_fsm::cluster::{Admission, Presence};
use rivven_fsm::connect::guards::GUARD_TABLE;
use rivven_fsm::connect::placement::FIRST_JOB;
use rivven_fsm::connect::{Findings, Input, Object, Observation, Role, Step, Subscription, Topics};
use rivven_fsm::reconcile::{AnyStep, CommonStep, Decision};
use rivven_fsm::status::Finding;
use rivven_fsm::topic::Cluster;
use rivven_fsm::{Cause, Kind, Reason, Subject};

use super::catalog::Property::{
    CheckedFirst, HonestStatus, LoginFirst, OnlyOwnObjects, PauseStopsWrites, PodsCanStart,
    RunsOnce, ValidSpec, WithinPolicy,
};
use super::jobs;
use super::run::{Checks, Run};
use super::workers::{Workers, connector, wanted};
use super::world::{Event, SETTLE, Script, World};
use crate::common::now;
use crate::common::values::{foreign, ready_cluster, secret, stopped, text, unavailable};

const SOURCES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A new connect that has only these sources, and already has its Service.
pub fn with_sources(replicas: u32, names: &[&str]) -> Run<Connect> {
    let mut run = Run::<Connect>::after(&[]);
    run.world.workers = Workers::new(replicas, names);
    run.world.service = Presence::Current;
    run
}

/// A connect whose sources run, modified by `change`.
pub fn a_connect(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut run = with_sources(2, &SOURCES[..3]);
    run.settle();
    run.assert_safe("three sources");
    change(&mut run.world.workers.o);
    run.world.workers.o
}

#[derive(Clone)]
pub struct Connect {
    pub workers: Workers,
    findings: Findings,
    service: Presence,
    /// The workers whose Deployment lacks a changed setting.
    outdated: Vec<u32>,
    is_silent: bool,
    requested: PodSettings,
    history: History<PodSettings>,
    is_job_slow: bool,
}

#[derive(Clone, PartialEq)]
struct PodSettings {
    number: u32,
    is_refused: bool,
    variant: Variant,
}

impl Revision for PodSettings {
    fn variant(&self) -> &Variant {
        &self.variant
    }

    fn variant_mut(&mut self) -> &mut Variant {
        &mut self.variant
    }

    fn has_same_spec(&self, other: &Self) -> bool {
        self.number == other.number
    }

    fn release(&self) -> Release<'_> {
        Release::new("", "", 1)
    }
}

struct WorkerPods;

impl Workload for WorkerPods {
    type Revision = PodSettings;
    type Template = u32;

    fn template(&self, it: &PodSettings) -> u32 {
        it.number
    }

    fn hash(&self, it: &PodSettings) -> String {
        it.number.to_string()
    }

    fn restarts(&self, accepted: &PodSettings, next: &PodSettings) -> bool {
        accepted.number != next.number
    }

    fn changed_fields(&self, _: &PodSettings, _: &PodSettings) -> Vec<String> {
        Vec::new()
    }

    fn admit(&self, it: &Proposal<'_, PodSettings>) -> Admission {
        let halted = it.halted.map(|why| Cause::new(Reason::RolloutHalted, why));
        halted.map_or(Admission::Accepted, |cause| Admission::Kept(vec![cause]))
    }
}

impl Connect {
    fn choose_settings(&mut self) {
        let mut answers = Answers::default();
        let choice = loop {
            match choose(
                &WorkerPods,
                &self.history,
                &self.requested,
                &Facts::default(),
                &answers,
            ) {
                Ok(choice) => break choice,
                Err(Ask::DryRun(it)) if it.is_refused => {
                    answers.dry_runs.push((it, DryRun::Refused(text())));
                }
                Err(Ask::DryRun(it)) => answers.dry_runs.push((it, DryRun::Passed)),
                Err(_) => {
                    answers.job.insert(JobProgress::default()).state =
                        self.is_job_slow.then_some(ImageCheck::Pending);
                    self.findings.rollout.job.get_or_insert(Presence::Missing);
                }
            }
        };
        self.findings.rollout.refusal = choice.admission.refusals().first().cloned();
        if choice.in_force != self.history.accepted {
            self.outdated = (0..5).collect();
        }
        self.history.accepted = choice.in_force;
        self.history.halt = choice.halt;
    }

    /// Lets the actor work on every fifth Job, because there can be more Jobs than numbers.
    fn jobs(&mut self, act: fn(&mut Workers, u32), n: u32) {
        act(&mut self.workers, FIRST_JOB + n);
        act(&mut self.workers, FIRST_JOB + n + 5);
    }

    fn toggle(&mut self, name: &str) {
        let all = &mut self.workers.o.requested.connectors;
        match all.iter().position(|it| it.id.name == name) {
            Some(index) => drop(all.remove(index)),
            None => all.push(wanted(name)),
        }
    }

    fn warn(&mut self, n: u32) {
        let (found, topics) = (&mut self.findings, [text()]);
        let sink = Subscription::new("group", &topics, None);
        match n {
            0 => found
                .undelivered
                .get_or_insert_default()
                .add(("s", "t"), (0, 1), 1),
            1 => found.risks = Some(Cause::new(Reason::SinkBehindRetention, text())),
            2 => {
                found.stale_tables.add("a", "table", "cause", "command");
                found.connector_warnings = vec![text()];
            }
            3 => found
                .shared_groups
                .compare(("s", sink), &topics, ("other", sink)),
            _ => {
                [
                    found.unreliable_sinks,
                    found.abandoned_slots,
                    found.credentials_in_spec,
                ] = [(); 3].map(|()| vec![text()]);
            }
        }
    }
}

impl World for Connect {
    const KIND: Kind = Kind::Connect;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events! { |w, n|
        "replicas is set to {n}" => w.workers.o.requested.replicas = n,
        "a setting changes" => w.outdated = (0..5).collect(),
        "source {n} is added or removed" => w.toggle(SOURCES[n as usize]),
        "source {n} gets a new, finite spec" => {
            w.workers.editions += 1;
            w.workers.ends.insert(connector(SOURCES[n as usize]), w.workers.editions);
        },
        "source {n} becomes continuous" => w.workers.ends.remove(&connector(SOURCES[n as usize])),
        "the source of Job {n} ends" => w.jobs(Workers::complete, n),
        "the spec becomes invalid" => w.workers.o.requested.problems = vec![text()],
        "the spec asks for something unsupported" => w.workers.o.requested.unsupported = vec![text()],
        "the spec asks for something forbidden" => w.workers.o.requested.not_allowed = vec![text()],
        "a connector is refused" => w.workers.o.requested.connectors[0].refusal = Some(Cause::new(Reason::ConnectorRefused, text())),
        "a connector fails" => w.workers.failing.insert(connector("b")),
        "paused is set" => w.workers.o.paused = true,
        "the object is deleted" => w.workers.o.deletion = Some(now()),
        "the finalizer is removed" => w.workers.o.finalizer = false,
        "a Secret is deleted" => w.workers.o.prerequisites = secret(Some(false)),
        "somebody else takes the Service's name" => w.service = foreign(),
        "worker {n} is evicted" => w.workers.stop(n, |_| true),
        "Job {n} is evicted" => w.workers.stop(FIRST_JOB + n, |_| true),
        "worker {n} is deleted" => w.workers.delete(n),
        "Job {n} is deleted" => w.jobs(Workers::delete, n),
        "the pod settings change" => w.requested.number += 1,
        "a policy refuses the pod settings" => { w.requested.number += 1; w.requested.is_refused = true; },
        "the Job of a check is slow" => w.is_job_slow = true,
        "the rollout of the pod settings fails" => if w.history.accepted != w.history.proven {
            let template = WorkerPods.rollout_id(&w.requested);
            w.history.halt = Some(Halt { template, revision: text(), broker: 0, message: text() });
        },
        "the certificate expires" => w.findings.rollout.certificate.get_or_insert_default().expires = Some(now()),
        "a warning applies" => w.warn(n),
        "a sidecar holds a Job of kind {n}" => jobs::hold(&mut w.findings.jobs, n),
        "a source packs its changes" => w.findings.has_unrecorded_packs = true,
        "the proxy lacks the login" => w.findings.login = Confirmation::Pending,
        "the policy becomes too large" => w.findings.login = Confirmation::LeftOut,
        "the broker stops answering" => w.is_silent = true,
        "the cluster is stopped" => w.workers.o.cluster = stopped(),
        "the cluster becomes unavailable" => w.workers.o.cluster = unavailable(n),
        "the cluster bans the namespace" => w.workers.o.cluster = Cluster::NotAllowed,
    };
    const ACTORS: &[Event<Self>] = events! { |w, n|
        "the controller syncs worker {n}" => w.workers.controller(n),
        "the controller syncs Job {n}" => w.jobs(Workers::controller, n),
        "worker {n} gets its missing pod" => w.workers.create_pod(n),
        "Job {n} gets its missing pod" => w.jobs(Workers::create_pod, n),
        "the kubelet syncs worker {n}" => w.workers.kubelet(n),
        "the kubelet syncs Job {n}" => w.jobs(Workers::kubelet, n),
    };
    const STARTS: &[Script] = &[
        &[],
        &[SETTLE],
        &[SETTLE, ("replicas is set to {n}", 4)],
        &[SETTLE, ("a setting changes", 0)],
    ];
    const CHANGES: &[(Script, Script, &[Phase])] = &[
        (
            &[SETTLE],
            &[("replicas is set to {n}", 4)],
            &[Scaling, Ready],
        ),
        (
            &[SETTLE],
            &[("replicas is set to {n}", 1)],
            &[Scaling, Ready],
        ),
        (&[SETTLE], &[("a setting changes", 0)], &[Upgrading, Ready]),
        (
            &[SETTLE],
            &[("source {n} is added or removed", 4)],
            &[Upgrading, Ready],
        ),
    ];

    fn new() -> Self {
        let mut workers = Workers::new(2, &["a", "b", "c", "sink"]);
        workers.o.requested.connectors[3].id.role = Role::Sink;
        workers.ends.insert(connector("d"), 0);
        let mut findings = Findings::default();
        findings.login = Confirmation::Confirmed;
        let requested = PodSettings {
            number: 0,
            is_refused: false,
            variant: Variant::newest(),
        };
        let mut history = History::default();
        history.accepted = Some(requested.clone());
        history.proven = Some(requested.clone());
        Self {
            requested,
            history,
            is_job_slow: false,
            workers,
            findings,
            service: Presence::Missing,
            outdated: Vec::new(),
            is_silent: false,
        }
    }

    fn decide(
        &mut self,
        recorded: Option<Phase>,
        subject: &Subject<'_>,
        checks: &mut Checks,
    ) -> Decision<Step> {
        self.choose_settings();
        self.workers.look();
        let seen = &mut self.workers.o;
        seen.recorded = recorded;
        seen.objects.push((Object::Service, self.service.clone()));
        for (object, presence) in &mut seen.objects {
            if *presence == Presence::Current
                && matches!(object, Object::Worker(index) if self.outdated.contains(index))
            {
                *presence = Presence::Drifted;
            }
        }
        if self.is_silent {
            seen.topics = Topics::Unknown { why: text() };
        }
        let decision = Input::new(subject, seen, &self.findings).decision();
        checks.guards("spec", GUARD_TABLE, seen);
        checks.refusing(
            "login",
            decision.status().blocked_by().last().map(Finding::reason),
        );
        checks.require(RunsOnce, !self.workers.ran_twice);
        let must_stop = seen.deletion.is_some() || seen.cluster == Cluster::NotAllowed;
        checks.require(
            PauseStopsWrites,
            !seen.paused
                || must_stop
                || matches!(
                    decision.steps(),
                    [] | [AnyStep::Common(CommonStep::RecordPacks)]
                ),
        );
        if seen.cluster == Cluster::NotAllowed && seen.deletion.is_none() {
            let mut stops = seen.workers.iter().filter_map(Step::delete);
            checks.require(
                WithinPolicy,
                stops.all(|stop| decision.steps().contains(&AnyStep::Own(stop))),
            );
        }
        let runs = |id| {
            self.workers
                .pods
                .iter()
                .any(|pod| pod.ready && pod.runs.contains(id))
                && !self.workers.failing.contains(id)
        };
        let all_run = seen
            .requested
            .connectors
            .iter()
            .all(|it| it.completed || runs(&it.id));
        checks.require(
            HonestStatus,
            decision.status().phase() != Ready || all_run || seen.requested.replicas == 0,
        );
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        if let Step::Apply(Object::Worker(index)) = step {
            let (seen, spec) = (&self.workers.o, &self.workers.o.requested);
            checks.require(
                ValidSpec,
                spec.problems.is_empty() && spec.unsupported.is_empty(),
            );
            checks.require(
                WithinPolicy,
                spec.not_allowed.is_empty() && seen.cluster != Cluster::NotAllowed,
            );
            checks.require(PodsCanStart, seen.prerequisites.is_empty());
            checks.require(
                CheckedFirst,
                self.history
                    .accepted
                    .as_ref()
                    .is_some_and(|it| !it.is_refused),
            );
            checks.require(OnlyOwnObjects, self.service != foreign());
            checks.require(LoginFirst, self.findings.login == Confirmation::Confirmed);
            if self.outdated.contains(index) {
                self.outdated.retain(|other| other != index);
                self.workers.stop(*index, |_| true);
            }
        }
        match step {
            Step::Apply(Object::Service) => self.service = Presence::Current,
            Step::Apply(Object::CheckJob) => self.findings.rollout.job = Some(Presence::Current),
            _ => checks.require(RunsOnce, self.workers.run(step).is_ok()),
        }
    }

    fn execute_common(&mut self, step: &CommonStep, checks: &mut Checks) {
        match step {
            CommonStep::RecordPacks => self.findings.has_unrecorded_packs = false,
            _ => jobs::end(&mut self.findings.jobs, step, true, checks),
        }
    }

    fn unconfirmed(&self) -> Vec<&'static str> {
        self.findings
            .undelivered
            .iter()
            .map(|_| "rivven.io/undelivered")
            .collect()
    }

    fn repair(&mut self) {
        let seen = &mut self.workers.o;
        (seen.cluster, seen.paused, seen.prerequisites) = (ready_cluster(1), false, Vec::new());
        let spec = &mut seen.requested;
        [spec.problems, spec.unsupported, spec.not_allowed] = Default::default();
        for it in &mut spec.connectors {
            it.refusal = None;
        }
        self.workers.failing.clear();
        self.requested.is_refused = false;
        self.requested.number += u32::from(self.history.halt.is_some());
        self.is_job_slow = false;
        (self.findings, self.is_silent) = (Self::new().findings, false);
        if self.service == foreign() {
            self.service = Presence::Missing;
        }
    }

    fn is_deleted(&self) -> bool {
        self.workers.o.deletion.is_some()
    }

    fn has_finalizer(&self) -> bool {
        self.workers.o.finalizer
    }
}
