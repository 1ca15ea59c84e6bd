//! Every order of the events around a lost volume. The operator may be killed after any write.

use std::collections::HashMap;
use std::time::Duration;

use rivven_fsm::Phase;
use rivven_fsm::cluster::forecast::effects;
use rivven_fsm::cluster::rebuild::{Mode, NO_VOLUME, Stage, is_placeholder};
use rivven_fsm::cluster::{Object, Observation, Restore, Restored, Step};
use rivven_fsm::facts::{Claim, Membership, Pod, Presence};
use rivven_fsm::status::{ConditionType, Reason};

use crate::common::decide::Foreground;
use crate::common::edit::with;
use crate::common::{State, WANTED, broker, claim, cluster, knows, next, now, pod, standalone};

const DELAY: Duration = Duration::from_mins(1);

/// The content of the claim's volume.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disk {
    Blank,
    BeingWritten,
    Written,
    Complete,
}

#[derive(Clone, Debug)]
struct World {
    seen: Observation,
    disk: Disk,
    unreachable: bool,
    /// The Job fails until the user chooses a time to restore to.
    diverged: bool,
    /// A user has deleted a claim.
    deleted: bool,
}

type Event = fn(&mut World) -> Option<()>;

/// The faults and user actions that may happen at any time.
const FAULTS: [Event; 7] = [
    |w| {
        w.claim()?.deleting = true;
        w.deleted = true;
        Some(())
    },
    |w| w.pod().map(|pod| pod.terminating = true),
    |w| {
        w.scheduled_pod()?.ready = false;
        w.unreachable = true;
        Some(())
    },
    |w| {
        w.seen
            .objects
            .stateful_set
            .as_mut()
            .map(|set| set.deleting = true)
    },
    |w| (!w.seen.spec.paused).then(|| w.seen.spec.paused = true),
    |w| {
        w.seen
            .recovery
            .rebuild
            .backup_running
            .then(|| w.diverged = true)
    },
    // A user binds a new claim to the old volume.
    |w| {
        w.claim().is_none().then(|| {
            (w.seen.brokers[0].claim, w.disk) = (Some(claim(0, true, true)), Disk::Complete);
        })
    },
];

/// Events that happen eventually. Until then, the continuous backup lags or the node is unreachable.
const PROGRESS: [Event; 10] = [
    World::stateful_set_controller,
    World::start_pod,
    |w| {
        let can_stop = !w.unreachable || w.scheduled_pod().is_none();
        w.seen.brokers[0]
            .pod
            .take_if(|pod| pod.terminating && can_stop)
            .map(drop)
    },
    |w| {
        let is_unused = w.scheduled_pod().is_none();
        w.seen.brokers[0]
            .claim
            .take_if(|claim| claim.deleting && is_unused)
            .map(|_| w.disk = Disk::Blank)
    },
    |w| (w.disk == Disk::BeingWritten && !w.diverged).then(|| w.disk = Disk::Written),
    |w| {
        let rebuild = &mut w.seen.recovery.rebuild;
        rebuild.backup_running = !rebuild.stage.suspends_backups();
        Some(())
    },
    |w| {
        matches!(w.seen.recovery.rebuild.stage, Stage::Lost { .. }).then(|| {
            w.seen.recovery.rebuild.stage = Stage::Lost {
                since: now() - DELAY,
            }
        })
    },
    |w| w.unreachable.then(|| w.unreachable = false),
    |w| w.seen.spec.paused.then(|| w.seen.spec.paused = false),
    |w| {
        let rebuild = &mut w.seen.recovery.rebuild;
        (w.diverged || rebuild.mode == Some(Mode::OnRequest))
            .then(|| (rebuild.requested, w.diverged) = (true, false))
    },
];

impl World {
    fn new(mode: Mode) -> Self {
        let mut seen = cluster(&[State::Well]);
        seen.spec.capabilities = standalone();
        knows(&mut seen, 0, Membership::Alone);
        let rebuild = &mut seen.recovery.rebuild;
        (rebuild.mode, rebuild.stage, rebuild.creates_placeholders) =
            (Some(mode), Stage::Protected, true);
        seen.rollout.same_template = true;
        Self {
            seen,
            disk: Disk::Complete,
            unreachable: false,
            diverged: false,
            deleted: false,
        }
    }

