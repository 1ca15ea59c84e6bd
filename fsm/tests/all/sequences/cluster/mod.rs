//! A cluster of up to five brokers, or one released broker with its canary topic and its backup.

mod actors;
mod choice;
mod csi;
mod disk;
mod events;
mod losses;
mod network;
mod node;
mod observe;
mod refusals;
mod restarts;
mod safety;
pub mod spec;
mod starts;
pub mod state;
pub mod tls;

use std::time::Duration;

use chrono::{DateTime, Utc};
use rivven_fsm::Kind;
use rivven_fsm::Phase::{self, Pending, Provisioning, Ready, Scaling, Upgrading};
use rivven_fsm::change::{Halt, Network, PodOptions};
use rivven_fsm::cluster::admission::Candidate;
use rivven_fsm::cluster::forecast::effects;
use rivven_fsm::cluster::plan::rollout::Restart;
use rivven_fsm::cluster::plan::{Plan, PlanContext, formation, objects, scaling};
use rivven_fsm::cluster::{Exposure, Object, PodResize, Step, decide, decide_without_plan};
use rivven_fsm::facts::{Broker, Presence};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{self, Reason, Status};

use self::disk::{Disk, Driver, MISTYPED};
use self::spec::{History, Obstacles, PodSpec, Spec};
pub use self::state::Cluster;
use self::state::{BROKERS, Members, Volume};
use super::catalog::Property::{self, AbortedStayHidden, Invariants, OnlyOwnObjects};
use super::jobs;
use super::run::Checks;
use super::world::{Event, RECONCILE, SETTLE, Script, World};
use crate::common::decide::Foreground;
use crate::common::edit::with;
use crate::common::values::{foreign, unreadable};
use crate::common::{claim, cluster, clustered, partition, requested, whole_decision_holds};

pub const RELEASED: (&str, u32) = ("one released broker is requested", 0);
pub const SETTING: (&str, u32) = ("a setting changes", 0);
pub const CRASH: (&str, u32) = ("a setting makes brokers crash", 0);
pub const STORAGE: (&str, u32) = ("storage.size grows", 0);
const ROUNDING: (&str, u32) = (
    "the driver rounds up, and storage.size grows by half a GiB",
    0,
);
const TWO_STAGES: (&str, u32) = csi(4);
const MEMORY: (&str, u32) = ("the memory grows", 0);
const STOP: (&str, u32) = ("stopped is toggled", 0);

pub const UPGRADE: (&str, u32) = ("the operator is upgraded", 0);
pub const EARLIER_SET: (&str, u32) = ("the StatefulSet becomes one of release 0.1", 0);
const LOGINS: (&str, u32) = ("logins become those of kind {n}", 2);

pub const fn replicas(count: u32) -> (&'static str, u32) {
    ("replicas is set to {n} + 1", count - 1)
}

/// The number is an index into `CsiFault::ALL`. Beyond its end, the driver has no fault.
pub const fn csi(fault: u32) -> (&'static str, u32) {
    ("the driver has two stages, and fault {n}", fault)
}

impl World for Cluster {
    const KIND: Kind = Kind::Cluster;
    type Step = Step;

