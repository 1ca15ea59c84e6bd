//! What would come, if all goes well: each decision is taken as carried out, and the next one is
//! made from that.
//!
//! Nothing is decided here. `decide` says what to do; this only imagines that the API server, the
//! controllers of Kubernetes and the brokers do their part at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::{
    Answer, Broker, Claim, Container, Membership, Object, Observation, Partitions, Pod, Presence,
    Resize, StatefulSet, Step, Usage, decide,
};
use rivven_fsm::{ConditionType, Decision, Phase};

/// A cluster that is not at its end after so many decisions never is.
const DECISIONS: usize = 5_000;
/// Nothing happened for so many looks: it is no matter of time.
const PATIENCE: usize = 40;
/// What takes longer is told.
const NOTABLE: Duration = Duration::from_mins(1);

/// Something that would happen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The operator takes a step.
    Step(Step),
    /// Objects are made.
    Create(Object),
    /// It waits until then.
    Wait(DateTime<Utc>, String),
}

/// How it ends.
pub struct Outcome {
    /// What happens, in order.
    pub events: Vec<Event>,
    /// Why the cluster, or a part of it, is out of service meanwhile.
    pub downtime: Vec<String>,
    /// The decision at the end: Ready, or what holds it up.
    pub end: Decision<Step>,
}

/// The world as it is imagined.
struct World {
    seen: Observation,
    now: DateTime<Utc>,
    /// The revision of the pod template that is wanted, and whether the next change of the
    /// StatefulSet makes another.
    revision: String,
    changes: bool,
    voters: BTreeSet<u32>,
    learners: BTreeSet<u32>,
    leader: Option<u32>,
    version: String,
    made: u32,
}

/// Plays it to its end. `changes`: the pod template that is asked for is another than the one
/// before.
pub fn play(seen: Observation, changes: bool, now: DateTime<Utc>) -> Outcome {
    let mut world = World::new(seen, changes, now);
    let (mut events, mut downtime, mut idle) = (Vec::new(), Vec::<String>::new(), 0);
    let mut decision = decide(&world.seen, world.now);
    for _ in 0..DECISIONS {
        decision = decide(&world.seen, world.now);
        world.seen.recorded = Some(decision.phase);
        if let Some(expected) = decision.condition(ConditionType::DowntimeExpected)
            && !downtime.contains(&expected.message)
        {
            downtime.push(expected.message.clone());
        }
        if !decision.steps.is_empty() {
            idle = 0;
            for step in &decision.steps {
                let is_new = matches!(step, Step::Apply(object) if world.is_missing(*object));
                events.push(match step {
                    Step::Apply(object) if is_new => Event::Create(*object),
                    step => Event::Step(step.clone()),
                });
                world.carry_out(step);
            }
            continue;
        }
        if decision.phase == Phase::Ready
            && decision.requeue != Some(Duration::ZERO)
            && decision.blocked_by.is_empty()
        {
            break;
        }
        idle += 1;
        if idle > PATIENCE {
            break;
        }
        let wait = decision
            .requeue
            .unwrap_or_default()
            .max(Duration::from_secs(1));
        let until = world.now + wait;
        if wait >= NOTABLE && decision.phase != Phase::Ready {
            let why = decision
                .blocked_by
                .first()
                .map_or(&decision.message, |blocked| &blocked.message)
                .clone();
            events.push(Event::Wait(until, why));
        }
        world.settle(until);
    }
    Outcome {
        events,
        downtime,
        end: decision,
    }
}