    fn claim(&mut self) -> Option<&mut Claim> {
        self.seen.brokers[0].claim.as_mut()
    }

    fn pod(&mut self) -> Option<&mut Pod> {
        self.seen.brokers[0].pod.as_mut()
    }

    fn scheduled_pod(&mut self) -> Option<&mut Pod> {
        self.pod().filter(|pod| pod.unschedulable.is_none())
    }

    fn stateful_set_controller(&mut self) -> Option<()> {
        let is_deleting = self.seen.objects.stateful_set.as_ref()?.deleting;
        let it = &mut self.seen.brokers[0];
        match &mut it.pod {
            Some(pod) if is_deleting => pod.terminating = true,
            None if is_deleting => self.seen.objects.stateful_set = None,
            _ => {
                let is_blank = !self.seen.recovery.rebuild.creates_placeholders;
                let volume = Some(if is_blank { "blank" } else { NO_VOLUME }.to_owned());
                it.claim.get_or_insert(Claim {
                    volume,
                    ..claim(0, true, is_blank)
                });
                it.pod = it
                    .pod
                    .take()
                    .or(broker(0, State::Unschedulable, true, None).pod);
            }
        }
        Some(())
    }

    fn start_pod(&mut self) -> Option<()> {
        self.claim()
            .filter(|claim| claim.bound && !claim.deleting)?;
        let is_reachable = !self.unreachable;
        *self.pod().filter(|pod| !pod.terminating && is_reachable)? = pod(0, WANTED, true);
        Some(())
    }

    /// Derives the rest of the observation, as the operator's observer does.
    fn observed(mut self) -> Self {
        let presence = match &mut self.seen.objects.stateful_set {
            None => Presence::Missing,
            Some(set) => {
                (set.uid, set.last_good, set.update_revision) =
                    ("set".to_owned(), false, Some(WANTED.to_owned()));
                if set.deleting {
                    Presence::Deleting
                } else {
                    Presence::Current
                }
            }
        };
        self.seen.objects.compared = vec![(Object::StatefulSet, presence)];
        let is_rebuilding = self.seen.recovery.rebuild.stage.suspends_backups();
        let done = (self.disk == Disk::Written).then(|| Restored {
            point: String::new(),
            records: 0,
        });
        self.seen.recovery.restore = match (self.seen.claim(0), self.disk) {
            _ if self.seen.objects.stateful_set.is_some() => None,
            (None, _) => is_rebuilding.then_some(Restore::Wanted),
            (Some(claim), Disk::BeingWritten | Disk::Written) if !claim.deleting => {
                Some(Restore::Writing {
                    done,
                    failed: self.diverged.then(|| Box::new(pod(0, "", false))),
                    running: None,
                })
            }
            _ => None,
        };
        self
    }

    /// Returns the simulated state after each write of one reconcile.
    fn reconcile(&self) -> Vec<Self> {
        let (mut world, mut after) = (self.clone(), Vec::new());
        for step in next(&self.seen, now()).only_foreground() {
            world.check(&step);
            effects::apply(&mut world.seen, &step);
            match step {
                Step::CreateVolume => {
                    (world.seen.brokers[0].claim, world.disk) =
                        (Some(claim(0, true, true)), Disk::BeingWritten);
                }
                Step::ReleaseVolume { .. } => world.disk = Disk::Complete,
                _ => {}
            }
            after.push(world.clone());
        }
        after
    }

    fn check(&mut self, step: &Step) {
        let (may_write, rebuild) = (self.scheduled_pod().is_some(), &self.seen.recovery.rebuild);
        let is_safe = match step {
            Step::CreateVolume => {
                self.seen.brokers[0].pod.is_none()
                    && self.seen.objects.stateful_set.is_none()
                    && !rebuild.backup_running
            }
            Step::ReleaseVolume { .. } => self.disk == Disk::Written,
            Step::DeleteVolume { .. } => self.seen.claims().all(is_placeholder),
            Step::RecordRebuild(Stage::Lost { .. }) => self.deleted && !may_write,
            Step::RecordRebuild(Stage::Rebuilding { since, .. }) => {
                !may_write
                    && (rebuild.requested
                        || (rebuild.mode != Some(Mode::OnRequest) && *since + DELAY <= now()))
            }
            // The other stages let backups be pruned again, so the volume must be complete.
            Step::RecordRebuild(_) => self.disk == Disk::Complete,
            _ => !(may_write && step.stops(0)),
        };
        assert!(is_safe && !self.seen.spec.paused, "{step:?} in {self:#?}");
    }

