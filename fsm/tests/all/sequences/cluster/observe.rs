//! Derives the input of a decision from the true state, as `src/cluster/observe/` does.

use rivven_fsm::cluster::canary::{Probe, Topic};
use rivven_fsm::cluster::pod_check::{DryRun, PodCheck};
use rivven_fsm::cluster::{
    Admission, Answer, Candidate, Membership, Object, Observation, Partitions, PodResize, Presence,
    Restore, Restored, admission, admit, rollback, storage,
};

use super::state::{BROKERS, Cluster, Fault, History, Spec, Volume};
use crate::sequences::run::Checks;
use crate::sequences::shared::text;

impl Cluster {
    pub fn observe(&mut self, checks: &mut Checks) -> Observation {
        for n in 0..BROKERS {
            self.objects.brokers[n as usize].answer = self.answer(n);
            let orphan = self.objects.stateful_set.is_none();
            self.edit_pod(n, |pod| pod.orphan = orphan);
        }
        self.objects.partitions = match &self.hidden_partitions {
            _ if !self.is_clustered() => Partitions::Unreplicated,
            Some(hidden) => hidden.clone(),
            None if self.working_leader().is_none() => Partitions::Unknown { why: text() },
            None => Partitions::Known(self.partitions.as_slice().into()),
        };
        self.choose_spec(checks);
        self.compare_objects();
        self.observe_operations();
        self.observe_node();
        let mut seen = self.objects.clone();
        seen.brokers
            .retain(|it| it.ordinal < seen.replicas || it.pod.is_some() || it.claim.is_some());
        seen
    }

    fn answer(&self, n: u32) -> Answer {
        let process = self.process(n);
        match process.fault {
            _ if !self.runs(n) => return Answer::NotAsked,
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
            version: String::new(),
            node_id: String::new(),
            leader: healthy && leader == Some(n),
            membership,
        }
    }

    fn choose_spec(&mut self, checks: &mut Checks) {
        let (seen, spec) = (&mut self.objects, &self.spec);
        let History {
            mut accepted,
            mut proven,
            mut halt,
        } = self.history.clone();
        halt.take_if(|(n, revision)| {
            let has_ended = |it: &Spec| {
                rollback::has_halt_ended(
                    it.release(),
                    spec.release(),
                    (*n, revision),
                    &seen.brokers,
                )
            };
            *revision != spec.revision() || proven.as_ref().is_none_or(has_ended)
        });
        if let (Some(set), Some(accepted)) = (&mut seen.stateful_set, &mut accepted) {
            set.proven = proven.as_ref().is_some_and(|it| {
                it.revision() != accepted.revision()
                    && rollback::may_return(it.release(), accepted.release(), None, &seen.brokers)
            });
            if rollback::is_proven(
                accepted.candidate.requested.replicas,
                Some(set),
                &seen.brokers,
            ) {
                proven = Some(accepted.clone());
            }
        }
        if let (Some(_), Some(accepted), Some(proven)) = (&halt, &mut accepted, &proven) {
            accepted.pod = proven.pod;
            accepted
                .candidate
                .requested
                .version
                .clone_from(&proven.candidate.requested.version);
        }
        let candidate = Candidate {
            accepted: accepted.as_ref().map(|it| it.candidate.requested.clone()),
            clusters: accepted
                .as_ref()
                .unwrap_or(spec)
                .candidate
                .capabilities
                .clustering,
            partitions: seen.partitions.clone(),
            moves: seen.moves.clone(),
            provisioned_bytes: seen.claims().filter_map(|it| it.capacity).max(),
            halted: halt
                .as_ref()
                .map(|(n, _)| format!("broker {n} did not come back")),
            ..spec.candidate.clone()
        };
        let mut check = PodCheck::default();
        if spec.pod.exceeds_quota {
            check.dry_run = DryRun::Refused(text());
        }
        let refusal = check.refusal(seen.seen_at);
        checks.guards("spec", admission::GUARDS, &candidate);
        checks.refusing("pod check", refusal.as_ref().map(|it| it.reason));
        seen.admission = admit(&candidate).after_pod_check(refusal.as_ref());
        if seen.admission == Admission::Accepted {
            accepted = Some(spec.clone());
        }
        let Candidate {
            requested,
            capabilities,
            ..
        } = &accepted.as_ref().unwrap_or(spec).candidate;
        (seen.replicas, seen.capabilities) = (requested.replicas, *capabilities);
        seen.storage_bytes = storage::size(
            requested.storage_bytes,
            seen.auto_expand.as_ref(),
            seen.replicas,
            &seen.brokers,
        );
        self.desired = History {
            accepted,
            proven,
            halt,
        };
    }

    fn compare_objects(&mut self) {
        let set = match &self.objects.stateful_set {
            None => Presence::Missing,
            Some(set) if set.deleting => Presence::Deleting,
            Some(_) if self.desired == self.history => Presence::Current,
            Some(_) => Presence::Drifted,
        };
        let template = |it: &History| {
            it.accepted
                .as_ref()
                .map(|it| (it.revision(), it.pod.memory))
        };
        self.operations.same_template =
            set != Presence::Missing && template(&self.desired) == template(&self.history);
        self.objects.objects = vec![
            (Object::ClientService, self.service.clone()),
            (Object::StatefulSet, set),
        ];
    }

    fn observe_operations(&mut self) {
        let memory = self.history.accepted.as_ref().map_or(0, |it| it.pod.memory);
        for n in 0..BROKERS {
            if self.runs(n) && self.process(n).memory != memory {
                self.operations
                    .resizes
                    .entry(n)
                    .or_insert(PodResize::Needed);
            } else {
                self.operations.resizes.remove(&n);
            }
        }
        let volume = self.process(0).volume;
        self.objects.restore = match (self.objects.claim(0), volume) {
            _ if self.objects.stateful_set.is_some() => None,
            (None, _) => self
                .operations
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
            _ if self.process(0).fault == Some(Fault::Silent) => Topic::Unknown { why: text() },
            Volume::WithCanary => Topic::Found,
            _ => Topic::Missing,
        };
        let pod = self
            .pod(0)
            .filter(|_| !self.is_clustered() && self.serves(0));
        self.canary.probe = pod.map(|pod| Probe {
            container: pod.uid.clone(),
            started_at: pod.created,
            topic,
            refusal: self.process(0).refuses_writes.then(text),
        });
    }
}
