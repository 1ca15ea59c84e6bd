//! A new cluster that is restored from a backup. No broker ever starts on an incomplete volume.
//!
//! The user, the operator, the Job and Kubernetes act in every order, and the operator may crash between
//! two steps.

use std::collections::{BTreeSet, VecDeque};

use rivven_fsm::Phase;
use rivven_fsm::cluster::{Object, Observation, ReclaimPolicy, Restore, Step};
use rivven_fsm::facts::Presence;
use rivven_fsm::status::Reason;

use crate::common::decide::Foreground;
use crate::common::{self, State, claim, cluster, cluster_holds, now, pod};
use rivven_fsm::cluster::{Deletion, Restored};

/// A backup, by number.
type Source = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Volume {
    /// The backup that the volume was created for, until the volume is released.
    mark: Option<Source>,
    /// The backup that is completely restored to the volume.
    holds: Option<Source>,
    deleting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Run {
    Writing,
    Done,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Job {
    source: Source,
    /// The Job was created for the current volume.
    of_this: bool,
    run: Run,
    deleting: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    /// `spec.restoreFrom`
    from: Option<Source>,
    volume: Option<Volume>,
    job: Option<Job>,
    /// There is a StatefulSet, so brokers start.
    serves: bool,
    deleted: bool,
    gone: bool,
}

impl World {
    /// Mirrors the observation in `src/cluster/observe/restore/`.
    fn observe(self) -> Observation {
        let mut o = cluster(&[State::Absent]);
        o.meta.last_phase = Some(Phase::Provisioning);
        o.objects
            .compared
            .retain(|(object, _)| *object != Object::StatefulSet);
        o.deletion = self.deleted.then_some(Deletion {
            requested_at: now(),
            reclaim: ReclaimPolicy::Delete,
        });
        o.brokers[0].claim = self.volume.map(|volume| {
            let mut claim = claim(0, true, true);
            claim.deleting = volume.deleting;
            claim
        });
        if !self.serves {
            o.objects.stateful_set = None;
            o.objects
                .compared
                .push((Object::StatefulSet, Presence::Missing));
        }
        let surplus = || Presence::Surplus {
            uid: "job".to_owned(),
        };
        let deleting = self.job.is_some_and(|job| job.deleting);
        if deleting && !self.serves {
            o.objects
                .compared
                .push((Object::RestoreJob, Presence::Deleting));
        } else if self.deleted && self.job.is_some() {
            o.objects.compared.push((Object::RestoreJob, surplus()));
        }
        if self.serves || self.deleted {
            return o;
        }
        let mark = self.volume.and_then(|volume| volume.mark);
        let writes = mark.is_some() && mark == self.from;
        let current = self
            .job
            .filter(|job| job.of_this && Some(job.source) == self.from && writes);
        let is = |run| current.is_some_and(|job| job.run == run);
        o.recovery.restore = Some(match (self.from, self.volume) {
            (None, _) if mark.is_some() => Restore::Abandoned,
            (None, _) | (Some(_), Some(Volume { mark: None, .. })) => return o,
            (Some(_), None) => Restore::Wanted,
            _ if !writes => Restore::Outdated,
            _ => Restore::Writing {
                done: is(Run::Done).then(|| Restored {
                    point: "p".to_owned(),
                    records: 1,
                }),
                failed: is(Run::Failed).then(|| {
                    let mut pod = pod(0, "", false);
                    pod.failed = Some("why".to_owned());
                    Box::new(pod)
                }),
                running: None,
            },
        });
        let presence = match self.job {
            _ if deleting => return o,
            Some(_) if current.is_some() => Presence::Current,
            Some(_) => surplus(),
            None if writes => Presence::Missing,
            None => return o,
        };
        o.objects.compared.push((Object::RestoreJob, presence));
        o
    }

    fn run(&mut self, step: &Step) {
        let refused = |what: &str| panic!("{what}: {self:?}");
        match step {
            Step::CreateVolume if self.volume.is_some() => refused("a second volume"),
            Step::CreateVolume => {
                self.volume = Some(Volume {
                    mark: self.from,
                    holds: None,
                    deleting: false,
                });
            }
            Step::Apply(Object::RestoreJob) if self.job.is_some() => refused("a second Job"),
            Step::Apply(Object::RestoreJob) => {
                self.job = self.from.map(|source| Job {
                    source,
                    of_this: true,
                    run: Run::Writing,
                    deleting: false,
                });
            }
            Step::DeleteObject {
                object: Object::RestoreJob,
                ..
            } => self.job.iter_mut().for_each(|job| job.deleting = true),
            Step::DeleteVolume { .. } => {
                self.volume
                    .iter_mut()
                    .for_each(|volume| volume.deleting = true);
            }
            Step::ReleaseVolume { .. } => {
                self.volume.iter_mut().for_each(|volume| volume.mark = None);
            }
            Step::Apply(Object::StatefulSet) => {
                let whole = self.volume.map_or(self.from.is_none(), |volume| {
                    volume.holds.is_some() && volume.mark.is_none() && !volume.deleting
                });
                assert!(whole, "a broker starts on {:?}: {self:?}", self.volume);
                self.serves = true;
            }
            Step::DeleteStatefulSet { .. } => self.serves = false,
            Step::RemoveFinalizer => {
                assert!(self.volume.is_none(), "a volume that was to go stays");
                self.gone = true;
            }
            other => panic!("{other:?} in {self:?}"),
        }
    }

    /// The states after the next action of Kubernetes or the Job.
    fn goes_on(self) -> Vec<Self> {
        let mut next = Vec::new();
        if let Some(job) = self.job {
            if job.deleting {
                next.push(Self { job: None, ..self });
            } else if job.run == Run::Writing && self.volume.is_some() && job.of_this {
                let mut written = self;
                written.job = Some(Job {
                    run: Run::Done,
                    ..job
                });
                written
                    .volume
                    .iter_mut()
                    .for_each(|volume| volume.holds = Some(job.source));
                next.push(written);
            }
        }
        let is_held = self
            .job
            .is_some_and(|job| job.run == Run::Writing && job.of_this);
        if self.volume.is_some_and(|volume| volume.deleting) && !is_held && !self.serves {
            let job = self.job.map(|job| Job {
                of_this: false,
                ..job
            });
            next.push(Self {
                volume: None,
                job,
                ..self
            });
        }
        next
    }

    /// The states after a user's action or a failure.
    fn happens(self) -> Vec<Self> {
        let mut next: Vec<Self> = [None, Some(1), Some(2)]
            .into_iter()
            .map(|from| Self { from, ..self })
            .collect();
        next.push(Self {
            deleted: true,
            ..self
        });
        let mut without = self;
        without.job.iter_mut().for_each(|job| job.deleting = true);
        next.push(without);
        let mut without = self;
        without
            .volume
            .iter_mut()
            .for_each(|volume| volume.deleting = !self.serves || volume.deleting);
        next.push(without);
        if let Some(job) = self.job.filter(|job| job.run == Run::Writing) {
            let run = Run::Failed;
            next.push(Self {
                job: Some(Job { run, ..job }),
                ..self
            });
        }
        next
    }

    /// Runs one reconcile that ends after at most `most` steps.
    fn operate(self, most: usize) -> (Self, usize, Reason) {
        let observed = self.observe();
        let decision = common::next(&observed, now());
        cluster_holds(&observed, &decision)
            .unwrap_or_else(|what| panic!("{what}\n{self:?}\n{decision:#?}"));
        let mut next = self;
        for step in decision.only_foreground().iter().take(most) {
            next.run(step);
        }
        (next, decision.steps().len(), decision.status().reason())
    }
}

#[test]
fn no_broker_starts_on_an_incomplete_volume() {
    let mut seen = BTreeSet::new();
    let mut open = VecDeque::from([World::default()]);
    while let Some(world) = open.pop_front() {
        if world.gone || world.serves || !seen.insert(world) {
            continue;
        }
        let (_, steps, _) = world.operate(0);
        open.extend((1..=steps).map(|most| world.operate(most).0));
        open.extend(world.goes_on());
        open.extend(world.happens());
    }
    println!("restore: states visited: {}", seen.len());
    assert!(seen.len() > 100, "{} is too few", seen.len());

    // Without interference, each state ends with a started broker, a deletion or a need for manual
    // action.
    for begun in seen {
        let mut world = begun;
        let mut reason = Reason::Accepted;
        for _ in 0..20 {
            if world.gone || world.serves {
                break;
            }
            (world, _, reason) = world.operate(usize::MAX);
            world = world.goes_on().first().copied().unwrap_or(world);
        }
        assert!(
            world.gone
                || world.serves
                || reason == Reason::RestoreFailed
                || reason.needs_user_action(),
            "{begun:?} ends as {world:?}: {reason}"
        );
    }
}

#[test]
fn broker_that_outlived_its_stateful_set_is_polled_during_a_restore() {
    let mut o = crate::common::cluster(&[crate::common::State::Unasked]);
    o.objects.stateful_set = None;
    o.recovery.restore = Some(Restore::Writing {
        done: None,
        failed: None,
        running: None,
    });
    let decision = common::next(&o, now());
    assert_eq!(decision.status().reason(), Reason::Restoring);
    assert!(decision.requeue().is_some());
}
