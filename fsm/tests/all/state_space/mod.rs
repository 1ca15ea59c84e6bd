//! Enumerates all input classes, and checks for undefined transitions, dead ends and unsafe steps.

mod backups;
mod brokers;
mod canary;
mod combined;
mod connects;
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

use rivven_fsm::cluster::{Observation, Presence};
use rivven_fsm::{Kind, Phase, topic};

use crate::common::{self, State, cluster_holds, now, phases};

pub const OBJECTS: [&str; 6] = [
    "current", "missing", "drifted", "foreign", "unknown", "deleting",
];

pub fn presence(class: &str) -> Presence {
    match class {
        "missing" => Presence::Missing,
        "drifted" => Presence::Drifted,
        "foreign" => Presence::Foreign {
            owner: "somebody".to_owned(),
        },
        "unknown" => Presence::Unknown {
            why: "forbidden".to_owned(),
        },
        "deleting" => Presence::Deleting,
        _ => Presence::Current,
    }
}

/// Decides once for each recorded phase. Checks that the invariants hold, and that the steps do not
/// depend on the recorded phase.
pub fn from_every_phase(o: &mut Observation, phases: &[Option<Phase>]) -> u64 {
    o.recorded = None;
    let erased = common::next(o, now());
    assert_eq!(erased, common::next(o, now()), "not deterministic: {o:?}");
    for recorded in phases {
        o.recorded = *recorded;
        let decision = common::next(o, now());
        if let Err(what) = cluster_holds(o, &decision) {
            panic!("{what}\n{o:#?}\n{decision:#?}");
        }
        assert_eq!(
            decision.steps, erased.steps,
            "steps depend on the recorded phase: {o:#?}"
        );
    }
    phases.len() as u64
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

pub fn clusters() -> Vec<topic::Cluster> {
    let ready = |uid: &str, can| topic::Cluster::Ready {
        uid: uid.to_owned(),
        replicates: can,
        brokers: 3,
    };
    vec![
        topic::Cluster::Missing,
        topic::Cluster::Unknown {
            why: "refused".to_owned(),
        },
        topic::Cluster::NotAllowed,
        topic::Cluster::Terminating,
        topic::Cluster::Stopped {
            uid: "here".to_owned(),
        },
        topic::Cluster::NotReady {
            uid: "here".to_owned(),
            phase: Phase::Degraded,
        },
        ready("here", true),
        ready("here", false),
        ready("replaced", true),
    ]
}

#[test]
fn malformed_spec_is_reported_from_every_phase() {
    let mut visited = 0;
    for recorded in phases() {
        for kind in Kind::ALL {
            let decision = rivven_fsm::Decision::<()>::malformed(
                kind,
                recorded,
                "spec.replicas: not a number",
            );
            assert!(
                decision.illegal_transition.is_none(),
                "{kind} {recorded:?}: {:?}",
                decision.illegal_transition
            );
            assert!(decision.steps.is_empty());
            visited += 1;
        }
    }
    println!("malformed: states visited: {visited}");
    assert_eq!(visited, 48);
}