    const EVENTS: &[Event<Self>] = events::EVENTS;
    const ACTORS: &[Event<Self>] = actors::ACTORS;
    const STARTS: &[Script] = starts::STARTS;
    const CHANGES: &[(Script, Script, &[Phase])] = &[
        (&[SETTLE], &[SETTING], &[Upgrading, Ready]),
        (&[SETTLE], &[MEMORY], &[Upgrading, Ready]),
        (
            &[SETTLE],
            &[("the version rises by {n}", 1)],
            &[Upgrading, Ready],
        ),
        (
            &[SETTLE],
            &[("a restart of broker {n} is requested", 0)],
            &[Upgrading, Ready],
        ),
        (&[SETTLE], &[replicas(4)], &[Scaling, Ready]),
        (
            &[("rebalance is set", 0), SETTLE],
            &[replicas(5)],
            &[Scaling, Ready],
        ),
        (&[replicas(5), SETTLE], &[replicas(3)], &[Scaling, Ready]),
        (&[SETTLE], &[STORAGE], &[Scaling, Ready]),
        (
            &[RELEASED, TWO_STAGES, SETTLE],
            &[ROUNDING],
            &[Scaling, Ready],
        ),
        (
            &[SETTLE],
            &[("a volume with autoExpand fills", 0)],
            &[Scaling, Ready],
        ),
        (&[SETTLE], &[("the Service changes", 0)], &[]),
        (&[SETTLE], &[("paused is toggled", 0)], &[]),
        (&[SETTLE], &[STOP], &[Pending]),
        (&[SETTLE, STOP, SETTLE], &[STOP], &[Provisioning, Ready]),
        (&[RELEASED, SETTLE], &[SETTING], &[Upgrading, Ready]),
        (&[RELEASED, SETTLE], &[UPGRADE], &[]),
        (&[RELEASED, SETTLE], &[MEMORY], &[Upgrading, Ready]),
        (&[RELEASED, SETTLE], &[STORAGE], &[Scaling, Ready]),
        (&[RELEASED, SETTLE], &[("storage.rebuild is set", 0)], &[]),
        (&[RELEASED, SETTLE], &[EARLIER_SET], &[Upgrading, Ready]),
        (
            &[RELEASED, SETTLE, STOP, SETTLE],
            &[STOP],
            &[Provisioning, Ready],
        ),
    ];
    const CREATIONS: &[Script] = &[
        &[],
        &[RELEASED, ("the certificate is not issued", 0)],
        &[
            RELEASED,
            RECONCILE,
            RECONCILE,
            ("storage.rebuild is set", 0),
        ],
    ];
    const PROPERTIES: &[Property] = &[
        Property::AnyOrder,
        Property::NothingHidden,
        Property::LossesStayVisible,
        Property::GrowsOnline,
        Property::OneReplacement,
        Property::GrowsAtOnce,
        Property::FullVolumesGrow,
        Property::NoNeedlessExpansion,
        Property::StorageErrorsAreQuoted,
        Property::OnlyRequestedRestarts,
        Property::DrainsAreSafe,
        Property::BudgetAllowsRollout,
        Property::OrphansStay,
        Property::RequestedRuns,
        Property::HaltNamesFailure,
        Property::RollbackIsAnnounced,
        Property::OnlyThePodWaits,
        Property::DeletionWaits,
        Property::NetworkWaits,
        Property::SilenceCanBeCured,
        Property::NoSurplusBroker,
        Property::FaultsAreNamed,
        Property::ResultsAreRecorded,
    ];

    fn new() -> Self {
        Self {
            spec: Spec {
                candidate: Candidate::first(requested(3, "0.5.0"), clustered()),
                pod: PodSpec::default(),
                network: Network::default(),
                logins: None,
                retention: 8,
                schedule: 0,
                asks_for_trimmer: false,
                options: PodOptions::newest(),
            },
            restart_request: restarts::RestartRequest::default(),
            restarts: 0,
            access: network::Access::default(),
            max_unavailable: Some(1),
            is_orphaning: false,
            operator: 1,
            obstacles: Obstacles::default(),
            template: None,
            desired_template: None,
            failed_template: None,
            refused_before_upgrade: None,
            skips_pod_check: false,
            other_object: Object::ClientService,
            written: 0,
            history: History::default(),
            desired: History::default(),
            objects: with(cluster(&[]), |it| {
                it.finalizer = false;
                it.membership.formed = false;
                it.objects.stateful_set = None;
                it.brokers = (0..BROKERS).map(Broker::unseen).collect();
            }),
            service: Presence::Missing,
            processes: Default::default(),
            members: Members::default(),
            leader: None,
            partitions: Vec::new(),
            hidden_partitions: None,
            is_storage_broken: false,
            disk: Disk::default(),
            is_damaged: false,
            losses: losses::Losses::default(),
            pods_created: 0,
        }
    }

    fn decide(&mut self, meta: &Meta, checks: &mut Checks) -> Decision<Step> {
        self.objects.meta.clone_from(meta);
        self.objects
            .meta
            .confirmed_losses
            .clone_from(&self.losses.confirmed);
        let seen = self.observe(checks);
        let decision = if checks.forecast {
            decide(&seen)
        } else {
            decide_without_plan(&seen)
        };
        if decision.steps().is_empty()
            && decision.status().phase() != Ready
            && checks.only.is_none()
        {
            note_guards(&PlanContext::new(&seen), checks);
        }
        if self.objects.recovery.rebuild.failed_node.is_some() {
            checks.refusing("lost node", [decision.status().reason()]);
        }
        checks.refusing("next pod", [Reason::EvictionHeld]);
        if self.is_orphaning {
            let keeps = |it: &Step| matches!(it, Step::KeepVolume { .. } | Step::RemoveFinalizer);
            checks.require(Property::OrphansStay, decision.foreground().all(keeps));
        } else if !cfg!(feature = "guard-switch") {
            // The invariants repeat the guards, so they cannot show whether one is needed.
            let violation = whole_decision_holds(&seen, &decision).err();
            checks.require(Invariants, violation.is_none());
            checks.detail.extend(violation);
        }
        self.note_offer(decision.status());
        self.check_refusal(decision.status(), checks);
        self.check_waiting(&decision, checks);
        self.check_status(&decision, checks);
        self.check_storage_status(&decision, checks);
        self.check_budget(checks);
        self.check_silence(&decision, checks);
        self.check_requested(&decision, checks);
        if let Some(proxy) = &mut self.objects.sidecars.proxy {
            proxy.has_transactions = false;
        }
        decision
    }