impl World {
    fn new(mut seen: Observation, changes: bool, now: DateTime<Utc>) -> Self {
        let mut world = Self {
            now,
            changes,
            revision: seen
                .stateful_set
                .as_ref()
                .and_then(|set| set.update_revision.clone())
                .unwrap_or_default(),
            voters: BTreeSet::new(),
            learners: BTreeSet::new(),
            leader: None,
            version: String::new(),
            made: 0,
            seen: {
                // What is written without a word is no part of a plan.
                for (_, presence) in &mut seen.objects {
                    if *presence == Presence::Stale {
                        *presence = Presence::Current;
                    }
                }
                seen
            },
        };
        for broker in &world.seen.brokers {
            if let Answer::Reported {
                leader,
                membership,
                version,
                ..
            } = &broker.answer
            {
                if let Membership::Of {
                    voters, learners, ..
                } = membership
                {
                    (world.voters, world.learners) = (voters.clone(), learners.clone());
                }
                world.leader = world.leader.or(leader.then_some(broker.ordinal));
                world.version.clone_from(version);
            }
        }
        world
    }

    fn is_missing(&self, object: Object) -> bool {
        self.seen.objects.contains(&(object, Presence::Missing))
    }

    fn pod(&mut self) -> Pod {
        self.made += 1;
        Pod {
            uid: format!("new-{}", self.made),
            revision: self.revision.clone(),
            ready: true,
            ready_changed: Some(self.now),
            created: self.now,
            orphan: false,
            restart_asked: false,
            held: None,
            terminating: false,
            gone_by: None,
            unschedulable: None,
            failed: None,
            container: Container::Running,
            restarts: 0,
            last_exit: None,
        }
    }

    /// Time passes, and Kubernetes and the brokers do what they have to.
    fn settle(&mut self, until: DateTime<Utc>) {
        self.now = until;
        self.seen.seen_at = until;
        // Its issuer makes a certificate that was asked for.
        self.seen
            .certificate
            .iter_mut()
            .for_each(|certificate| certificate.awaited = None);
        if let Some(set) = &mut self.seen.stateful_set {
            set.update_revision
                .get_or_insert_with(|| self.revision.clone());
        }
        let wanted = self.seen.stateful_set.as_ref().map(|set| set.replicas);
        let count = self
            .seen
            .brokers
            .iter()
            .map(|broker| broker.ordinal + 1)
            .max()
            .unwrap_or(0);
        for ordinal in count..wanted.unwrap_or(0) {
            self.seen.brokers.push(Broker::unseen(ordinal));
        }
        for at in 0..self.seen.brokers.len() {
            let ordinal = self.seen.brokers[at].ordinal;
            let fresh = self.pod();
            let size = self
                .seen
                .stateful_set
                .as_ref()
                .map_or(self.seen.storage_bytes, |set| set.claim_bytes);
            let broker = &mut self.seen.brokers[at];
            match (&mut broker.pod, wanted) {
                (pod, Some(wanted)) if ordinal >= wanted => *pod = None,
                (pod @ None, Some(_)) => *pod = Some(fresh),
                (Some(pod), _) if !pod.is_up() => {
                    *pod = Pod {
                        revision: pod.revision.clone(),
                        ..fresh
                    }
                }
                (Some(pod), set) => pod.orphan = set.is_none(),
                (None, None) => {}
            }
            if broker.pod.is_some() && broker.claim.is_none() {
                broker.claim = Some(claim(ordinal, size));
            }
        }
        self.seen.brokers.retain(|broker| {
            broker.ordinal < self.seen.replicas || broker.pod.is_some() || broker.claim.is_some()
        });
        self.answer();
    }

