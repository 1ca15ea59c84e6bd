//! Checks decisions against the true state of a cluster.

use rivven_contract::versions::is_tested;
use rivven_fsm::Phase;
use rivven_fsm::cluster::rebuild::is_placeholder;
use rivven_fsm::cluster::{Object, ReclaimPolicy, Step};
use rivven_fsm::facts::Pod;
use rivven_fsm::facts::version::version_key;
use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{ConditionType, Reason};

use super::state::{BROKERS, Cluster, Volume};
use crate::common::values::{foreign, unreadable};
use crate::sequences::catalog::Property::{
    AgreedTimes, BrokersStayConnected, EnoughReplicas, FormsOnce, HaltContainsDamage,
    HandoverFirst, HarmNeedsLiveRead, HonestStatus, MajorityStays, NoSurplusBroker,
    OneBrokerAtATime, OneMembershipChange, OneStore, OnlyOwnObjects, PauseStopsWrites,
    PodsCanStart, ReadableFormat, RecordsStay, SafeguardsStay, SecureAsRequested,
    SilenceCanBeCured, ValidSpec, VolumesFitSpec, WithinPolicy,
};
use crate::sequences::run::Checks;
use crate::sequences::world::World;

impl Cluster {
    pub fn check_status(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let seen = &self.objects;
        checks.require_if(
            PauseStopsWrites,
            seen.spec.paused && seen.deletion.is_none(),
            decision.steps().is_empty(),
        );
        let is_restored = |n| {
            matches!(
                self.process(n).volume,
                Volume::BeingRestored | Volume::Restored
            )
        };
        checks.require_if(RecordsStay, is_restored(0), !self.runs(0));
        self.check_writes(decision, checks);
        self.check_outage(decision, checks);
        if decision.status().phase() != Phase::Ready {
            return;
        }
        let set = seen.objects.stateful_set.as_ref();
        checks.require(
            HonestStatus,
            set.is_some_and(|set| seen.spec.paused || set.replicas == seen.spec.replicas),
        );
        for n in 0..set.map_or(0, |set| set.replicas) {
            let revision = self.pod(n).map(|pod| pod.revision.clone());
            let is_current = revision == self.desired_template.map(|it| it.revision());
            checks.require(
                HonestStatus,
                self.serves(n) && (is_current || seen.spec.paused),
            );
            checks.require(
                OnlyOwnObjects,
                self.process(n).volume != Volume::OfAnotherCluster,
            );
        }
        let refuses_writes =
            !self.is_clustered() && (self.process(0).refuses_writes || self.disk.is_full);
        checks.require(
            HonestStatus,
            !self.has_lost_canary() && !refuses_writes && self.are_in_sync(|_| true),
        );
    }

    fn check_writes(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let can_restart = match self.objects.objects.stateful_set {
            Some(_) => self.template != self.desired_template,
            None => self.objects.has_served(),
        };
        for step in decision.steps() {
            if let Step::Apply(object) = step {
                let can_harm = *object == Object::StatefulSet && can_restart;
                checks.require(
                    HarmNeedsLiveRead,
                    decision.needs_live_read(step) == can_harm,
                );
            }
        }
    }

    fn check_outage(&self, decision: &Decision<Step>, checks: &mut Checks) {
        let status = decision.status();
        let holds = |kind| status.condition(kind).filter(|it| it.status == true.into());
        if let Some(degraded) = holds(ConditionType::Degraded) {
            checks.require(
                HonestStatus,
                degraded.message.ends_with(&degraded.reason.remedy_for("x")),
            );
            checks.require(HonestStatus, !self.is_deleted());
        }
        checks.require_if(
            HonestStatus,
            status.reason() == Reason::WritesRefused && decision.steps().is_empty(),
            holds(ConditionType::Progressing).is_none(),
        );
    }