    fn execute(&mut self, step: &Step, checks: &mut Checks) {
        if step.is_background() {
            return self.execute_in_background(step, checks);
        }
        if self.holds_stop(step, checks) {
            return;
        }
        self.check_step(step, checks);
        if !self.has_no_volume() {
            self.check_rebuild(step, checks);
        }
        self.check_choice(step, checks);
        self.check_disk(step, checks);
        self.check_expansion(step, checks);
        effects::apply(&mut self.objects, step);
        match step {
            Step::Apply(Object::StatefulSet) => {
                self.apply_network(checks);
                self.history = self.desired.clone();
                self.template = self.desired_template;
            }
            Step::Apply(_) => self.service = Presence::Current,
            Step::HaltRollout {
                broker, revision, ..
            } => {
                self.failed_template = self.template;
                self.history.halt = self.objects.rollout.unverified.as_ref().map(|it| Halt {
                    revision: revision.clone(),
                    broker: *broker,
                    ..it.halt(&format!("broker {broker} did not come back"))
                });
            }
            // The StatefulSet has a new generation, which its controller has not seen yet.
            Step::Scale { .. } => {
                if let Some(set) = &mut self.objects.objects.stateful_set {
                    set.update_revision = None;
                }
            }
            // Only the leader knows of a change at once.
            Step::Bootstrap { .. } | Step::AddLearner { .. } | Step::ChangeVoters { .. } => {
                if let Step::Bootstrap { founder } = step {
                    self.leader = Some(*founder);
                }
                (self.members.voters, self.members.learners) = effects::members(&self.objects);
                self.processes[self.leader.unwrap_or(0) as usize].members =
                    Some(self.members.clone());
            }
            Step::MarkFormed => self.create_topic(),
            // Rivven only starts an election, which another voter than `to` can win.
            Step::TransferController { to } => {
                let mut voters = self.members.voters.iter().copied();
                let rival = voters.find(|n| n != to && Some(*n) != self.leader && self.works(*n));
                self.leader = rival.or(Some(*to));
            }
            Step::ElectLeaders { .. } | Step::Reassign { .. } => {
                self.partitions = self.objects.known_partitions().unwrap_or_default().to_vec();
            }
            Step::CreateVolume if self.objects.recovery.restore.is_some() => {
                self.processes[0].volume = Volume::BeingRestored;
            }
            Step::CreateVolume => self.edit_claim(0, |it| {
                let named = claim(0, true, false);
                (it.name, it.uid) = (named.name, named.uid);
            }),
            Step::ReleaseVolume { .. } => self.processes[0].volume = Volume::WithCanary,
            Step::StartEmpty => self.start_empty(checks),
            Step::RetainVolume { .. } => self.processes[0].node.is_volume_retained = true,
            Step::RecordCanary(state) => self.objects.recovery.canary.recorded = state.clone(),
            _ => {}
        }
    }

    fn unconfirmed(&self) -> Vec<Reason> {
        let seen = &self.objects;
        let is_gone = self.objects.recovery.canary.state().lost_at.is_some() && !self.is_deleted();
        let losses = [
            self.objects
                .security
                .tls
                .ca_replaced_at
                .filter(|_| !self.is_deleted())
                .map(|_| Reason::CaReplaced),
            is_gone.then_some(Reason::RecordsGone),
            seen.recovery.losses.first().map(|_| Reason::RecordsLost),
            seen.recovery
                .incomplete_restore
                .as_ref()
                .map(|_| Reason::RestoreIncomplete),
            seen.storage
                .check
                .damaged
                .as_ref()
                .map(|_| Reason::VolumeDamaged),
        ];
        losses.into_iter().flatten().collect()
    }

