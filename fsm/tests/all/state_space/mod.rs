//! Enumerates all input classes, and checks for undefined transitions, dead ends and unsafe steps.

mod backups;
mod brokers;
mod busy;
mod canary;
mod combined;
mod connects;
mod first_start;
mod formation;
mod operations;
mod rebuild;
mod restore;
mod restores;
mod retention;
mod rollback;
mod scaling;
mod summary;
mod topics;
mod users;

use std::cell::RefCell;
use std::fmt::Debug;

use chrono::{DateTime, Utc};
use rivven_fsm::cluster::Observation;
use rivven_fsm::facts::{self, Presence};
use rivven_fsm::reconcile::Decision;
use rivven_fsm::{Kind, Phase};

use self::busy::Busy;
use crate::common::values::{foreign, not_ready, stopped, text, unreadable};
use crate::common::{Random, State, cluster_holds, next, now, phases};

/// Selects one in eight states of a large enumeration, or all of them in a long run.
pub struct Sample {
    random: Random,
    one_in: u64,
}

impl Sample {
    pub fn new() -> Self {
        Self {
            random: Random(crate::seed::seed(0)),
            one_in: crate::depth::size(8, 1, 1),
        }
    }

    pub fn takes_next(&mut self) -> bool {
        self.random.below(self.one_in) == 0
    }

    /// The least number of visits, from that of the whole enumeration.
    pub const fn least(&self, whole: u64) -> u64 {
        whole / (2 * self.one_in - 1)
    }
}

pub fn presences() -> [Presence; 6] {
    use Presence::{Current, Deleting, Drifted, Missing};
    [Current, Missing, Drifted, foreign(), unreadable(), Deleting]
}

thread_local! {
    /// The states that are also decided with findings.
    static BUSY: RefCell<Sample> = RefCell::new(Sample::new());
}

/// Decides once for each recorded phase. Checks that the invariants hold, and that the steps do not
/// depend on the recorded phase.
pub fn decide_from<O: Busy + Debug>(
    phases: impl Iterator<Item = Option<Phase>>,
    o: &mut O,
    record: fn(&mut O, Option<Phase>),
    decide: fn(&O, DateTime<Utc>) -> Decision<O::Step>,
    holds: fn(&O, &Decision<O::Step>) -> Result<(), String>,
) -> u64 {
    record(o, None);
    let erased = decide(o, now());
    assert_eq!(erased, decide(o, now()), "not deterministic: {o:?}");
    let mut visited = 0;
    for recorded in phases {
        record(o, recorded);
        let decision = decide(o, now());
        let mut result = holds(o, &decision);
        if BUSY.with_borrow_mut(Sample::takes_next) {
            result = result.and_then(|()| busy::holds(o, recorded, &decision));
        }
        if let Err(what) = result {
            panic!("{what}\n{o:#?}\n{decision:#?}");
        }

        assert_eq!(
            decision.steps(),
            erased.steps(),
            "steps depend on the recorded phase: {o:#?}"
        );
        visited += 1;
    }
    visited
}

pub fn from_every_phase(o: &mut Observation, phases: &[Option<Phase>]) -> u64 {
    let phases = phases.iter().copied();
    decide_from(
        phases,
        o,
        |o, it| o.meta.last_phase = it,
        next,
        cluster_holds,
    )
}

/// Whether a decision neither rests nor waits for anything.
pub fn is_stuck<S>(d: &Decision<S>) -> bool {
    !matches!(d.status().phase(), Phase::Ready | Phase::Degraded)
        && d.requeue().is_none()
        && d.status().blocked_by().is_empty()
}

pub fn every_broker_state(replicas: u32, mut visit: impl FnMut(&[State])) {
    let mut states = vec![State::ALL[0]; replicas as usize];
    for index in 0..State::ALL.len().pow(replicas) {
        let mut rest = index;
        for state in &mut states {
            *state = State::ALL[rest % State::ALL.len()];
            rest /= State::ALL.len();
        }
        visit(&states);
    }
}

pub fn clusters() -> Vec<facts::Cluster> {
    let ready = |uid: &str, can| facts::Cluster::Ready {
        uid: uid.to_owned(),
        replicates: can,
        brokers: 3,
    };
    vec![
        facts::Cluster::Missing,
        facts::Cluster::Unknown { why: text() },
        facts::Cluster::NotAllowed,
        facts::Cluster::Terminating,
        stopped(),
        not_ready(Phase::Degraded),
        ready("here", true),
        ready("here", false),
        ready("replaced", true),
    ]
}

#[test]
fn malformed_spec_is_reported_from_every_phase() {
    for recorded in phases() {
        for kind in Kind::ALL {
            let decision = Decision::<rivven_fsm::user::Step>::malformed(
                kind,
                recorded,
                "spec.replicas: not a number",
            );
            assert_eq!(decision.status().illegal_transition(), None);
            assert!(decision.steps().is_empty());
        }
    }
}
