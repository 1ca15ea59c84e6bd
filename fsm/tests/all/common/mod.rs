//! Observation builders and decision invariants that the tests of this crate share.

pub mod backups;
pub mod decide;
pub mod edit;
pub mod invariants;
pub mod restores;
pub mod situations;
pub mod sources;
pub mod topics;
pub mod users;
pub mod values;

use std::sync::Arc;

use chrono::{DateTime, Duration, Utc};
use rivven_fsm::Phase;
use rivven_fsm::cluster::plan::Plan;
use rivven_fsm::cluster::{
    AdmissionState, Capabilities, MembershipState, Move, Object, Objects, Observation, Partition,
    Partitions, ReclaimPolicy, Recovery, RequestedSpec, Retention, Rollout, Security, Sidecars,
    Spec, Step, Storage, diagnosis,
};
use rivven_fsm::facts::{
    Answer, Broker, Claim, Container, Membership, MissingPod, Pod, Presence, Resize, StatefulSet,
    Unschedulable, Usage,
};
use rivven_fsm::reconcile::{Decision, Meta};
use rivven_fsm::status::{Cause, Reason};

pub use decide::next;
pub use invariants::{cluster_holds, sound, whole_decision_holds};
use values::{exit, text, waiting};

/// The fixed time of the tests, which read no clock.
pub fn now() -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + Duration::days(20_000)
}

/// The capabilities of a released broker.
pub fn standalone() -> Capabilities {
    capabilities(false)
}

/// The capabilities of a broker that supports everything.
pub fn clustered() -> Capabilities {
    capabilities(true)
}

fn capabilities(all: bool) -> Capabilities {
    Capabilities {
        clustering: all,
        dns_addresses: all,
        tls: all,
        auth: all,
        acls: all,
        partition_metadata: all,
        durable_topic_config: all,
        online_growth_when_full: all,
        crash_safe_records: all,
        health_split: all,
        retention: all,
    }
}

/// The classes of broker state that decisions distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Absent,
    Starting,
    Unasked,
    Silent,
    Well,
    CrashLoop,
    ImagePull,
    Unschedulable,
    OutdatedWell,
    OutdatedBroken,
    Terminating,
}

impl State {
    pub const ALL: [Self; 11] = [
        Self::Absent,
        Self::Starting,
        Self::Unasked,
        Self::Silent,
        Self::Well,
        Self::CrashLoop,
        Self::ImagePull,
        Self::Unschedulable,
        Self::OutdatedWell,
        Self::OutdatedBroken,
        Self::Terminating,
    ];
}

pub const WANTED: &str = "new";
pub const OLD: &str = "old";