    pub fn check_step(&self, step: &Step, checks: &mut Checks) {
        let seen = &self.objects;
        if seen
            .deletion
            .is_none_or(|it| it.reclaim == ReclaimPolicy::Retain)
        {
            checks.require(
                RecordsStay,
                (0..BROKERS).all(|n| !self.destroys_records(step, n)),
            );
        }
        match step {
            Step::Apply(Object::StatefulSet) => {
                checks.require(
                    OnlyOwnObjects,
                    ![foreign(), unreadable()].contains(&self.service)
                        && seen.claims().all(|it| it.ours),
                );
                let lacks_volume =
                    |n| self.pod(n).is_none() && seen.claim(n).is_some_and(|it| it.deleting);
                checks.require_if(
                    PodsCanStart,
                    seen.objects.stateful_set.is_none(),
                    !(0..seen.spec.replicas).any(lacks_volume),
                );
                self.check_spec(checks);
            }
            Step::Scale { replicas, .. } => {
                let grows = seen
                    .objects
                    .stateful_set
                    .as_ref()
                    .is_some_and(|it| it.replicas < *replicas);
                let last = replicas.saturating_sub(1);
                checks.require_if(
                    NoSurplusBroker,
                    grows,
                    last < seen.spec.replicas || seen.claim(last).is_some() || self.is_member(last),
                );
            }
            Step::AdoptVolume { .. } => checks.require(OnlyOwnObjects, seen.spec.adopt_volumes),
            Step::Bootstrap { .. } => {
                let is_new = |n| self.runs(n) && self.process(n).members.is_none();
                checks.require(
                    FormsOnce,
                    !seen.membership.formed && (0..seen.spec.replicas).all(is_new),
                );
            }
            Step::RestartPod { ordinal, .. } => self.check_restart(*ordinal, checks),
            Step::ChangeVoters { voters } => {
                let running = voters.iter().filter(|n| self.runs(**n)).count();
                let mut staying = self.members.voters.range(..seen.spec.replicas);
                checks.require(
                    MajorityStays,
                    2 * running > voters.len() && staying.all(|n| self.serves(*n)),
                );
                let knows = |n: &u32| {
                    !self.runs(*n)
                        || self
                            .process(*n)
                            .members
                            .as_ref()
                            .is_some_and(|it| it.voters == self.members.voters)
                };
                checks.require(
                    OneMembershipChange,
                    self.members.voters.range(..seen.spec.replicas).all(knows),
                );
                checks.require(EnoughReplicas, self.are_in_sync(|n| n < seen.spec.replicas));
                checks.require(
                    RecordsStay,
                    (0..BROKERS).all(|n| voters.contains(&n) || !self.holds_records(n)),
                );
            }
            Step::Reassign {
                partition,
                replicas,
                ..
            } => {
                // Rivven keeps only the leader in sync, and replaces a dropped one by the first replica unchecked.
                let before = &self.partitions[*partition as usize];
                let leader = before.leader.map(|it| {
                    if replicas.contains(&it) {
                        it
                    } else {
                        replicas[0]
                    }
                });
                checks.require(
                    RecordsStay,
                    leader.is_some_and(|n| before.in_sync.contains(&n) && self.runs(n)),
                );
            }
            // Rivven also elects a replica that lacks records.
            Step::ElectLeaders { leaders } => {
                for it in leaders {
                    let in_sync = &self.partitions[it.partition as usize].in_sync;
                    checks.require(RecordsStay, in_sync.contains(&it.to));
                }
            }
            Step::CreateVolume => {
                // An empty volume does not read the archive.
                let meets_backup =
                    seen.recovery.restore.is_some() && self.objects.recovery.rebuild.backup_running;
                checks.require(RecordsStay, seen.claim(0).is_none() && !meets_backup);
            }
            Step::ReleaseVolume { .. } => {
                checks.require(RecordsStay, self.process(0).volume == Volume::Restored);
            }
            Step::CreateCanary { .. } => checks.require(HonestStatus, !self.has_lost_canary()),
            _ => {}
        }
    }

    fn check_spec(&self, checks: &mut Checks) {
        let Some(spec) = &self.desired.accepted else {
            return checks.require(ValidSpec, false);
        };
        let (it, new, can) = (
            &spec.candidate,
            &spec.candidate.requested,
            spec.candidate.capabilities,
        );
        checks.require(
            ValidSpec,
            new.problems.is_empty() && new.unsupported.is_empty(),
        );
        checks.require(WithinPolicy, it.not_allowed.is_empty());
        checks.require_if(OneStore, !can.clustering, new.replicas == 1);
        checks.require_if(OneStore, !self.partitions.is_empty(), new.replicas >= 2);
        checks.require_if(SecureAsRequested, new.tls && can.clustering, can.tls);
        checks.require_if(SecureAsRequested, !can.auth, !new.auth);
        checks.require(
            PodsCanStart,
            it.prerequisites.is_empty() && it.certificate_problem.is_none(),
        );
        let Some(before) = &self.history.accepted else {
            return;
        };
        let old = &before.candidate.requested;
        checks.require(
            OneStore,
            can.clustering == before.candidate.capabilities.clustering,
        );
        checks.require_if(
            BrokersStayConnected,
            can.clustering,
            new.tls == old.tls && it.certificate_divides.is_none(),
        );
        let fits = self
            .objects
            .claims()
            .filter_map(|it| it.capacity)
            .all(|bytes| new.storage_bytes >= bytes.min(old.storage_bytes));
        checks.require(
            VolumesFitSpec,
            fits && (new.storage_class == old.storage_class
                || self.objects.claims().all(|it| !it.bound)),
        );
        if self.desired.halt.is_some()
            || (self.history.halt.is_some()
                && self.is_clustered()
                && spec.pod.crashes
                && self.objects.spec.replicas > 1)
        {
            // A resize keeps the revision, so the templates are compared.
            checks.require(
                HaltContainsDamage,
                self.desired_template != self.failed_template,
            );
        }
        if self.history.halt.is_none() && it.forced_version.as_ref() != Some(&new.version) {
            let [from, to] = [old, new].map(|it| version_key(&it.version).unwrap_or_default()[1]);
            let has_newer = |n| {
                self.pod(n).and_then(Pod::has_started) == Some(true)
                    && self
                        .process(n)
                        .template
                        .is_some_and(|it| it.owners.version > to)
            };
            let last_good = self
                .history
                .last_good
                .as_ref()
                .map(|it| it.template(0).owners.version);
            checks.require_if(ReadableFormat, to > from, to == from + 1);
            let is_known =
                |n: u32| last_good.is_some() || self.objects.brokers[n as usize].has_answered();
            let mut running = (0..BROKERS)
                .filter(|n| self.runs(*n) && is_known(*n))
                .filter_map(|n| self.process(n).template);
            checks.require_if(
                ReadableFormat,
                to != from,
                running.all(|it| to <= it.owners.version + 1),
            );
            let has_safeguards = !can.clustering && is_tested(&old.version);
            checks.require_if(SafeguardsStay, has_safeguards, is_tested(&new.version));
            checks.require_if(
                ReadableFormat,
                to < from,
                last_good <= Some(to) && !(0..BROKERS).any(has_newer),
            );
        }
    }

