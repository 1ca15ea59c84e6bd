//! The Deployments, Jobs and pods of one RivvenConnect, and what the operator observes of them.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::access::PolicySync;
use rivven_fsm::connect::{
    self, Answer, Connector, Deployment, NewTopic, Object, Observation, Report, RequestedConnector,
    Role, Runs, Step, Topics, WorkerPod, is_job,
};
use rivven_fsm::facts::{Jobs, Pod, Presence};
use rivven_fsm::reconcile::Meta;

use crate::common::pod;
use crate::common::values::ready_cluster;

/// A Deployment or a Job. `acted` is the template that its controller has processed; until it equals
/// `template`, pods of the old template may still be created.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dep {
    pub template: BTreeSet<Connector>,
    pub acted: BTreeSet<Connector>,
    pub observed: bool,
    pub deleting: bool,
    /// Distinguishes objects that had the same name.
    pub uid: usize,
    /// For a Job: the version of its source's spec that it runs, and whether it has completed.
    pub edition: u32,
    pub ended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SimPod {
    pub worker: u32,
    /// The uid of the Deployment or Job that owns the pod.
    pub owner: usize,
    pub runs: BTreeSet<Connector>,
    pub ready: bool,
    pub terminating: bool,
}

#[derive(Clone, Debug)]
pub struct Workers {
    pub o: Observation,
    pub ledger: Option<Runs>,
    pub deployments: BTreeMap<u32, Dep>,
    pub pods: Vec<SimPod>,
    pub topic: bool,
    pub failing: BTreeSet<Connector>,
    /// The finite sources, each with the current version of its spec.
    pub ends: BTreeMap<Connector, u32>,
    /// The number of spec versions so far.
    pub editions: u32,
    /// The sources that have completed, and whose Job was not deleted.
    pub ended: BTreeSet<(Connector, u32)>,
    /// A connector was in two pods at once, or a finite source did its work twice.
    pub ran_twice: bool,
    steps: usize,
}

pub fn connector(name: &str) -> Connector {
    Connector {
        role: Role::Source,
        name: name.to_owned(),
    }
}

pub fn wanted(name: &str) -> RequestedConnector {
    RequestedConnector {
        id: connector(name),
        refusal: None,
        completed: false,
    }
}

pub fn deployed(observed: &Observation) -> connect::Deployed<'_> {
    connect::Deployed {
        runs: &observed.spec.placement.runs,
        workers: &observed.spec.workers,
        objects: &observed.spec.objects,
    }
}

impl Workers {
    pub fn new(replicas: u32, connectors: &[&str]) -> Self {
        let spec = connect::SpecObservation {
            requested: connect::RequestedSpec {
                replicas,
                connectors: connectors.iter().map(|name| wanted(name)).collect(),
                problems: Vec::new(),
                unsupported: Vec::new(),
                not_allowed: Vec::new(),
            },
            is_validating: false,
            unreadable: None,
            cluster: ready_cluster(1),
            prerequisites: Vec::new(),
            topics: Topics::NotAsked,
            placement: connect::Placement::default(),
            objects: Vec::new(),
            leftovers: Vec::new(),
            workers: Vec::new(),
            health: true,
            unmonitored: false,
            rollout: connect::Rollout::default(),
        };
        let o = Observation {
            meta: Meta::default(),
            created: None,
            deletion: None,
            finalizer: false,
            paused: false,
            edit: connect::Edit::default(),
            spec,
            login: PolicySync::Confirmed,
            jobs: Jobs::default(),
            newest_broker: None,
            last_errors: BTreeMap::new(),
            has_unrecorded_packs: false,
            may_read_slot: false,
            warnings: connect::Warnings::default(),
        };
        Self {
            o,
            ledger: None,
            deployments: BTreeMap::new(),
            pods: Vec::new(),
            topic: false,
            failing: BTreeSet::new(),
            ends: BTreeMap::new(),
            editions: 0,
            ended: BTreeSet::new(),
            ran_twice: false,
            steps: 0,
        }
    }

    fn may_run(&self) -> Runs {
        let mut may = self.ledger.clone().unwrap_or_default();
        for (index, dep) in &self.deployments {
            may.entry(*index).or_default().extend(dep.template.clone());
        }
        for pod in &self.pods {
            may.entry(pod.worker).or_default().extend(pod.runs.clone());
        }
        may
    }

    /// The Job that proves that a source has completed its current spec.
    fn completed_by(&self, id: &Connector) -> Option<u32> {
        let edition = self.ends.get(id)?;
        let shows = |dep: &Dep| {
            dep.ended && !dep.deleting && dep.edition == *edition && dep.template.contains(id)
        };
        self.deployments
            .iter()
            .find(|(_, dep)| shows(dep))
            .map(|(index, _)| *index)
    }