    /// Every broker that runs says how things are.
    fn answer(&mut self) {
        let clustering = self.seen.capabilities.clustering;
        let runs = |ordinal: &u32| {
            self.seen
                .broker(*ordinal)
                .is_some_and(|broker| broker.pod.is_some())
        };
        if !self.leader.as_ref().is_some_and(runs) {
            self.leader = self.voters.iter().copied().find(runs);
        }
        // Of a cluster that has just been formed there is nothing to know.
        if self.leader.is_some() && matches!(self.seen.partitions, Partitions::Unknown { .. }) {
            self.seen.partitions = Partitions::Known(Arc::new([]));
        }
        for broker in &mut self.seen.brokers {
            let ordinal = broker.ordinal;
            let is_member = self.voters.contains(&ordinal) || self.learners.contains(&ordinal);
            let membership = match (clustering, is_member) {
                (false, _) => Membership::Alone,
                (true, false) => Membership::Unknown,
                (true, true) => Membership::Of {
                    voters: self.voters.clone(),
                    learners: self.learners.clone(),
                    foreign: Vec::new(),
                },
            };
            broker.answer = match broker.pod {
                None => Answer::NotAsked,
                Some(_) => Answer::Reported {
                    healthy: !clustering || is_member,
                    down: false,
                    version: self.version.clone(),
                    node_id: ordinal.to_string(),
                    leader: !clustering || self.leader == Some(ordinal),
                    membership,
                },
            };
        }
    }

    fn set(&mut self, object: Object, presence: &Presence) {
        for (other, is) in &mut self.seen.objects {
            if *other == object {
                is.clone_from(presence);
            }
        }
    }

    fn claim(&mut self, name: &str) -> Option<&mut Claim> {
        self.seen
            .brokers
            .iter_mut()
            .filter_map(|broker| broker.claim.as_mut())
            .find(|claim| claim.name == name)
    }

    fn carry_out(&mut self, step: &Step) {
        match step {
            Step::AddFinalizer => self.seen.finalizer = true,
            Step::RemoveFinalizer => self.seen.finalizer = false,
            Step::Apply(object) => {
                self.set(*object, &Presence::Current);
                if *object == Object::StatefulSet {
                    self.apply_stateful_set();
                }
            }
            Step::DeleteObject { object, .. } => {
                self.seen.objects.retain(|(other, _)| other != object);
            }
            // The Job in between ends well.
            Step::CreateVolume => {
                let bytes = self.seen.storage_bytes;
                if let Some(broker) = self.seen.brokers.first_mut() {
                    broker.claim = Some(claim(broker.ordinal, bytes));
                }
                self.seen.restore = None;
            }
            Step::ReleaseVolume { .. } => self.seen.restore = None,
            Step::AdoptVolume { claim, .. } => self
                .claim(claim)
                .into_iter()
                .for_each(|claim| claim.ours = true),
            Step::Bootstrap { founder } => {
                self.voters = (0..self.seen.replicas).collect();
                self.leader = Some(*founder);
            }
            Step::MarkFormed => self.seen.formed = true,
            Step::ExpandVolume { claim, bytes, .. } => {
                let now = self.now;
                if let Some(claim) = self.claim(claim) {
                    (claim.requested, claim.asked, claim.capacity) =
                        (*bytes, Some(*bytes), Some(*bytes));
                    claim.asked_at = Some(now);
                }
            }
            Step::RecordGrowth { claim, bytes, .. } => {
                self.claim(claim)
                    .into_iter()
                    .for_each(|claim| claim.grows_to = *bytes);
            }
            Step::OrphanStatefulSet { .. } | Step::DeleteStatefulSet { .. } => {
                self.seen.stateful_set = None;
                self.set(Object::StatefulSet, &Presence::Missing);
            }
            Step::Scale { replicas, .. } => {
                self.seen
                    .stateful_set
                    .iter_mut()
                    .for_each(|set| set.replicas = *replicas);
            }
            Step::AddLearner { ordinal } => drop(self.learners.insert(*ordinal)),
            Step::ChangeVoters { voters } => {
                self.voters = voters.iter().copied().collect();
                self.learners.retain(|learner| !voters.contains(learner));
            }
            Step::TransferController { to } => self.leader = Some(*to),
            Step::RecordMoves { moves } => self.seen.moves.clone_from(moves),
            Step::Reassign { .. } | Step::ElectLeaders { .. } => self.replicate(step),
            Step::RecordEmpty { claim, since, .. } => {
                self.claim(claim)
                    .into_iter()
                    .for_each(|claim| claim.empty_since = *since);
            }
            Step::RestartPod { ordinal, .. } => {
                let fresh = self.pod();
                self.seen
                    .brokers
                    .iter_mut()
                    .filter(|broker| broker.ordinal == *ordinal)
                    .for_each(|broker| broker.pod = Some(fresh.clone()));
                if self.leader == Some(*ordinal) {
                    self.leader = None;
                }
            }
            Step::DeletePod { ordinal, .. } => {
                self.seen
                    .brokers
                    .iter_mut()
                    .filter(|broker| broker.ordinal == *ordinal)
                    .for_each(|broker| broker.pod = None);
            }
            Step::KeepVolume { claim, .. } => self
                .claim(claim)
                .into_iter()
                .for_each(|claim| claim.application = None),
            Step::DeleteVolume { claim, .. } => {
                let is_it =
                    |broker: &Broker| broker.claim.as_ref().is_some_and(|it| it.name == *claim);
                self.seen
                    .brokers
                    .iter_mut()
                    .filter(|broker| is_it(broker))
                    .for_each(|broker| broker.claim = None);
            }
            // All goes well: nothing is halted, and no growth refused.
            Step::HaltRollout { .. }
            | Step::TryExpansion { .. }
            | Step::CreateCanary { .. }
            | Step::RecordCanary(_) => {}
        }
        self.settle(self.now);
    }

