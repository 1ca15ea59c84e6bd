//! Clusters whose highest broker is being added or removed.

use std::collections::BTreeMap;

use chrono::Duration;
use rivven_fsm::cluster::{Observation, Partitions, ReclaimPolicy};
use rivven_fsm::facts::{Answer, Membership};
use rivven_fsm::reconcile::ReconcileStep;

use super::from_every_phase;
use crate::common::decide::Foreground;
use crate::common::values::text;
use crate::common::{
    self, State, claim, cluster, health, knows, members, now, one_move, one_partition, partition,
    phases,
};

/// The state of the broker with the highest ordinal, as far as scaling depends on it.
#[derive(Clone, Copy, Debug)]
struct Top {
    pod: bool,
    /// The membership that the broker reports: 0 no response, 1 unknown, 2 the same as the others.
    view: u8,
    /// 0 not a member, 1 learner, 2 voter.
    member: u8,
    /// 0 no claim, 1 not recorded as empty, 2 recorded a second ago, 3 recorded long ago, 4 foreign.
    claim: u8,
    leads: bool,
}

fn tops() -> Vec<Top> {
    let mut tops = Vec::new();
    for pod in [true, false] {
        for view in 0..if pod { 3 } else { 1 } {
            for member in 0..3 {
                for claim in 0..5 {
                    for leads in [false, true] {
                        if !leads || (member == 2 && view == 2) {
                            tops.push(Top {
                                pod,
                                view,
                                member,
                                claim,
                                leads,
                            });
                        }
                    }
                }
            }
        }
    }
    tops
}

/// A cluster of `brokers`: the highest is in state `top`, and the others are healthy.
fn topped(brokers: u32, top: Top) -> Observation {
    let mut o = cluster(&vec![State::Well; brokers as usize]);
    let highest = brokers - 1;
    let known = Membership::Of {
        voters: (0..if top.member == 2 { brokers } else { highest }).collect(),
        learners: (top.member == 1).then_some(highest).into_iter().collect(),
        foreign: Vec::new(),
    };
    for broker in &mut o.brokers {
        let is_top = broker.ordinal == highest;
        if let Answer::Reported {
            leader,
            membership,
            healthy,
            ..
        } = &mut broker.answer
        {
            membership.clone_from(&known);
            *leader = if top.leads {
                is_top
            } else {
                broker.ordinal == 0 && !is_top
            };
            *healthy = !is_top || top.member == 2;
            if is_top && top.view == 1 {
                *membership = Membership::Unknown;
            }
        }
        if is_top {
            if top.view == 0 {
                broker.answer = Answer::NotAsked;
            }
            if !top.pod {
                broker.pod = None;
            }
            broker.claim = (top.claim > 0).then(|| claim(highest, top.claim != 4, true));
            if let Some(claim) = broker.claim.as_mut().filter(|_| matches!(top.claim, 2 | 3)) {
                claim.empty_since =
                    Some(now() - Duration::seconds(if top.claim == 2 { 1 } else { 60 }));
            }
        }
    }
    o
}

#[test]
fn scaling_changes_one_broker_at_a_time_and_loses_no_replica() {
    let recorded: Vec<_> = phases().collect();
    let mut visited = 0;
    let mut steps: BTreeMap<&str, u64> = BTreeMap::new();
    for brokers in 2..=4_u32 {
        let highest = brokers - 1;
        let alone = one_partition(&[highest], &[highest], 1);
        let copied = one_partition(&[0, highest], &[0, highest], 1);
        let copying = one_partition(&[0, highest], &[highest], 1);
        let uneven = (0..4).map(|id| partition(id, &[0], &[0], 1));
        let replicas = [
            (Partitions::Unknown { why: text() }, Vec::new()),
            (Partitions::Unreplicated, Vec::new()),
            (Partitions::Known([].into()), Vec::new()),
            (alone.clone(), Vec::new()),
            (alone, one_move(highest, 0, 1)),
            (copied.clone(), one_move(highest, 0, 1)),
            (copying, one_move(highest, 0, 1)),
            (copied, one_move(0, highest, 1)),
            (Partitions::Known(uneven.collect()), Vec::new()),
        ];
        for top in tops() {
            for (partitions, moves) in &replicas {
                for wanted in highest.max(1)..=brokers {
                    for set in highest..=brokers {
                        for (policy, adopt, rebalance, outdated) in [
                            (ReclaimPolicy::Delete, false, true, false),
                            (ReclaimPolicy::Retain, true, false, false),
                            (ReclaimPolicy::Delete, false, false, true),
                        ] {
                            let mut o = topped(brokers, top);
                            (
                                o.spec.replicas,
                                o.spec.scale_in,
                                o.spec.adopt_volumes,
                                o.spec.rebalance,
                            ) = (wanted, policy, adopt, rebalance);
                            (o.membership.partitions, o.membership.moves) =
                                (partitions.clone(), moves.clone());
                            o.objects.stateful_set.as_mut().unwrap().replicas = set;
                            if let Some(pod) = o.brokers[0].pod.as_mut().filter(|_| outdated) {
                                crate::common::OLD.clone_into(&mut pod.revision);
                            }
                            visited += from_every_phase(&mut o, &recorded);
                            for step in common::next(&o, now()).only_foreground() {
                                *steps.entry(step.name()).or_default() += 1;
                            }
                        }
                    }
                }
            }
        }
    }
    println!("cluster, scaling: states visited: {visited}, steps: {steps:?}");
    let kinds = [
        "Scale",
        "AddLearner",
        "ChangeVoters",
        "TransferController",
        "NoteMoves",
        "Reassign",
        "NoteEmpty",
        "DeleteVolume",
    ];
    assert!(
        visited >= 100_000 && kinds.iter().all(|kind| steps.contains_key(kind)),
        "{visited} {steps:?}"
    );
}

#[test]
fn cluster_is_not_ready_while_a_surplus_broker_also_claims_leadership() {
    let mut o = cluster(&[State::Well; 2]);
    o.spec.replicas = 1;
    o.membership.partitions = rivven_fsm::cluster::Partitions::Known([].into());
    for ordinal in 0..2 {
        o.brokers[ordinal as usize].answer = health(true, true);
        knows(&mut o, ordinal, members(ordinal + 1));
    }
    let decision = common::next(&o, now());
    assert_eq!(
        decision.status().reason(),
        rivven_fsm::status::Reason::MembershipDiffers
    );
}