    fn after(&self, events: &[Event]) -> Vec<Self> {
        let apply = |event: &Event| {
            let mut world = self.clone();
            event(&mut world).map(|()| world)
        };
        events.iter().filter_map(apply).collect()
    }

    /// Whether nothing is left to do, or a broker still runs on a claim that can be rescued.
    fn is_settled(&self) -> bool {
        for recorded in [Phase::Provisioning, Phase::Ready, Phase::Degraded] {
            let seen = with(self.seen.clone(), |it| it.meta.last_phase = Some(recorded));
            assert_eq!(
                next(&seen, now()).status().illegal_transition(),
                None,
                "{self:#?}"
            );
        }
        match next(&self.seen, now()).status().reason() {
            Reason::VolumeClaimDeleted => self.clone().scheduled_pod().is_some(),
            reason => reason == Reason::AsWanted,
        }
    }
}

#[test]
fn no_broker_starts_on_an_incomplete_volume_and_every_lost_volume_recovers() {
    for mode in [Mode::Automatic(DELAY), Mode::OnRequest] {
        let (mut worlds, mut numbers) = (vec![World::new(mode).observed()], HashMap::new());
        let (mut settled, mut edges) = (Vec::new(), Vec::new());
        while let Some(mut world) = worlds.get(settled.len()).cloned() {
            assert!(
                world.scheduled_pod().is_none() || world.disk == Disk::Complete,
                "{world:#?}"
            );
            let progress = [world.reconcile(), world.after(&PROGRESS)].concat();
            for (is_progress, successors) in [(true, progress), (false, world.after(&FAULTS))] {
                for next in successors.into_iter().map(World::observed) {
                    let number = *numbers.entry(format!("{next:?}")).or_insert_with(|| {
                        worlds.push(next);
                        worlds.len() - 1
                    });
                    edges.extend(is_progress.then_some((settled.len(), number)));
                }
            }
            settled.push(world.is_settled());
        }
        while let Some(stuck) = settled.iter().position(|settled| !settled) {
            let before = settled.clone();
            for (from, to) in edges.iter().rev() {
                settled[*from] |= settled[*to];
            }
            assert!(settled != before, "a dead end: {:#?}", worlds[stuck]);
        }
        assert!(worlds.iter().any(|world| world.disk == Disk::Written));
        println!("rebuild, {mode:?}: states visited: {}", worlds.len());
    }
}

#[test]
fn setting_the_clock_back_does_not_skip_the_rebuild_delay() {
    let mut world = World::new(Mode::Automatic(DELAY));
    (world.seen.brokers[0].pod, world.seen.brokers[0].claim) = (None, None);
    world.seen.recovery.rebuild.stage = Stage::Lost {
        since: now() + Duration::from_secs(1),
    };
    let world = world.observed();
    let decision = next(&world.seen, now());
    assert_eq!(decision.status().reason(), Reason::VolumeLost);
    assert!(decision.steps().is_empty(), "{decision:#?}");
}

#[test]
fn a_lost_volume_does_not_hide_an_unconfirmed_start_without_records() {
    let mut world = World::new(Mode::OnRequest);
    (world.seen.brokers[0].pod, world.seen.brokers[0].claim) = (None, None);
    world.seen.recovery.rebuild.stage = Stage::Lost { since: now() };
    let mut world = world.observed();
    world.seen.recovery.canary.recorded.lost_at = Some(now());
    let decision = next(&world.seen, now());
    let status = decision.status();
    assert_eq!(status.reason(), Reason::VolumeLost);
    let present = status.condition(ConditionType::RecordsPresent).unwrap();
    assert_eq!(present.reason, Reason::RecordsGone);
    let [earlier] = status.unconfirmed() else {
        panic!("{status:#?}");
    };
    let id = &earlier.confirmation().unwrap().id;
    assert!(status.message().ends_with(id), "{}", status.message());
}
