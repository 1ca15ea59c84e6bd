//! A small simulation of the Deployments, pods and workers of one RivvenConnect.

use std::collections::{BTreeMap, BTreeSet};

use rivven_fsm::cluster::{Container, Pod, Presence};
use rivven_fsm::connect::placement::FIRST_JOB;
use rivven_fsm::connect::{
    self, Answer, Connector, Deployment, NewTopic, Object, Observation, Report, RequestedConnector,
    Role, Runs, Step, Topics, WorkerPod, is_job,
};
use rivven_fsm::topic::Cluster;
use rivven_fsm::{Decision, Kind, Phase};

use super::now;

/// A Deployment or a Job. `acted` is the template that its controller has processed; until it equals
/// `template`, pods of the old template may still be created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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

/// The actors other than the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    /// The Deployment controller syncs this worker's Deployment.
    Controller(u32),
    /// The worker's `ReplicaSet` creates the missing pod.
    ReplicaSet(u32),
    /// The worker's pods become ready, and its terminating pods disappear.
    Kubelet(u32),
    /// The worker's pod is evicted.
    Drain(u32),
    /// A user deletes the worker's Deployment or Job without waiting for its pods.
    Delete(u32),
    /// The worker's source completes.
    End(u32),
}

/// A RivvenConnect and its simulated environment.
#[derive(Clone, Debug)]
pub struct ConnectWorld {
    pub o: Observation,
    pub ledger: Option<Runs>,
    pub secret: bool,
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
    pub gone: bool,
    pub steps: usize,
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

pub fn ready_cluster() -> Cluster {
    Cluster::Ready {
        uid: "here".to_owned(),
        replicates: false,
        brokers: 1,
    }
}

pub fn pod(ready: bool, terminating: bool) -> Pod {
    Pod {
        uid: "u".to_owned(),
        revision: String::new(),
        ready,
        ready_changed: None,
        created: now(),
        orphan: false,
        restart_asked: false,
        held: None,
        terminating,
        gone_by: None,
        unschedulable: None,
        failed: None,
        container: if ready {
            Container::Running
        } else {
            Container::Unreported
        },
        restarts: 0,
        last_exit: None,
    }
}

impl ConnectWorld {
    pub fn new(replicas: u32, connectors: &[&str]) -> Self {
        let o = Observation {
            recorded: None,
            deletion: None,
            finalizer: false,
            paused: false,
            requested: connect::RequestedSpec {
                replicas,
                connectors: connectors.iter().map(|name| wanted(name)).collect(),
                problems: Vec::new(),
                unsupported: Vec::new(),
                not_allowed: Vec::new(),
            },
            cluster: ready_cluster(),
            prerequisites: Vec::new(),
            topics: Topics::NotAsked,
            placement: connect::Placement::default(),
            objects: Vec::new(),
            leftovers: Vec::new(),
            workers: Vec::new(),
            health: true,
            unmonitored: false,
            lags: BTreeMap::new(),
        };
        Self {
            o,
            ledger: None,
            secret: true,
            deployments: BTreeMap::new(),
            pods: Vec::new(),
            topic: false,
            failing: BTreeSet::new(),
            ends: BTreeMap::new(),
            editions: 0,
            ended: BTreeSet::new(),
            gone: false,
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
            .requested
            .connectors
            .iter()
            .filter_map(|wanted| Some((wanted.id.clone(), self.completed_by(&wanted.id)?)))
            .collect();
        for wanted in &mut self.o.requested.connectors {
            wanted.completed = completed.contains_key(&wanted.id);
        }
        let missing = NewTopic {
            topic: "t".to_owned(),
            partitions: 1,
            replication: 1,
        };
        let missing = if self.topic {
            Vec::new()
        } else {
            vec![missing]
        };
        self.o.topics = Topics::Known {
            missing,
            again: Vec::new(),
        };
        let unsettled = self.deployments.values().any(|dep| !dep.observed);
        let run: Vec<(Connector, bool)> = self
            .o
            .requested
            .connectors
            .iter()
            .filter(|w| w.refusal.is_none() && !w.completed)
            .map(|w| (w.id.clone(), self.ends.contains_key(&w.id)))
            .collect();
        let run = run.iter().map(|(id, ends)| (id, *ends));
        self.o.placement =
            connect::place(run, self.o.requested.replicas, &self.may_run(), unsettled);
        let runs = self.o.placement.runs.clone();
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
        self.o.objects = objects;
        let mut indices: BTreeSet<u32> = runs.keys().copied().collect();
        indices.extend(self.deployments.keys());
        indices.extend(self.pods.iter().map(|pod| pod.worker));
        // The Job of a completed source is kept as proof, and no longer counts as a worker.
        indices.retain(|index| !completed.values().any(|job| job == index));
        self.o.workers = indices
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
                pod: pod(sim.ready, sim.terminating),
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
                let last_error = failing.then(|| "refused".to_owned());
                (
                    id.clone(),
                    Report {
                        errors: u64::from(failing),
                        last_error,
                        failing,
                    },
                )
            };
            worker.answer = Answer::Reported(up.runs.iter().map(report).collect());
        }
        worker
    }