pub fn pod(ordinal: u32, revision: &str, ready: bool) -> Pod {
    Pod {
        uid: format!("pod-{ordinal}"),
        revision: revision.to_owned(),
        ready,
        ready_changed: ready.then(|| now() - Duration::hours(1)),
        created: now() - Duration::minutes(1),
        restart_asked: false,
        held: None,
        orphan: false,
        terminating: false,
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

/// The response of a broker in a cluster of three.
pub fn health(healthy: bool, leader: bool) -> Answer {
    let membership = members(3);
    Answer::Reported {
        healthy,
        down: !healthy,
        version: "0.1.0".to_owned(),
        node_id: "n".to_owned(),
        leader,
        membership,
    }
}

/// Every broker's response during a leader election.
pub fn electing() -> Answer {
    let mut answer = health(false, false);
    if let Answer::Reported { down, .. } = &mut answer {
        *down = false;
    }
    answer
}

/// The membership that a broker reports in a cluster of `brokers`.
pub fn members(brokers: u32) -> Membership {
    Membership::Of {
        voters: (0..brokers).collect(),
        learners: [].into(),
        foreign: Vec::new(),
    }
}

/// Sets the membership that the broker reports, if it responds.
pub fn knows(o: &mut Observation, ordinal: u32, what: Membership) {
    if let Some(Answer::Reported { membership, .. }) = o
        .brokers
        .get_mut(ordinal as usize)
        .map(|broker| &mut broker.answer)
    {
        *membership = what;
    }
}

pub fn claim(ordinal: u32, ours: bool, bound: bool) -> Claim {
    Claim {
        name: format!("data-rivven-x-{ordinal}"),
        uid: format!("claim-{ordinal}"),
        ours,
        bound,
        volume: Some(format!("pvc-{ordinal}")),
        deleting: false,
        application: Some("x".to_owned()),
        requested: 1 << 30,
        asked: None,
        asked_at: None,
        resize: Resize::NotReported,
        refused: None,
        capacity: bound.then_some(1 << 30),
        empty_since: None,
        usage: Usage::NotRead,
        grows_to: None,
    }
}

/// A broker in the given state.
pub fn broker(ordinal: u32, state: State, leader: bool, claim: Option<Claim>) -> Broker {
    let mut answer = Answer::NotAsked;
    let mut made = pod(ordinal, WANTED, false);
    match state {
        State::Absent | State::Starting => {}
        State::Unasked => made.ready = true,
        State::Silent => {
            made.ready = true;
            answer = Answer::Missing { why: text() };
        }
        State::Well | State::OutdatedWell => {
            made.ready = true;
            answer = health(true, leader);
        }
        State::CrashLoop | State::OutdatedBroken => {
            made.restarts = 4;
            made.container = waiting("CrashLoopBackOff");
            made.last_exit = Some(exit(1, "Error", "no such option"));
        }
        State::ImagePull => made.container = waiting("ImagePullBackOff"),
        State::Unschedulable => {
            made.unschedulable = Some(Unschedulable {
                message: "0/1 nodes".to_owned(),
                since: now() - Duration::minutes(5),
            });
        }
        State::Terminating => made.terminating = true,
    }
    if matches!(state, State::OutdatedWell | State::OutdatedBroken) {
        OLD.clone_into(&mut made.revision);
    }
    let pod = (state != State::Absent).then_some(made);
    Broker {
        ordinal,
        pod,
        missing: MissingPod::Expected,
        answer,
        claim,
        external: None,
    }
}

/// A complete cluster with brokers in `states`. Each test changes only what it is about.
pub fn cluster(states: &[State]) -> Observation {
    let replicas = u32::try_from(states.len()).unwrap_or_default();
    let mut observed = Observation {
        meta: Meta {
            last_phase: Some(Phase::Ready),
            ..decide::meta(now())
        },
        deletion: None,
        finalizer: true,
        // The leader has the highest ordinal, so it would restart first without the rule that leaders
        // restart last.
        brokers: (0..replicas)
            .zip(states)
            .map(|(ordinal, state)| {
                broker(
                    ordinal,
                    *state,
                    ordinal + 1 == replicas,
                    Some(claim(ordinal, true, true)),
                )
            })
            .collect(),
        spec: Spec {
            paused: false,
            stopped: false,
            adopt_volumes: false,
            windows: Vec::new(),
            min_ready: std::time::Duration::ZERO,
            replicas,
            rebalance: false,
            scale_in: ReclaimPolicy::Delete,
            storage_bytes: 1 << 30,
            auto_expand: None,
            capabilities: clustered(),
        },
        admission: AdmissionState::default(),
        objects: Objects {
            compared: Object::ALL
                .iter()
                .map(|object| (*object, Presence::Current))
                .collect(),
            stateful_set: Some(StatefulSet {
                uid: "set".to_owned(),
                replicas,
                update_revision: Some(WANTED.to_owned()),
                claim_bytes: 1 << 30,
                last_good: true,
                outdated: None,
                deleting: false,
                foreign_finalizers: Vec::new(),
            }),
            ..Objects::default()
        },
        membership: MembershipState {
            formed: true,
            partitions: Partitions::Unreplicated,
            moves: Vec::new(),
        },
        rollout: Rollout::default(),
        storage: Storage::default(),
        security: Security::default(),
        sidecars: Sidecars::default(),
        retention: Retention::default(),
        recovery: Recovery::default(),
    };
    for ordinal in 0..replicas {
        knows(&mut observed, ordinal, members(replicas));
    }
    observed
}

/// A partition whose leader is the first in-sync replica.
pub fn partition(id: u32, replicas: &[u32], in_sync: &[u32], min_in_sync: u32) -> Partition {
    Partition {
        topic: "orders".into(),
        id,
        leader: in_sync.first().copied(),
        replicas: replicas.to_vec(),
        in_sync: in_sync.to_vec(),
        min_in_sync,
    }
}

pub fn one_partition(replicas: &[u32], in_sync: &[u32], min_in_sync: u32) -> Partitions {
    Partitions::Known([partition(0, replicas, in_sync, min_in_sync)].into())
}

/// A recorded move of a replica of [`one_partition`].
pub fn one_move(from: u32, to: u32, copies: u32) -> Vec<Move> {
    vec![Move {
        topic: "orders".into(),
        partition: 0,
        from,
        to,
        copies,
    }]
}

/// The classes of partition state that decisions distinguish, for `brokers` brokers.
pub fn partition_classes(brokers: u32) -> Vec<Partitions> {
    let all: Vec<u32> = (0..brokers).collect();
    let one_copy_each = all.iter().map(|o| partition(*o, &[*o], &[*o], 1));
    let mut classes = vec![
        Partitions::Unreplicated,
        Partitions::Unknown { why: text() },
        Partitions::Known(Arc::new([])),
        Partitions::Known(one_copy_each.collect()),
        // No replica to spare, one to spare, and none in sync.
        one_partition(&all, &all, brokers),
        one_partition(&all, &all, (brokers - 1).max(1)),
        one_partition(&all, &[], 1),
    ];
    for broker in 0..brokers {
        let others: Vec<u32> = all.iter().copied().filter(|o| *o != broker).collect();
        // The broker is behind, at the minimum and above it, or it alone is in sync.
        classes.push(one_partition(&all, &others, brokers - 1));
        classes.push(one_partition(&all, &others, 1));
        classes.push(one_partition(&all, &[broker], 1));
    }
    classes
}

pub fn requested(replicas: u32, version: &str) -> RequestedSpec {
    RequestedSpec {
        replicas,
        version: version.to_owned(),
        storage_bytes: 1 << 30,
        storage_class: String::new(),
        tls: false,
        auth: false,
        token: false,
        problems: Vec::new(),
        unsupported: Vec::new(),
    }
}

pub fn refusal() -> Cause {
    Cause::new(
        rivven_fsm::status::Reason::InvalidSpec,
        "replicas: must be odd",
    )
}

pub fn well(broker: &Broker) -> bool {
    diagnosis::diagnose(broker, now()) == diagnosis::Health::Available
}

/// Every phase that an object's status may have, including `None`.
pub fn phases() -> impl Iterator<Item = Option<Phase>> {
    std::iter::once(None).chain(Phase::ALL.into_iter().map(Some))
}

/// Every combination of `N` flags.
pub fn combinations<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1_u32 << N).map(|bits| std::array::from_fn(|nth| bits & (1 << nth) != 0))
}

pub fn steps_of(plan: Plan) -> Vec<Step> {
    match plan {
        Plan::Act { steps, .. } => steps,
        _ => Vec::new(),
    }
}

#[track_caller]
pub fn assert_status<S>(it: &Decision<S>, phase: Phase, reason: Reason) {
    let status = it.status();
    assert_eq!(
        (status.phase(), status.reason()),
        (phase, reason),
        "{}",
        status.message()
    );
}

#[track_caller]
pub fn assert_contains(message: &str, part: &str) {
    assert!(message.contains(part), "{part:?} is not in {message:?}");
}

/// A generator that gives the same numbers on every machine. A failing run prints its seed.
#[derive(Clone, Debug)]
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n
    }

    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    pub fn number(&mut self, below: u32) -> u32 {
        u32::try_from(self.below(below.into())).unwrap_or(0)
    }
}
