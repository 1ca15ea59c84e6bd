//! Derives the input of a decision from the true state, and answers the checks that the choice asks for.

use rivven_fsm::change::image_check::ImageCheck;
use rivven_fsm::change::pod_check::DryRun;
use rivven_fsm::change::start::Start;
use rivven_fsm::change::{self, Choice, Inputs, JobProgress, Revision, Workload, check_and_choose};
use rivven_fsm::cluster::canary::{Probe, Topic};
use rivven_fsm::cluster::plan::storage;
use rivven_fsm::cluster::rebuild::Mode;
use rivven_fsm::cluster::{
    Object, Observation, Partitions, PodResize, Restore, Restored, admission,
};
use rivven_fsm::facts::{Answer, Container, Membership, MissingPod, Pod, Presence};
use rivven_fsm::status::Reason;

use super::actors::LAUNCHER;
use super::spec::{BrokerPods, Obstacles, Spec};
use super::state::{BROKERS, Cluster, Fault, Volume};
use crate::common::pod;
use crate::common::values::{text, waiting};
use crate::sequences::at_once;
use crate::sequences::run::Checks;

impl Cluster {
    pub fn observe(&mut self, checks: &mut Checks) -> Observation {
        for n in 0..BROKERS {
            self.objects.brokers[n as usize].answer = self.answer(n);
            let orphan = self.objects.objects.stateful_set.is_none();
            self.edit_pod(n, |pod| pod.orphan = orphan);
        }
        self.objects.membership.partitions = match &self.hidden_partitions {
            _ if !self.is_clustered() => Partitions::Unreplicated,
            Some(hidden) => hidden.clone(),
            None if self.working_leader().is_none_or(|n| self.serves_expired(n)) => {
                Partitions::Unknown { why: text() }
            }
            None => Partitions::Known(self.partitions.as_slice().into()),
        };
        self.observe_restart(checks);
        self.observe_expansions();
        self.choose_spec(checks);
        self.observe_network(checks);
        self.compare_objects();
        self.observe_disk();
        self.observe_blank_disk();
        self.observe_operations();
        self.observe_node();
        self.observe_tls();
        let mut seen = self.objects.clone();
        seen.brokers
            .retain(|it| it.ordinal < seen.spec.replicas || it.pod.is_some() || it.claim.is_some());
        seen
    }

    fn answer(&self, n: u32) -> Answer {
        let process = self.process(n);
        match process.fault {
            _ if !self.runs(n) => return Answer::NotAsked,
            _ if self.serves_expired(n) => return Answer::Missing { why: text() },
            Some(Fault::Silent) => return Answer::Missing { why: text() },
            Some(Fault::RefusesToken) => return Answer::TokenRefused { remedy: text() },
            _ => {}
        }
        let leader = if self.is_clustered() {
            self.working_leader()
        } else {
            Some(n)
        };
        let healthy =
            self.works(n) && leader.is_some() && process.fault != Some(Fault::BrieflyUnhealthy);
        let membership = match process.members.clone() {
            _ if !self.is_clustered() => Membership::Alone,
            None => Membership::Unknown,
            Some(it) => Membership::Of {
                voters: it.voters,
                learners: it.learners,
                foreign: Vec::from_iter((process.volume == Volume::OfAnotherCluster).then(text)),
            },
        };
        Answer::Reported {
            healthy,
            down: !self.works(n),
            version: process
                .template
                .map(|it| format!("0.{}.0", it.owners.version))
                .unwrap_or_default(),
            node_id: String::new(),
            leader: healthy && leader == Some(n),
            membership,
        }
    }