    pub fn look(&mut self) {
        let completed: BTreeMap<Connector, u32> = self
            .o
            .spec
            .requested
            .connectors
            .iter()
            .filter_map(|wanted| Some((wanted.id.clone(), self.completed_by(&wanted.id)?)))
            .collect();
        for wanted in &mut self.o.spec.requested.connectors {
            wanted.completed = completed.contains_key(&wanted.id);
        }
        let missing = NewTopic {
            topic: "t".to_owned(),
            partitions: 1,
            replication: 1,
        };
        self.o.spec.topics = Topics::Known {
            missing: Vec::from_iter((!self.topic).then_some(missing)),
            again: Vec::new(),
        };
        let unsettled = self.deployments.values().any(|dep| !dep.observed);
        let run: Vec<(Connector, bool)> = self
            .o
            .spec
            .requested
            .connectors
            .iter()
            .filter(|w| w.refusal.is_none() && !w.completed)
            .map(|w| (w.id.clone(), self.ends.contains_key(&w.id)))
            .collect();
        let run = run.iter().map(|(id, ends)| (id, *ends));
        let assignment = connect::Assignment {
            replicas: self.o.spec.requested.replicas,
            current: self.ledger.clone().unwrap_or_default(),
            is_edited: true,
            ..connect::Assignment::default()
        };
        self.o.spec.placement = assignment.place(run, &self.may_run(), unsettled);
        let runs = self.o.spec.placement.runs.clone();
        let mut objects = Vec::new();
        let ledger = match &self.ledger {
            None => Presence::Missing,
            Some(ledger) if *ledger == runs => Presence::Current,
            Some(_) => Presence::Drifted,
        };
        objects.push((Object::ConfigMap, ledger));
        for (index, wanted) in &runs {
            let presence = match self.deployments.get(index) {
                None => Presence::Missing,
                Some(dep) if dep.deleting => Presence::Deleting,
                Some(dep) if dep.template == *wanted && dep.edition == self.edition(wanted) => {
                    Presence::Current
                }
                Some(_) => Presence::Drifted,
            };
            objects.push((Object::Worker(*index), presence));
        }
        self.o.spec.objects = objects;
        let mut indices: BTreeSet<u32> = runs.keys().copied().collect();
        indices.extend(self.deployments.keys());
        indices.extend(self.pods.iter().map(|pod| pod.worker));
        // The Job of a completed source is kept as proof, and no longer counts as a worker.
        indices.retain(|index| !completed.values().any(|job| job == index));
        self.o.spec.workers = indices
            .into_iter()
            .map(|index| self.worker(index, runs.get(&index)))
            .collect();
    }

    fn edition(&self, runs: &BTreeSet<Connector>) -> u32 {
        runs.iter()
            .find_map(|id| self.ends.get(id))
            .copied()
            .unwrap_or_default()
    }

    fn worker(&self, index: u32, wanted: Option<&BTreeSet<Connector>>) -> connect::Worker {
        let pods: Vec<WorkerPod> = self
            .pods
            .iter()
            .filter(|pod| pod.worker == index)
            .enumerate()
            .map(|(nth, sim)| WorkerPod {
                name: format!("w{index}-{nth}"),
                runs: sim.runs.clone(),
                current: wanted == Some(&sim.runs),
                pod: Pod {
                    terminating: sim.terminating,
                    ..pod(index, "", sim.ready)
                },
            })
            .collect();
        let mut worker = connect::Worker {
            index,
            deployment: self.deployments.get(&index).map(|dep| Deployment {
                uid: format!("d{index}"),
                runs: dep.template.clone(),
                observed: dep.observed,
                deleting: dep.deleting,
                refused: None,
            }),
            pods,
            answer: Answer::NotAsked,
        };
        if let Some(up) = worker.current().filter(|_| worker.is_up()) {
            let report = |id: &Connector| {
                let failing = self.failing.contains(id);
                Report {
                    errors: u64::from(failing),
                    last_error: failing.then(|| "refused".to_owned()),
                    failing,
                }
            };
            let reports = up.runs.iter().map(|id| (id.clone(), report(id)));
            worker.answer = Answer::Reported(reports.collect());
        }
        worker
    }

