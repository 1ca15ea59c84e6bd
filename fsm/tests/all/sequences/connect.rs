//! A connect with its workers, its login and the check of its pods.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};
use rivven_fsm::Kind;
use rivven_fsm::Phase::{self, Ready, Scaling, Upgrading};
use rivven_fsm::access::PolicySync;
use rivven_fsm::change::PodOptions;
use rivven_fsm::connect::{
    FIRST_JOB, GUARD_TABLE, Object, Observation, Role, Step, Subscription, Topics, decide,
};
use rivven_fsm::facts::{Cluster, Presence};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{Cause, Finding, Reason, Status};

use super::catalog::Property::{
    self, CheckedFirst, HaltContainsDamage, HaltNamesFailure, HonestStatus, LoginFirst,
    OnlyOwnObjects, PauseStopsWrites, PodsCanStart, RollbackCanStart, RollbackIsAnnounced,
    RunsOnce, ValidSpec, WithinPolicy,
};
use super::jobs;
use super::run::{Checks, Run};
use super::worker_settings::{PodSettings, Record};
use super::workers::{Workers, connector, deployed, wanted};
use super::world::{Event, RECONCILE, SETTLE, Script, World, rounds};
use crate::common::now;
use crate::common::values::{
    foreign, not_ready, ready_cluster, secret, stopped, text, unavailable, waiting,
};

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
    service: Presence,
    /// The workers whose Deployment lacks a changed setting.
    outdated: Vec<u32>,
    is_silent: bool,
    requested: PodSettings,
    record: Record,
    /// What the last reconcile would apply to a worker, and write to the ConfigMap.
    in_force: PodSettings,
    next_record: Record,
    /// The settings of each worker, and since when it has them.
    applied: BTreeMap<u32, (PodSettings, DateTime<Utc>)>,
    /// The numbers of all settings that were applied.
    tried: Vec<u32>,
    now: DateTime<Utc>,
    is_job_slow: bool,
    is_orphaning: bool,
}

impl Connect {
    /// Observes the workers, with the pod settings that the operator's functions choose, prove and halt.
    fn observe(&mut self, now: DateTime<Utc>) {
        let (in_force, chosen, needs_job) =
            self.record.choose(&self.requested, self.is_job_slow, now);
        if needs_job {
            self.workers
                .o
                .spec
                .rollout
                .job
                .get_or_insert(Presence::Missing);
        }
        self.workers.look();
        let observed = &mut self.workers.o;
        for worker in &mut observed.spec.workers {
            let Some((settings, since)) = self.applied.get(&worker.index) else {
                continue;
            };
            for it in &mut worker.pods {
                it.current &= *settings == in_force;
                it.pod.created = *since;
                if settings.cannot_start {
                    it.pod.container = waiting("CreateContainerConfigError");
                }
            }
        }
        let has_other_settings =
            |index: &u32| self.applied.get(index).is_some_and(|it| it.0 != in_force);
        for (object, presence) in observed
            .spec
            .objects
            .iter_mut()
            .filter(|it| it.1 == Presence::Current)
        {
            if matches!(object, Object::Worker(index) if self.outdated.contains(index) || has_other_settings(index))
            {
                *presence = Presence::Drifted;
            }
        }
        let outcome = chosen.outcome(deployed(observed), false, now);
        self.next_record = Record {
            last_good: if outcome.is_verified {
                &self.requested
            } else {
                &self.record.last_good
            }
            .clone(),
            attempt: outcome.attempt,
        };
        observed.spec.rollout.refusal = outcome.refusal;
        observed.spec.rollout.outlook = outcome.outlook;
        if observed.spec.objects[0] == (Object::ConfigMap, Presence::Current)
            && self.next_record != self.record
        {
            observed.spec.objects[0].1 = Presence::Stale;
        }
        observed
            .spec
            .objects
            .push((Object::Service, self.service.clone()));
        self.in_force = in_force;
    }

    fn check_rollout(&self, status: &Status, checks: &mut Checks) {
        let refusal = self.workers.o.spec.rollout.refusal.as_ref();
        let is_halted = refusal.is_some_and(|it| it.reason == Reason::RolloutHalted);
        checks.require_if(
            HaltNamesFailure,
            is_halted,
            self.tried.contains(&self.requested.number),
        );
        checks.require_if(
            HaltContainsDamage,
            is_halted,
            self.in_force == self.record.last_good,
        );
        checks.require_if(
            RollbackCanStart,
            self.next_record.last_good != self.record.last_good,
            !self.next_record.last_good.cannot_start,
        );
        let fails = status.reason() == Reason::ContainerConfigError && self.workers.o.finalizer;
        let is_late = self
            .applied
            .values()
            .all(|it| self.now - it.1 >= TimeDelta::minutes(5));
        let is_halting = self.next_record != self.record;
        checks.require_if(
            RollbackIsAnnounced,
            fails && !is_halting,
            status.message().contains("rolls back at"),
        );
        checks.require_if(RollbackIsAnnounced, fails && is_late, is_halting);
    }