    fn choose_spec(&mut self, checks: &mut Checks) {
        let seen = &self.objects;
        let mut pods = BrokerPods {
            seen,
            history: &self.history,
            live: self.template,
            restarts: self.restarts,
            has_no_volume: self.has_no_volume(),
        };
        let replicas = self
            .history
            .accepted
            .as_ref()
            .map_or(0, |it| it.release().replicas);
        let last = seen
            .brokers
            .iter()
            .rposition(|it| it.ordinal < replicas || it.pod.is_some() || it.claim.is_some());
        let image = self.operator.to_string();
        let mut facts = Inputs::default();
        facts.now = seen.meta.now;
        facts.image = Some(&image);
        facts.set = seen.objects.stateful_set.as_ref();
        facts.brokers = &seen.brokers[..last.map_or(0, |it| it + 1)];
        facts.start = self.start();
        facts.lacks_pod = facts.set.is_some() && seen.brokers[0].missing != MissingPod::Expected;
        facts.has_aborted_records = self.objects.sidecars.has_aborted_records;
        facts.checks_nothing = seen.deletion.is_some();
        facts.skips_pod_check = self.skips_pod_check;
        facts.was_refused_before_upgrade = self.refused_before_upgrade.as_ref() == Some(&self.spec);

        let mut answers = Answers {
            obstacles: self.obstacles,
            dry_runs: 0,
            checks,
        };
        let choice = at_once(check_and_choose(
            &pods,
            &self.history,
            &self.spec,
            &facts,
            &mut answers,
        ));
        let halted = choice
            .halt
            .as_ref()
            .filter(|it| it.template == choice.rollout_id)
            .map(|it| it.message.as_str());
        if !choice.admission.refusals().is_empty() {
            let candidate = pods.candidate(&self.spec, choice.in_force.as_ref(), halted);
            checks.guards("spec", admission::GUARD_TABLE, &candidate);
            checks.refusing(
                "pod check",
                choice.admission.refusals().iter().map(|it| it.reason),
            );
        }
        self.note_change_guards(&choice, checks);
        if let Some(live) = self.template.filter(|_| choice.holds_restart) {
            pods.restarts = live.owners.restarts;
        }
        self.desired_template = choice.in_force.as_ref().map(|it| pods.template(it));
        self.desired = choice.next_history(&pods, facts.set, facts.brokers);
        self.objects.admission.is_held_by_check = choice.is_held_by_check();
        self.objects.rollout.unverified = choice.unverified;
        self.objects.admission.notes = choice.notes;

        let seen = &mut self.objects;
        let in_force = &choice.in_force.as_ref().unwrap_or(&self.spec).candidate;
        seen.admission.outcome = choice.admission;
        seen.spec.replicas = in_force.requested.replicas;
        seen.spec.capabilities = in_force.capabilities;
        let mode = &mut seen.recovery.rebuild.mode;
        *mode = (!in_force.capabilities.clustering).then(|| mode.unwrap_or(Mode::OnRequest));
        seen.spec.storage_bytes = storage::size(
            in_force.requested.storage_bytes,
            seen.spec.auto_expand.as_ref(),
            seen.spec.replicas,
            &seen.brokers,
        );
        if let Some(set) = &mut seen.objects.stateful_set {
            set.last_good = choice.can_roll_back;
        }
    }

    /// These guards change what runs, and block nothing that a status would name.
    fn note_change_guards(&self, choice: &Choice<Spec>, checks: &mut Checks) {
        let Some(live) = self.template else { return };
        let keeps_image = live.trimmer.is_some_and(|it| it != self.operator);
        let last_good = self.history.last_good.as_ref();
        let needs_proxy = self.objects.sidecars.has_aborted_records
            && live.proxy.is_some()
            && last_good.is_some_and(|it| !it.hides_aborted_records());
        checks.reached("containers", keeps_image.then_some(Reason::PodsOutdated));
        checks.reached("proxy", needs_proxy.then_some(Reason::TransactionsInUse));
        checks.reached(
            "access",
            choice.halt.as_ref().map(|_| Reason::RolloutHalted),
        );
    }

    /// The containers of the first pod.
    fn start(&self) -> Start {
        let mut start = Start::default();
        let (Some(pod), Some(template)) = (self.pod(0), self.process(0).template) else {
            return start;
        };
        start.broker = Some(pod.clone());
        if !pod.ready {
            let container = |image| {
                let lacks_image =
                    pod.container != Container::Running && self.obstacles.lack_image(image);
                let container = if lacks_image {
                    waiting("ImagePullBackOff")
                } else {
                    Container::Unreported
                };
                Some(Pod {
                    container,
                    ..pod.clone()
                })
            };
            start.check = container(template.check);
            start.proxy = container(template.proxy);
            start.launcher = Some(LAUNCHER);
        }
        start.has_served = pod.ready_changed.is_some();
        start
    }

