//! Clusters whose brokers report any membership.

use rivven_fsm::cluster::Step;
use rivven_fsm::facts::{Answer, Membership};
use rivven_fsm::status::Reason;

use super::from_every_phase;
use crate::common::decide::Foreground;
use crate::common::edit::pod_mut;
use crate::common::{self, State, cluster, health, knows, members, now, phases};

/// The memberships that a broker may report, and whether it claims to lead. `None`: no response.
fn membership_answers(replicas: u32) -> Vec<Option<(Membership, bool)>> {
    let of = |voters: &[u32], foreign: &[&str]| Membership::Of {
        voters: voters.iter().copied().collect(),
        learners: [].into(),
        foreign: foreign.iter().map(|node| (*node).to_owned()).collect(),
    };
    vec![
        None,
        Some((Membership::Unknown, false)),
        Some((members(replicas), false)),
        Some((members(replicas), true)),
        Some((of(&[0], &[]), true)),
        Some((of(&[0, replicas], &[]), false)),
        Some((of(&[0], &["rivven-other-0"]), true)),
    ]
}

#[test]
fn cluster_is_bootstrapped_once_and_with_all_brokers() {
    let recorded: Vec<_> = phases().collect();
    let (mut visited, mut begun, mut noted, mut ready) = (0, 0_u64, 0_u64, 0_u64);
    for replicas in 1..=4_u32 {
        let classes = membership_answers(replicas);
        for index in 0..classes.len().pow(replicas) {
            for (formed, is_ready) in [(false, false), (false, true), (true, false), (true, true)] {
                let mut o = cluster(&vec![State::Well; replicas as usize]);
                o.membership.formed = formed;
                let mut rest = index;
                for ordinal in 0..replicas {
                    pod_mut(&mut o, ordinal).ready = is_ready;
                    let broker = &mut o.brokers[ordinal as usize];
                    broker.answer = Answer::NotAsked;
                    if let Some((membership, leader)) = &classes[rest % classes.len()] {
                        broker.answer = health(is_ready, *leader && ordinal == replicas - 1);
                        knows(&mut o, ordinal, membership.clone());
                    }
                    rest /= classes.len();
                }
                visited += from_every_phase(&mut o, &recorded);
                let decision = common::next(&o, now());
                begun += u64::from(
                    decision
                        .only_foreground()
                        .contains(&Step::Bootstrap { founder: 0 }),
                );
                noted += u64::from(decision.only_foreground().contains(&Step::MarkFormed));
                ready += u64::from(decision.status().reason() == Reason::AsWanted);
            }
        }
    }
    println!(
        "cluster, formation: states visited: {visited}, begun: {begun}, noted: {noted}, ready: {ready}"
    );
    assert!(
        visited >= 80_000 && begun >= 4 && noted >= 4 && ready >= 4,
        "{visited} {begun} {noted} {ready}"
    );
}