    /// Runs one reconcile. `lost`: the first step takes effect, but its reply is lost, which ends the
    /// reconcile.
    pub fn operate(&mut self, lost: bool) -> Result<Decision<Step>, String> {
        self.look();
        let decision = connect::decide(&self.o, now());
        let mut recorded = decision.phase;
        if decision.illegal_transition.is_some()
            || !Kind::Connect.table().allows(self.o.recorded, recorded)
        {
            return Err(format!("{:?} to {recorded}: {decision:?}", self.o.recorded));
        }
        for step in &decision.steps {
            self.steps += 1;
            self.run(step)?;
            if lost {
                recorded = connect::step_failed(&decision, step, "the reply was lost").phase;
                break;
            }
        }
        self.o.recorded = Some(recorded);
        self.gone = self.o.deletion.is_some() && !self.o.finalizer;
        self.holds()?;
        Ok(decision)
    }

    pub fn run(&mut self, step: &Step) -> Result<(), String> {
        let runs = self.o.placement.runs.clone();
        match step {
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
                let (none, observed) = (BTreeSet::new(), is_job(*index));
                let (uid, deleting, ended) = (self.steps, false, false);
                let fresh = Dep {
                    template: none.clone(),
                    acted: none,
                    observed,
                    deleting,
                    uid,
                    edition,
                    ended,
                };
                let dep = self.deployments.entry(*index).or_insert(fresh);
                (dep.template, dep.observed) = (template.clone(), observed);
            }
            Step::DeleteObject { object, .. } => {
                return Err(format!("{object:?} is not in this world"));
            }
            Step::Apply(other) => return Err(format!("{other:?} is not in this world")),
            Step::DeleteWorker { index, .. } => match self.deployments.get_mut(index) {
                Some(dep) => {
                    dep.deleting = true;
                    // A source that is removed and added again has to run again.
                    let requested = &self.o.requested.connectors;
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

    pub fn act(&mut self, actor: Actor) -> Result<(), String> {
        match actor {
            Actor::End(index) => {
                let up = self
                    .pods
                    .iter()
                    .position(|pod| pod.worker == index && pod.ready && is_job(index));
                // A Job that is being deleted does not complete. Its source restarts if it is desired
                // again.
                if let Some((nth, dep)) =
                    up.zip(self.deployments.get_mut(&index).filter(|dep| !dep.deleting))
                {
                    let done = self
                        .pods
                        .remove(nth)
                        .runs
                        .into_iter()
                        .map(|id| (id, dep.edition));
                    dep.ended = true;
                    for once in done {
                        if !self.ended.insert(once.clone()) {
                            return Err(format!("{once:?} did its work twice"));
                        }
                    }
                }
            }
            Actor::Delete(index) => {
                if let Some(dep) = self.deployments.remove(&index) {
                    // Deleting the Job makes its source run again.
                    self.ended.retain(|(id, _)| !dep.template.contains(id));
                }
            }
            Actor::Controller(index) => {
                let Some(dep) = self.deployments.get_mut(&index) else {
                    // The garbage collector deletes the pods of a deleted owner.
                    self.stop(index, |_| true);
                    return self.holds();
                };
                if dep.deleting {
                    dep.acted.clear();
                    self.stop(index, |_| true);
                    if !self.pods.iter().any(|pod| pod.worker == index) {
                        self.deployments.remove(&index);
                    }
                } else {
                    dep.observed = true;
                    let (template, owner) = (dep.template.clone(), dep.uid);
                    self.stop(index, |pod| pod.runs != template || pod.owner != owner);
                    // The Recreate strategy: the new ReplicaSet scales up when the old pods are gone.
                    let is_old = |pod: &SimPod| {
                        pod.worker == index && pod.owner == owner && pod.runs != template
                    };
                    let old = self.pods.iter().any(is_old);
                    if let Some(dep) = self.deployments.get_mut(&index) {
                        dep.acted = if old { BTreeSet::new() } else { template };
                    }
                }
            }
            Actor::ReplicaSet(index) => {
                let works = |dep: &&Dep| !dep.acted.is_empty() && !dep.ended;
                let Some(dep) = self.deployments.get(&index).filter(works) else {
                    return Ok(());
                };
                // A ReplicaSet ignores the pods of other owners.
                let owner = dep.uid;
                if !self
                    .pods
                    .iter()
                    .any(|pod| pod.worker == index && pod.owner == owner)
                {
                    let runs = dep.acted.clone();
                    self.pods.push(SimPod {
                        worker: index,
                        owner,
                        runs,
                        ready: false,
                        terminating: false,
                    });
                }
            }
            Actor::Kubelet(index) => {
                self.pods
                    .retain(|pod| pod.worker != index || !pod.terminating);
                self.pods
                    .iter_mut()
                    .filter(|pod| pod.worker == index)
                    .for_each(|pod| pod.ready = true);
            }
            Actor::Drain(index) => self.stop(index, |_| true),
        }
        self.holds()
    }

    fn stop(&mut self, index: u32, which: impl Fn(&SimPod) -> bool) {
        for pod in self
            .pods
            .iter_mut()
            .filter(|pod| pod.worker == index && which(pod))
        {
            (pod.terminating, pod.ready) = (true, false);
        }
    }

    /// Checks that no connector is in two pods, including starting and terminating ones.
    pub fn holds(&self) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for pod in &self.pods {
            for id in &pod.runs {
                if !seen.insert(id) {
                    return Err(format!("{id} is active twice: {self:#?}"));
                }
            }
        }
        Ok(())
    }

    /// Runs the operator and all other actors in turn until nothing changes.
    pub fn settle(&mut self) -> Result<usize, String> {
        for round in 0..40 {
            let decision = self.operate(false)?;
            let rests = decision.steps.is_empty()
                && matches!(decision.phase, Phase::Ready | Phase::Degraded);
            if self.gone || (rests && decision.blocked_by.is_empty()) {
                return Ok(round);
            }
            for index in (0..4).chain(FIRST_JOB..FIRST_JOB + 8) {
                self.act(Actor::Controller(index))?;
                self.act(Actor::ReplicaSet(index))?;
                self.act(Actor::Kubelet(index))?;
            }
        }
        Err(format!("not at rest: {self:#?}"))
    }
}

/// A RivvenConnect whose connectors run, modified by `change`.
pub(crate) fn a_connect(change: impl FnOnce(&mut Observation)) -> Observation {
    let mut world = ConnectWorld::new(2, &["a", "b", "c"]);
    assert!(world.settle().is_ok());
    world.look();
    change(&mut world.o);
    world.o
}