    fn kubelet(&mut self, index: u32) {
        self.workers.kubelet(index);
        if self.applied.get(&index).is_some_and(|it| it.0.cannot_start) {
            for pod in self.workers.pods.iter_mut().filter(|it| it.worker == index) {
                pod.ready = false;
            }
        }
    }

    /// Lets the actor work on every fifth Job, because there can be more Jobs than numbers.
    fn jobs(&mut self, act: fn(&mut Workers, u32), n: u32) {
        act(&mut self.workers, FIRST_JOB + n);
        act(&mut self.workers, FIRST_JOB + n + 5);
    }

    fn toggle(&mut self, name: &str) {
        let all = &mut self.workers.o.spec.requested.connectors;
        match all.iter().position(|it| it.id.name == name) {
            Some(index) => drop(all.remove(index)),
            None => all.push(wanted(name)),
        }
    }

    fn warn(&mut self, n: u32) {
        let (found, topics) = (&mut self.workers.o.warnings, [text()]);
        let sink = Subscription::new("group", &topics, None);
        match n {
            0 => found
                .undelivered
                .get_or_insert_default()
                .add(("s", "t"), (0, 1), 1),
            1 => found.risks = Some(Cause::new(Reason::SinkBehindRetention, text())),
            2 => {
                found.stale_tables.add("a", "table", "cause", "command");
                found.connectors = vec![text()];
            }
            3 => found
                .shared_groups
                .compare(("s", sink), &topics, ("other", sink)),
            _ => {
                found.abandoned_slots.ids = vec![text()];
                [
                    found.unreliable_sinks,
                    found.abandoned_slots.descriptions,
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
        "replicas is set to {n}" => w.workers.o.spec.requested.replicas = n,
        "a setting changes" => w.outdated = (0..5).collect(),
        "source {n} is added or removed" => w.toggle(SOURCES[n as usize]),
        "source {n} gets a new, finite spec" => {
            w.workers.editions += 1;
            w.workers.ends.insert(connector(SOURCES[n as usize]), w.workers.editions);
        },
        "source {n} becomes continuous" => w.workers.ends.remove(&connector(SOURCES[n as usize])),
        "the source of Job {n} ends" => w.jobs(Workers::complete, n),
        "the spec becomes invalid" => w.workers.o.spec.requested.problems = vec![text()],
        "the spec asks for something unsupported" => w.workers.o.spec.requested.unsupported = vec![text()],
        "the spec asks for something forbidden" => w.workers.o.spec.requested.not_allowed = vec![text()],
        "a connector is refused" => w.workers.o.spec.requested.connectors[0].refusal = Some(Cause::new(Reason::ConnectorRefused, text())),
        "the topics have yet to be created" => if !w.workers.o.finalizer && w.applied.is_empty() {
            for it in &mut w.workers.o.spec.requested.connectors { it.refusal = Some(Cause::new(Reason::TopicMissing, text())); }
        },
        "an object is no longer needed" => w.workers.o.spec.leftovers = vec![(Object::NetworkPolicy, text())],
        "a connector fails" => w.workers.failing.insert(connector("b")),
        "paused is set" => w.workers.o.paused = true,
        "the object is deleted with --cascade=orphan" => { w.workers.o.deletion = Some(now()); w.is_orphaning = true; },
        "the object is deleted" => w.workers.o.deletion = Some(now()),
        "the finalizer is removed" => w.workers.o.finalizer = false,
        "a Secret is deleted" => w.workers.o.spec.prerequisites = secret(Some(false)),
        "somebody else takes the Service's name" => w.service = foreign(),
        "worker {n} is evicted" => w.workers.stop(n, |_| true),
        "Job {n} is evicted" => w.workers.stop(FIRST_JOB + n, |_| true),
        "worker {n} is deleted" => w.workers.delete(n),
        "Job {n} is deleted" => w.jobs(Workers::delete, n),
        "the pod settings change" => w.requested.number += 1,
        "a policy refuses the pod settings" => { w.requested.number += 1; w.requested.is_refused = true; },
        "the Job of a check is slow" => w.is_job_slow = true,
        "the pod settings cannot start" => { w.requested.number += 1; w.requested.cannot_start = true; },
        "the certificate expires" => w.workers.o.spec.rollout.certificate.get_or_insert_default().expires = Some(now()),
        "a warning of kind {n} applies" => w.warn(n),
        "a sidecar holds a Job of kind {n}" => jobs::hold(&mut w.workers.o.jobs, n),
        "a source packs its changes" => w.workers.o.has_unrecorded_packs = true,
        "the proxy lacks the login" => w.workers.o.login = PolicySync::Pending,
        "the policy becomes too large" => w.workers.o.login = PolicySync::LeftOut,
        "the broker stops answering" => w.is_silent = true,
        "the cluster is upgraded" => w.workers.o.spec.cluster = not_ready(Phase::Upgrading),
        "the cluster is stopped" => w.workers.o.spec.cluster = stopped(),
        "the cluster becomes unavailable" => w.workers.o.spec.cluster = unavailable(n),
        "the cluster bans the namespace" => w.workers.o.spec.cluster = Cluster::NotAllowed,
    };
    const ACTORS: &[Event<Self>] = events! { |w, n|
        "the controller syncs worker {n}" => w.workers.controller(n),
        "the controller syncs Job {n}" => w.jobs(Workers::controller, n),
        "worker {n} gets its missing pod" => w.workers.create_pod(n),
        "Job {n} gets its missing pod" => w.jobs(Workers::create_pod, n),
        "the kubelet syncs worker {n}" => w.kubelet(n),
        "the kubelet syncs Job {n}" => { w.kubelet(FIRST_JOB + n); w.kubelet(FIRST_JOB + n + 5); },
    };
    const STARTS: &[Script] = &[
        &[],
        &[SETTLE],
        &[
            SETTLE,
            ("replicas is set to {n}", 4),
            rounds(1),
            ("a policy refuses the pod settings", 0),
        ],
        &[SETTLE, ("replicas is set to {n}", 4)],
        &[SETTLE, ("a setting changes", 0)],
        &[SETTLE, ("the pod settings cannot start", 0), rounds(3)],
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
    const CREATIONS: &[Script] = &[
        &[],
        &[RECONCILE, RECONCILE, ("the cluster is upgraded", 0)],
        &[("the topics have yet to be created", 0)],
    ];
    const PROPERTIES: &[Property] = &[
        RunsOnce,
        CheckedFirst,
        HaltNamesFailure,
        RollbackIsAnnounced,
        Property::LossesStayVisible,
    ];

    fn new() -> Self {
        let mut workers = Workers::new(2, &["a", "b", "c", "sink"]);
        workers.o.spec.requested.connectors[3].id.role = Role::Sink;
        workers.ends.insert(connector("d"), 0);
        let requested = PodSettings {
            number: 0,
            is_refused: false,
            cannot_start: false,
            options: PodOptions::newest(),
        };
        let record = Record {
            last_good: requested.clone(),
            attempt: None,
        };
        Self {
            in_force: requested.clone(),
            requested,
            next_record: record.clone(),
            record,
            applied: BTreeMap::new(),
            tried: Vec::new(),
            now: now(),
            is_job_slow: false,
            workers,
            service: Presence::Missing,
            outdated: Vec::new(),
            is_silent: false,
            is_orphaning: false,
        }
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        self.observe(meta.now);
        let observed = &mut self.workers.o;
        observed.meta = meta.clone();
        if self.is_silent {
            observed.spec.topics = Topics::Unknown { why: text() };
        }
        let decision = decide(observed);
        checks.guards("spec", GUARD_TABLE, &observed.spec);
        checks.refusing(
            "login",
            decision.status().blocked_by().last().map(Finding::reason),
        );
        checks.require(RunsOnce, !self.workers.ran_twice);
        let must_stop = observed.deletion.is_some() || observed.spec.cluster == Cluster::NotAllowed;
        checks.require_if(
            PauseStopsWrites,
            observed.paused && !must_stop,
            matches!(decision.steps(), [] | [Step::RecordPacks]),
        );
        if observed.spec.cluster == Cluster::NotAllowed && observed.deletion.is_none() {
            let mut stops = observed.spec.workers.iter().filter_map(Step::delete);
            checks.require(
                WithinPolicy,
                stops.all(|stop| decision.steps().contains(&(stop))),
            );
        }
        let runs = |id| {
            self.workers
                .pods
                .iter()
                .any(|pod| pod.ready && pod.runs.contains(id))
                && !self.workers.failing.contains(id)
        };
        let all_run = observed
            .spec
            .requested
            .connectors
            .iter()
            .all(|it| it.completed || runs(&it.id));
        checks.require_if(
            HonestStatus,
            decision.status().phase() == Ready && observed.spec.requested.replicas > 0,
            all_run && observed.spec.leftovers.is_empty(),
        );
        self.check_rollout(decision.status(), checks);
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        if let Step::Apply(Object::Worker(index)) = step {
            let (observed, spec) = (&self.workers.o, &self.workers.o.spec.requested);
            checks.require(
                ValidSpec,
                spec.problems.is_empty() && spec.unsupported.is_empty(),
            );
            checks.require(
                WithinPolicy,
                spec.not_allowed.is_empty() && observed.spec.cluster != Cluster::NotAllowed,
            );
            checks.require(PodsCanStart, observed.spec.prerequisites.is_empty());
            checks.require(CheckedFirst, !self.in_force.is_refused);
            checks.require(OnlyOwnObjects, self.service != foreign());
            checks.require(LoginFirst, self.workers.o.login == PolicySync::Confirmed);
            self.tried.push(self.in_force.number);
            let before = self
                .applied
                .insert(*index, (self.in_force.clone(), self.now));
            if self.outdated.contains(index) || before.is_some_and(|it| it.0 != self.in_force) {
                self.outdated.retain(|other| other != index);
                self.workers.stop(*index, |_| true);
            }
        }
        if *step == Step::Apply(Object::ConfigMap) {
            self.record = self.next_record.clone();
        }
        match step {
            Step::DeleteObject {
                object: Object::NetworkPolicy,
                ..
            } => self.workers.o.spec.leftovers.clear(),
            Step::RecordPacks => self.workers.o.has_unrecorded_packs = false,
            Step::Job(step) => jobs::end(&mut self.workers.o.jobs, step, true, checks),
            Step::Apply(Object::Service) => self.service = Presence::Current,
            Step::Apply(Object::CheckJob) => {
                self.workers.o.spec.rollout.job = Some(Presence::Current);
            }
            _ => checks.require(RunsOnce, self.workers.run(step).is_ok()),
        }
    }

    fn unconfirmed(&self) -> Vec<Reason> {
        self.workers
            .o
            .warnings
            .undelivered
            .iter()
            .map(|_| Reason::UndeliveredRecordsDeleted)
            .chain(
                self.workers
                    .o
                    .warnings
                    .abandoned_slots
                    .ids
                    .iter()
                    .map(|_| Reason::ReplicationSlotKept),
            )
            .filter(|_| !self.is_orphaning)
            .collect()
    }

    fn repair(&mut self) {
        let observed = &mut self.workers.o;
        (
            observed.spec.cluster,
            observed.paused,
            observed.spec.prerequisites,
        ) = (ready_cluster(1), false, Vec::new());
        let spec = &mut observed.spec.requested;
        [spec.problems, spec.unsupported, spec.not_allowed] = Default::default();
        for it in &mut spec.connectors {
            it.refusal = None;
        }
        self.workers.failing.clear();
        self.requested.is_refused = false;
        self.requested.number += u32::from(std::mem::take(&mut self.requested.cannot_start));
        self.is_job_slow = false;
        self.is_silent = false;
        let observed = &mut self.workers.o;
        (observed.spec.rollout, observed.warnings, observed.jobs) = Default::default();
        (observed.login, observed.has_unrecorded_packs) = (PolicySync::Confirmed, false);
        if self.service == foreign() {
            self.service = Presence::Missing;
        }
    }

    fn follow(&mut self, status: &Status) {
        // A request for a restart retries the settings.
        self.requested.number += u32::from(status.reason() == Reason::RolloutHalted);
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.now = now;
    }

    fn has_event_since(&self, before: &Self) -> bool {
        self.requested != before.requested
            || self.record != before.record
            || self.applied != before.applied
            || self.workers.o.spec.rollout.job != before.workers.o.spec.rollout.job
            || self.workers.pods != before.workers.pods
            || self.workers.deployments != before.workers.deployments
            || self.workers.ledger != before.workers.ledger
            || self.workers.o.spec.requested != before.workers.o.spec.requested
            || self.workers.o.spec.cluster != before.workers.o.spec.cluster
            || self.workers.o.paused != before.workers.o.paused
            || self.workers.o.finalizer != before.workers.o.finalizer
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.workers.o.deletion.is_some()
    }

    fn has_finalizer(&self) -> bool {
        self.workers.o.finalizer
    }
}