    fn compare_objects(&mut self) {
        let is_same_template = self.desired_template == self.template;
        let set = match &self.objects.objects.stateful_set {
            None => Presence::Missing,
            Some(set) if set.deleting => Presence::Deleting,
            Some(_)
                if self.desired == self.history
                    && self.access.desired == self.access.held
                    && is_same_template =>
            {
                Presence::Current
            }
            Some(_) => Presence::Drifted,
        };
        self.objects.rollout.same_template = set != Presence::Missing && is_same_template;
        self.objects.objects.compared = vec![
            (self.other_object, self.service.clone()),
            (Object::StatefulSet, set),
        ];
    }

    fn observe_operations(&mut self) {
        let memory = self.history.accepted.as_ref().map_or(0, |it| it.pod.memory);
        for n in 0..BROKERS {
            if self.runs(n) && self.process(n).memory != memory {
                self.objects
                    .rollout
                    .resizes
                    .entry(n)
                    .or_insert(PodResize::Needed);
            } else {
                self.objects.rollout.resizes.remove(&n);
            }
        }
        let volume = self.process(0).volume;
        self.objects.recovery.restore = match (self.objects.claim(0), volume) {
            _ if self.objects.objects.stateful_set.is_some() => None,
            (None, _) => self
                .objects
                .recovery
                .rebuild
                .stage
                .suspends_backups()
                .then_some(Restore::Wanted),
            (Some(claim), Volume::BeingRestored | Volume::Restored) if !claim.deleting => {
                let done = (volume == Volume::Restored).then(|| Restored {
                    point: text(),
                    records: 1,
                });
                Some(Restore::Writing {
                    done,
                    failed: None,
                    running: None,
                })
            }
            _ => None,
        };
        let topic = match volume {
            _ if self.process(0).fault == Some(Fault::Silent) || self.serves_expired(0) => {
                Topic::Unknown { why: text() }
            }
            Volume::WithCanary => Topic::Found,
            _ => Topic::Missing,
        };
        let pod = self
            .pod(0)
            .filter(|_| !self.is_clustered() && self.serves(0));
        self.objects.recovery.canary.probe = pod.map(|pod| Probe {
            container: pod.uid.clone(),
            started_at: pod.created,
            topic,
            refusal: self.process(0).refuses_writes.then(text),
        });
    }
}

struct Answers<'a> {
    obstacles: Obstacles,
    dry_runs: usize,
    checks: &'a mut Checks,
}

impl change::Checks<Spec> for Answers<'_> {
    async fn dry_run(&mut self, spec: &Spec) -> DryRun {
        let fails = self.obstacles.failing_dry_run == Some(self.dry_runs);
        self.dry_runs += 1;
        if fails {
            DryRun::Failed(text())
        } else if self.obstacles.admit(&spec.template(0)) {
            DryRun::Passed
        } else {
            DryRun::Refused(text())
        }
    }

    async fn lacks_reference(&mut self, spec: &Spec) -> bool {
        let lacks = self.obstacles.lack_secret(&spec.template(0));
        self.checks
            .reached("rollback", lacks.then_some(Reason::PrerequisiteMissing));
        lacks
    }

    async fn job(&mut self, before: &Spec, after: &Spec, has_new_image: bool) -> JobProgress {
        let mut progress = JobProgress {
            state: Some(ImageCheck::Passed),
            ..JobProgress::default()
        };
        if self
            .obstacles
            .fail_job(&before.template(0), &after.template(0), has_new_image)
        {
            let failed = Pod {
                container: waiting("ImagePullBackOff"),
                ..pod(0, "", false)
            };
            progress.state = Some(ImageCheck::Started(Box::new(failed)));
        }
        progress
    }
}