    pub fn run(&mut self, step: &Step) -> Result<(), String> {
        self.steps += 1;
        let runs = self.o.spec.placement.runs.clone();
        match step {
            Step::RecordPacks | Step::ValidateConnectors | Step::Job(_) => {
                return Err(format!("{step:?} is not simulated"));
            }
            Step::AddFinalizer => self.o.finalizer = true,
            Step::RemoveFinalizer => self.o.finalizer = false,
            Step::CreateTopic { .. } => self.topic = true,
            Step::CommitStartOffsets { .. } if self.topic => {}
            Step::CommitStartOffsets { .. } => return Err("offsets before their topic".to_owned()),
            Step::Apply(Object::ConfigMap) => self.ledger = Some(runs),
            Step::Apply(Object::Worker(index)) => {
                if !self.topic || self.ledger.as_ref() != Some(&runs) {
                    return Err(format!("worker {index} before its topics or the ledger"));
                }
                let Some(template) = runs.get(index) else {
                    return Err(format!("worker {index} runs nothing"));
                };
                let edition = self.edition(template);
                if is_job(*index) && (self.deployments.contains_key(index) || template.len() != 1) {
                    return Err(format!("Job {index} is changed, or runs {template:?}"));
                }
                let fresh = Dep {
                    uid: self.steps,
                    edition,
                    ..Dep::default()
                };
                let dep = self.deployments.entry(*index).or_insert(fresh);
                (dep.template, dep.observed) = (template.clone(), is_job(*index));
            }
            Step::DeleteObject { .. } | Step::Apply(_) => panic!("{step:?} is not simulated"),
            Step::DeleteWorker { index, .. } => match self.deployments.get_mut(index) {
                Some(dep) => {
                    dep.deleting = true;
                    // A source that is removed and added again has to run again.
                    let requested = &self.o.spec.requested.connectors;
                    let back = |id: &Connector| {
                        dep.template.contains(id) && requested.iter().all(|w| w.id != *id)
                    };
                    self.ended.retain(|(id, _)| !back(id));
                }
                None => return Err(format!("worker {index} is deleted and not there")),
            },
        }
        Ok(())
    }

    /// The source of a Job completes, unless that Job is being deleted.
    pub fn complete(&mut self, index: u32) {
        let is_up = |pod: &SimPod| pod.worker == index && pod.ready;
        if let Some(nth) = self.pods.iter().position(is_up)
            && let Some(dep) = self.deployments.get_mut(&index).filter(|dep| !dep.deleting)
        {
            dep.ended = true;
            for id in self.pods.remove(nth).runs {
                self.ran_twice |= !self.ended.insert((id, dep.edition));
            }
        }
    }

    /// A user deletes the Deployment or Job without waiting for its pods.
    pub fn delete(&mut self, index: u32) {
        if let Some(dep) = self.deployments.remove(&index) {
            // Deleting the Job makes its source run again.
            self.ended.retain(|(id, _)| !dep.template.contains(id));
        }
    }

    pub fn controller(&mut self, index: u32) {
        let Some(dep) = self.deployments.get_mut(&index) else {
            // The garbage collector deletes the pods of a deleted owner.
            return self.stop(index, |_| true);
        };
        dep.acted.clear();
        let mut pods = self.pods.iter().filter(|pod| pod.worker == index);
        if dep.deleting {
            if pods.next().is_none() {
                self.deployments.remove(&index);
            }
            return self.stop(index, |_| true);
        }
        dep.observed = true;
        // The Recreate strategy: the new ReplicaSet scales up when the old pods are gone.
        if pods.all(|pod| pod.owner != dep.uid || pod.runs == dep.template) {
            dep.acted.clone_from(&dep.template);
        }
        let dep = dep.clone();
        self.stop(index, |pod| {
            pod.runs != dep.template || pod.owner != dep.uid
        });
    }

    pub fn create_pod(&mut self, index: u32) {
        let works = |dep: &&Dep| !dep.acted.is_empty() && !dep.ended;
        // A ReplicaSet ignores the pods of other owners.
        if let Some(dep) = self.deployments.get(&index).filter(works)
            && self.pods.iter().all(|pod| pod.owner != dep.uid)
        {
            // Pods that start or terminate count too.
            self.ran_twice |= self.pods.iter().any(|it| !it.runs.is_disjoint(&dep.acted));
            self.pods.push(SimPod {
                worker: index,
                owner: dep.uid,
                runs: dep.acted.clone(),
                ready: false,
                terminating: false,
            });
        }
    }

    pub fn kubelet(&mut self, index: u32) {
        self.pods
            .retain(|pod| pod.worker != index || !pod.terminating);
        for pod in &mut self.pods {
            pod.ready |= pod.worker == index;
        }
    }

    pub fn stop(&mut self, index: u32, which: impl Fn(&SimPod) -> bool) {
        for pod in self
            .pods
            .iter_mut()
            .filter(|pod| pod.worker == index && which(pod))
        {
            (pod.terminating, pod.ready) = (true, false);
        }
    }
}
