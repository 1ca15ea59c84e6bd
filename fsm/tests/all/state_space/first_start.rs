//! Every order of the events of a single broker's first start. The operator may be killed after any write, and may
//! miss any state.
//!
//! The model assumes that a pod does not start once its StatefulSet has been stopped or deleted.

use std::collections::HashSet;

use rivven_fsm::Phase;
use rivven_fsm::cluster::canary::{Probe, Topic};
use rivven_fsm::cluster::forecast::effects;
use rivven_fsm::cluster::rebuild::{Mode, NO_VOLUME, Stage, is_placeholder};
use rivven_fsm::cluster::{Object, Observation, Step};
use rivven_fsm::facts::{Answer, Claim, Membership, Pod, Presence};
use rivven_fsm::status::Reason;

use crate::common::{State, WANTED, broker, claim, cluster, knows, next, now, pod, standalone};

#[derive(Clone, Debug)]
struct World {
    seen: Observation,
    /// A broker has started, so a client may have written records.
    has_served: bool,
    has_canary: bool,
    /// The StatefulSet has not created a pod yet.
    is_set_new: bool,
}

type Event = fn(&mut World) -> Option<()>;

/// What a user may do at any time.
const EDITS: [Event; 4] = [
    |w| w.claim().map(|claim| claim.deleting = true),
    |w| w.pod().map(|pod| pod.terminating = true),
    |w| {
        w.seen.spec.paused ^= true;
        Some(())
    },
    |w| {
        w.seen.spec.stopped ^= true;
        Some(())
    },
];

const KUBERNETES: [Event; 5] = [
    World::stateful_set_controller,
    World::start_pod,
    |w| {
        let unbound = w.claim().filter(|it| !is_placeholder(it) && !it.deleting)?;
        *unbound = claim(0, true, true);
        Some(())
    },
    |w| w.seen.brokers[0].pod.take_if(|it| it.terminating).map(drop),
    |w| {
        let is_mounted = w.pod().is_some_and(|it| it.ready);
        let claim = &mut w.seen.brokers[0].claim;
        claim.take_if(|it| it.deleting && !is_mounted).map(drop)
    },
];

impl World {
    fn new() -> Self {
        let mut seen = cluster(&[State::Absent]);
        seen.spec.capabilities = standalone();
        (seen.objects.stateful_set, seen.brokers[0].claim) = (None, None);
        seen.meta.last_phase = Some(Phase::Pending);
        seen.recovery.rebuild.mode = Some(Mode::OnRequest);
        Self {
            seen,
            has_served: false,
            has_canary: false,
            is_set_new: false,
        }
    }

    fn claim(&mut self) -> Option<&mut Claim> {
        self.seen.brokers[0].claim.as_mut()
    }

    fn pod(&mut self) -> Option<&mut Pod> {
        self.seen.brokers[0].pod.as_mut()
    }

    fn wants_pod(&self) -> bool {
        let set = self.seen.objects.stateful_set.as_ref();
        set.is_some_and(|it| it.replicas > 0 && !it.deleting)
    }

    fn stateful_set_controller(&mut self) -> Option<()> {
        let is_deleting = self.seen.objects.stateful_set.as_ref()?.deleting;
        if !self.wants_pod() {
            match self.pod() {
                Some(pod) => pod.terminating = true,
                None if is_deleting => self.seen.objects.stateful_set = None,
                None => {}
            }
            return Some(());
        }
        let it = &mut self.seen.brokers[0];
        it.claim.get_or_insert(Claim {
            volume: Some(NO_VOLUME.to_owned()),
            ..claim(0, true, false)
        });
        if it.pod.is_none() {
            it.pod = broker(0, State::Unschedulable, true, None).pod;
            self.seen.recovery.rebuild.is_first_pod = std::mem::take(&mut self.is_set_new);
        }
        Some(())
    }

    fn start_pod(&mut self) -> Option<()> {
        self.claim().filter(|it| it.bound && !it.deleting)?;
        let is_wanted = self.wants_pod();
        *self.pod().filter(|it| is_wanted && !it.terminating)? = pod(0, WANTED, true);
        self.has_served = true;
        Some(())
    }