    fn repair(&mut self) {
        // What only an obstacle has kept from running stays requested.
        let accepted = self
            .history
            .accepted
            .as_ref()
            .map(|it| it.candidate.clone());
        self.spec.candidate = accepted.unwrap_or_else(|| Self::new().spec.candidate);
        self.spec
            .logins
            .take_if(|_| self.spec.candidate.capabilities.clustering);
        self.spec.pod.crashes = false;
        self.correct_version();
        if self.requested().storage_class == MISTYPED {
            self.requested().storage_class.clear();
        }
        self.disk.driver = match self.disk.driver {
            Driver::Csi(_) => Driver::Csi(None),
            _ => Driver::Nothing,
        };
        self.disk.is_full = false;
        self.disk.is_broken = false;
        self.disk.was_replaced = false;
        self.spec.pod.exceeds_quota = false;
        self.obstacles = Obstacles::default();
        // With `onNodeLoss`, a dead node stays dead.
        if !self.process(0).node.is_dead || self.objects.recovery.rebuild.on_node_loss.is_none() {
            self.return_node();
        }
        let seen = &mut self.objects;
        seen.spec.paused = false;
        seen.security.certificate = None;
        seen.security
            .exposure
            .take_if(|it| *it == Exposure::Blocked);
        (seen.spec.windows, seen.spec.min_ready) = (Vec::new(), Duration::ZERO);
        (seen.spec.stopped, seen.security.served) = (false, None);
        seen.storage.without_resizer.clear();
        seen.rollout
            .resizes
            .retain(|_, it| *it == PodResize::InProgress);
        seen.recovery.rebuild.backup_problem = None;
        (self.hidden_partitions, self.is_storage_broken) = (None, false);
        if [foreign(), unreadable()].contains(&self.service) {
            self.service = Presence::Missing;
        }
        for n in 0..BROKERS {
            let process = &mut self.processes[n as usize];
            process.fault = None;
            if process.volume == Volume::OfAnotherCluster {
                process.volume = Volume::Empty;
            }
            self.edit_claim(n, |it| it.refused = None);
        }
    }

    fn follow(&mut self, status: &Status) {
        use status::Reason::{
            DowngradeRefused, RolloutHalted, StaleVolume, VersionSkipRefused, VersionUntested,
            VolumeClaimDeleted, VolumeLost, WritesRefused,
        };
        let says = |reason| status.conditions().iter().any(|it| it.reason == reason);
        // The only broker has to serve on its earlier pod first.
        if says(RolloutHalted) && (self.objects.spec.replicas > 1 || self.serves(0)) {
            self.restart_request.renew(false);
        }
        if says(DowngradeRefused) || says(VersionSkipRefused) || says(VersionUntested) {
            self.spec.candidate.forced_version = Some(self.requested().version.clone());
        }
        self.objects.spec.adopt_volumes |= says(StaleVolume);
        // No rebuild replaces a claim that still exists.
        if self.objects.recovery.rebuild.is_blank {
            self.confirm_empty_start();
        } else {
            self.objects.recovery.rebuild.requested |= says(VolumeLost);
        }
        for n in 0..BROKERS {
            let must_stop = says(VolumeClaimDeleted)
                && self.objects.claim(n).is_some_and(|it| it.deleting)
                || says(WritesRefused) && self.process(n).refuses_writes;
            self.edit_pod(n, |pod| pod.terminating |= must_stop);
        }
    }

    fn has_event_since(&self, before: &Self) -> bool {
        let has_changed = |n| {
            self.pod(n) != before.pod(n)
                || self.objects.claim(n) != before.objects.claim(n)
                || self.process(n).memory != before.process(n).memory
        };
        let is_restored = |it: &Self| it.process(0).volume == Volume::Restored;
        let has_service = |it: &Self| it.service == Presence::Current;
        // The periodic write to the canary topic reports its result, and the controller of access what the proxy has loaded.
        let has_report = self.process(0).refuses_writes != before.process(0).refuses_writes
            || self.access.policy != before.access.policy;
        (0..BROKERS).any(has_changed)
            || has_report
            || self.access.held != before.access.held
            || is_restored(self) != is_restored(before)
            || has_service(self) != has_service(before)
            || self.spec != before.spec
            || self.losses.confirmed != before.losses.confirmed
            || self.restart_request != before.restart_request
            || self.history != before.history
            || self.objects.recovery.canary.recorded != before.objects.recovery.canary.recorded
            || self.objects.objects.stateful_set != before.objects.objects.stateful_set
            || self.objects.finalizer != before.objects.finalizer
            || self.objects.membership.formed != before.objects.membership.formed
            || self.objects.spec.paused != before.objects.spec.paused
            || self.objects.security.exposure != before.objects.security.exposure
            || self.objects.spec.adopt_volumes != before.objects.spec.adopt_volumes
            || self.objects.spec.windows != before.objects.spec.windows
            || self.objects.spec.min_ready != before.objects.spec.min_ready
            || self.objects.membership.moves != before.objects.membership.moves
            || self.objects.spec.stopped != before.objects.spec.stopped
            || self.objects.rollout.resizes != before.objects.rollout.resizes
            || self.objects.recovery.rebuild.stage != before.objects.recovery.rebuild.stage
            || self.objects.recovery.rebuild.requested != before.objects.recovery.rebuild.requested
    }

