//! Connects in any state.

use rivven_fsm::reconcile::Decision;
use rivven_fsm::status::{Cause, Reason};
use rivven_fsm::{Kind, Phase, connect};

use super::{Sample, clusters, decide_from, is_stuck, presences};
use crate::common::decide::decide;
use crate::common::invariants::hold;
use crate::common::values::{secret, text};
use crate::common::{now, phases, sound};
use crate::sequences::connect::with_sources;

/// Observations of one RivvenConnect after each number of turns, including a change of its replicas.
fn connects() -> Vec<connect::Observation> {
    let mut all = Vec::new();
    for replicas in 0..=2 {
        let mut run = with_sources(replicas, &["a", "b", "c"]);
        for turn in 0..12 {
            run.world.workers.look();
            all.push(run.world.workers.o.clone());
            run.reconcile(None);
            let workers = &mut run.world.workers;
            workers.controller(turn % 2);
            workers.create_pod(turn % 2);
            workers.kubelet(turn % 2);
            if turn == 6 {
                workers.o.spec.requested.replicas = (replicas + 1) % 3;
            }
        }
        run.assert_safe(replicas);
    }
    all
}

fn holds(o: &connect::Observation, d: &Decision<connect::Step>) -> Result<(), String> {
    // The status is Terminating without a deletion, or the object is deleted and has no finalizer.
    let ends = d.status().phase() == Phase::Terminating && (o.deletion.is_none() || !o.finalizer);
    hold!(ends || !d.steps().is_empty() || !is_stuck(d), "a dead end");
    sound(Kind::Connect, o.meta.last_phase, o.deletion.is_some(), d)
}

#[test]
fn every_connect_state_has_a_valid_decision_and_none_is_stuck() {
    let mut sample = Sample::new();
    let mut visited = 0_u64;
    let topics = [
        connect::Topics::NotAsked,
        connect::Topics::Unknown { why: text() },
        connect::Topics::Known {
            missing: Vec::new(),
            again: Vec::new(),
        },
        connect::Topics::Known {
            missing: Vec::new(),
            again: vec![connect::NewTopic {
                topic: "refused".to_owned(),
                partitions: 1,
                replication: 1,
            }],
        },
    ];
    for base in connects() {
        for cluster in clusters() {
            for bits in 0..256_u32 {
                let bit = |nth: u32| bits & (1 << nth) > 0;
                let mut o = base.clone();
                o.spec.cluster = cluster.clone();
                o.deletion = bit(0).then(now);
                o.finalizer = bit(1);
                o.paused = bit(2);
                if bit(3) {
                    o.spec.requested.problems = vec!["sources: twice".to_owned()];
                }
                if bit(4) {
                    o.spec.requested.connectors[0].refusal =
                        Some(Cause::new(Reason::BrokerRefused, text()));
                }
                if bit(5) {
                    o.spec.prerequisites = secret((!bit(6)).then_some(false));
                }
                if bit(7) {
                    let presence = presences()[bits as usize % presences().len()].clone();
                    o.spec.objects.push((connect::Object::Service, presence));
                }
                for topics in &topics {
                    o.spec.topics = topics.clone();
                    if sample.takes_next() {
                        visited += decide_from(
                            phases(),
                            &mut o,
                            |o, it| o.meta.last_phase = it,
                            decide,
                            holds,
                        );
                    }
                }
            }
        }
    }
    println!("connect: states visited: {visited}");
    assert!(visited >= sample.least(200_000), "{visited} is too few");
}