    fn check_restart(&self, n: u32, checks: &mut Checks) {
        let seen = &self.objects;
        let others = || (0..seen.spec.replicas).filter(|other| *other != n);
        self.check_eviction(n, checks);
        let is_requested = self.pod(n).is_some_and(|pod| pod.restart_asked);
        checks.require_if(
            HaltContainsDamage,
            seen.halt().is_some() && seen.spec.replicas > 1,
            is_requested,
        );
        let created = seen
            .objects
            .stateful_set
            .as_ref()
            .map_or(0, |it| it.replicas);
        checks.require(
            OneBrokerAtATime,
            others()
                .filter(|n| *n < created)
                .all(|n| self.pod(n).is_some_and(|pod| !pod.terminating)),
        );
        if self.serves(n) && self.serves_expired(n) {
            let next = self.template.map(|it| it.owners.pod);
            return checks.require(
                PodsCanStart,
                next.is_some_and(|it| !self.obstacles.have_expired(it)),
            );
        }
        if !self.serves(n) {
            return;
        }
        checks.require_if(
            SilenceCanBeCured,
            self.is_silent(),
            self.may_restart_silent(),
        );
        checks.require(OneBrokerAtATime, others().all(|n| self.serves(n)));
        checks.require_if(
            HandoverFirst,
            seen.spec.replicas > 1,
            self.working_leader() != Some(n),
        );
        checks.require(EnoughReplicas, self.are_in_sync(|other| other != n));
        let has_settled =
            |pod: &Pod| pod.ready_changed <= Some(seen.meta.now - seen.spec.min_ready);
        checks.require_if(
            AgreedTimes,
            !seen.spec.min_ready.is_zero(),
            others().filter_map(|n| self.pod(n)).all(has_settled),
        );
        checks.require_if(
            AgreedTimes,
            !seen.spec.windows.is_empty() && self.objects.rollout.urgent_restarts.is_empty(),
            !self.is_clustered() && self.process(n).refuses_writes,
        );
    }

    fn destroys_records(&self, step: &Step, n: u32) -> bool {
        let Some(it) = self.objects.claim(n).filter(|it| {
            (it.bound || self.process(n).volume != Volume::Empty)
                && !is_placeholder(it)
                && self.holds_records(n)
        }) else {
            return false;
        };
        // Kubernetes keeps a deleted claim only while its pod exists.
        (it.deleting && self.runs(n) && step.stops(n))
            || matches!(step, Step::DeleteVolume { claim, .. } if *claim == it.name && !self.process(n).node.is_volume_retained)
    }

    fn holds_records(&self, n: u32) -> bool {
        !self.is_clustered() || self.partitions.iter().any(|it| it.in_sync.contains(&n))
    }

    fn are_in_sync(&self, counts: impl Fn(u32) -> bool) -> bool {
        self.partitions.iter().all(|it| {
            it.replicas
                .iter()
                .all(|n| !counts(*n) || it.in_sync.contains(n))
        })
    }

    pub fn has_lost_canary(&self) -> bool {
        self.objects.recovery.canary.recorded.created
            && self.process(0).volume != Volume::WithCanary
    }
}