    fn is_orphaning(&self) -> bool {
        self.is_orphaning
    }

    fn is_deleted(&self) -> bool {
        self.objects.deletion.is_some()
    }

    fn has_finalizer(&self) -> bool {
        self.objects.finalizer
    }

    fn is_beyond_repair(&self) -> bool {
        self.is_damaged
            && !self.is_deleted()
            && (self.is_clustered() || (self.serves(0) && self.has_lost_canary()))
    }

    fn set_time(&mut self, now: DateTime<Utc>) {
        self.objects.meta.now = now;
    }
}

impl Cluster {
    fn execute_in_background(&mut self, step: &Step, checks: &mut Checks) {
        match step {
            Step::CreateCanary { state, .. } => {
                self.check_step(step, checks);
                effects::apply(&mut self.objects, step);
                self.processes[0].volume = Volume::WithCanary;
                self.objects.recovery.canary.recorded.clone_from(state);
            }
            Step::RecordLosses { losses } => {
                self.objects.recovery.losses.extend_from_slice(losses);
                self.objects
                    .sidecars
                    .proxy
                    .get_or_insert_default()
                    .new_losses
                    .clear();
            }
            Step::RecordAborted { has_aborted, .. } => {
                checks.require(AbortedStayHidden, *has_aborted);
                self.objects.sidecars.has_aborted_records = *has_aborted;
            }
            Step::RefreshPod {
                ordinal,
                pending_since,
            } => self.refresh_pod(*ordinal, *pending_since, checks),
            Step::RecordCaReplacement => {
                checks.require(
                    OnlyOwnObjects,
                    self.objects.finalizer && self.objects.deletion.is_none(),
                );
                let tls = &mut self.objects.security.tls;
                (tls.is_ca_replaced, tls.ca_replaced_at) = (false, Some(self.objects.meta.now));
            }
            Step::LabelClaim { claim, .. } => {
                let is_ours = self.objects.claims().any(|it| it.name == *claim && it.ours);
                checks.require(OnlyOwnObjects, is_ours);
                self.objects.storage.unlabelled_claims.clear();
            }
            Step::Job(step) => {
                let is_stored = self.processes[0].volume != Volume::Restored;
                jobs::end(&mut self.objects.recovery.jobs, step, is_stored, checks);
            }
            _ => panic!("{step:?} is not simulated"),
        }
    }

    pub fn correct_version(&mut self) {
        self.requested().version = format!("0.{}.0", self.spec.template(0).owners.version);
    }

    /// Gives each broker a partition with two replicas.
    fn create_topic(&mut self) {
        let brokers = self
            .members
            .voters
            .last()
            .map_or(0, |last| last + 1)
            .min(self.objects.spec.replicas);
        for n in (0..brokers).filter(|_| brokers > 1) {
            let replicas = [n, (n + 1) % brokers];
            self.partitions.push(partition(n, &replicas, &replicas, 1));
        }
    }
}

/// Asks each planner which guards it waits for, because several groups use the same reasons.
fn note_guards(facts: &PlanContext<'_>, checks: &mut Checks) {
    let seen = facts.observed;
    let waits_for = |plan| match plan {
        Plan::Wait { on, .. } => on.iter().map(|it| it.reason).collect(),
        _ => Vec::new(),
    };
    checks.refusing("objects", waits_for(objects::plan(seen)));
    checks.refusing("deleted claims", [Reason::VolumeClaimDeleted]);
    checks.refusing(
        "formation",
        formation::plan(seen).cause().map(|it| it.reason),
    );
    if let Some(next) = Restart::next(facts)
        && let Some(cause) = next.cause()
    {
        let refusals = cause.guards().filter_map(|guard| guard.check(&next));
        checks.refusing("restart", refusals.map(|it| it.reason));
    }
    let mut scaling = [
        scaling::plan_out(seen),
        scaling::plan_in(seen, seen.meta.now),
    ]
    .map(waits_for)
    .concat();
    scaling.retain(|reason| {
        scaling::GUARD_TABLE
            .iter()
            .any(|guard| guard.reason == *reason && guard.check(seen).is_some())
    });
    checks.refusing("scaling", scaling);
}