    /// Derives the rest of the observation, as the operator's observer does.
    fn observed(mut self) -> Self {
        let seen = &mut self.seen;
        let presence = match &mut seen.objects.stateful_set {
            None => Presence::Missing,
            Some(set) if set.deleting => Presence::Deleting,
            Some(set) => {
                set.update_revision = Some(WANTED.to_owned());
                Presence::Current
            }
        };
        seen.recovery.rebuild.creates_placeholders &= presence != Presence::Missing;
        seen.objects.compared = vec![(Object::StatefulSet, presence)];
        let serves = seen.pod(0).is_some_and(|it| it.ready && !it.terminating);
        seen.recovery.canary.probe = serves.then(|| Probe {
            container: String::new(),
            started_at: now(),
            topic: if self.has_canary {
                Topic::Found
            } else {
                Topic::Missing
            },
            refusal: None,
        });
        seen.brokers[0].answer = Answer::NotAsked;
        if serves {
            seen.brokers[0].answer = broker(0, State::Well, true, None).answer;
            knows(seen, 0, Membership::Alone);
        }
        self
    }

    /// Returns the state after each write of one reconcile.
    fn reconcile(&self) -> Vec<Self> {
        let decision = next(&self.seen, now());
        assert_eq!(decision.status().illegal_transition(), None, "{self:#?}");
        assert_ne!(decision.status().phase(), Phase::Upgrading, "{self:#?}");
        let (mut world, mut after) = (self.clone(), Vec::new());
        let phase = Some(decision.status().phase());
        if !decision.is_status_last() {
            world.seen.meta.last_phase = phase;
            after.push(world.clone());
        }
        for step in decision.steps() {
            world.execute(step);
            after.push(world.clone());
        }
        world.seen.meta.last_phase = phase;
        after.push(world);
        after
    }

    fn execute(&mut self, step: &Step) {
        let is_safe = match step {
            Step::CreateVolume => !self.has_served && self.seen.objects.stateful_set.is_none(),
            Step::DeleteVolume { .. } => self.seen.claims().all(|it| !it.bound),
            Step::OrphanStatefulSet { .. } => false,
            _ => true,
        };
        assert!(is_safe, "{step:?} in {self:#?}");
        self.is_set_new |= *step == Step::Apply(Object::StatefulSet);
        effects::apply(&mut self.seen, step);
        match step {
            Step::CreateCanary { state, .. } => {
                self.has_canary = true;
                self.seen.recovery.canary.recorded.clone_from(state);
            }
            Step::RecordCanary(state) => self.seen.recovery.canary.recorded = state.clone(),
            // A pod that follows a stop is not the first.
            Step::Scale { .. } => self.is_set_new = false,
            _ => {}
        }
    }

    fn after(&self, events: &[Event]) -> Vec<Self> {
        let apply = |event: &Event| {
            let mut world = self.clone();
            event(&mut world).map(|()| world)
        };
        events.iter().filter_map(apply).collect()
    }

    /// Lets the operator and Kubernetes work until nothing changes, and returns the reason of the status.
    fn settled(mut self) -> Reason {
        (self.seen.spec.paused, self.seen.spec.stopped) = (false, false);
        for _ in 0..10 {
            let world = self.observed();
            self = world.reconcile().pop().unwrap_or(world);
            for event in KUBERNETES {
                event(&mut self);
            }
        }
        let seen = self.observed().seen;
        let reason = next(&seen, now()).status().reason();
        let is_protected = seen.recovery.rebuild.stage == Stage::Protected;
        assert!(is_protected || reason != Reason::AsWanted, "{seen:#?}");
        reason
    }
}

#[test]
fn no_empty_volume_follows_one_that_has_served_and_every_first_start_ends() {
    let (mut open, mut visited) = (vec![World::new().observed()], HashSet::new());
    let mut ends = HashSet::new();
    while let Some(world) = open.pop() {
        let successors = [
            world.reconcile(),
            world.after(&KUBERNETES),
            world.after(&EDITS),
        ];
        for next in successors.into_iter().flatten().map(World::observed) {
            if visited.insert(format!("{next:?}")) {
                open.push(next);
            }
        }
        ends.insert(world.settled().as_str());
    }
    let expected = ["AsWanted", "VolumeClaimDeleted", "VolumeLost"];
    assert_eq!(ends, expected.into());
    println!("first start: states visited: {}", visited.len());
}