    fn apply_stateful_set(&mut self) {
        if std::mem::take(&mut self.changes) || self.revision.is_empty() {
            "the next one".clone_into(&mut self.revision);
        }
        let (revision, bytes) = (Some(self.revision.clone()), self.seen.storage_bytes);
        let running = self
            .seen
            .brokers
            .iter()
            .filter(|broker| broker.pod.is_some())
            .map(|broker| broker.ordinal + 1);
        let replicas = running.max().unwrap_or(0).max(self.seen.replicas);
        let set = self.seen.stateful_set.get_or_insert_with(|| StatefulSet {
            uid: "new".to_owned(),
            replicas,
            update_revision: None,
            claim_bytes: bytes,
            proven: false,
            outdated: None,
            deleting: false,
        });
        set.update_revision = revision;
        // The pods that are made from now on are of the newest generation.
        set.outdated = None;
    }

    fn replicate(&mut self, step: &Step) {
        let Partitions::Known(partitions) = &self.seen.partitions else {
            return;
        };
        let mut partitions = partitions.to_vec();
        match step {
            Step::Reassign {
                topic,
                partition,
                replicas,
            } => {
                for it in partitions
                    .iter_mut()
                    .filter(|it| *it.topic == **topic && it.id == *partition)
                {
                    it.leader = it
                        .leader
                        .filter(|leader| replicas.contains(leader))
                        .or(replicas.first().copied());
                    (it.replicas, it.in_sync) = (replicas.clone(), replicas.clone());
                }
            }
            Step::ElectLeaders { leaders } => {
                for leadership in leaders {
                    let is_it = |it: &&mut rivven_fsm::cluster::partitions::Partition| {
                        it.topic == leadership.topic && it.id == leadership.partition
                    };
                    partitions
                        .iter_mut()
                        .filter(is_it)
                        .for_each(|it| it.leader = Some(leadership.to));
                }
            }
            _ => {}
        }
        self.seen.partitions = Partitions::Known(partitions.into());
    }
}

fn claim(ordinal: u32, bytes: u64) -> Claim {
    Claim {
        name: format!("the volume of broker {ordinal}"),
        uid: format!("new-{ordinal}"),
        ours: true,
        bound: true,
        volume: None,
        deleting: false,
        application: None,
        requested: bytes,
        asked: None,
        asked_at: None,
        resize: Resize::NotReported,
        refused: None,
        capacity: Some(bytes),
        empty_since: None,
        usage: Usage::NotRead,
        grows_to: None,
    }
}
