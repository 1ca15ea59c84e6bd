//! With a released broker, the operator crashes before or after each write, or loses the reply (oracle 1).
//!
//! For RivvenConnect objects and topics, the same faults hit each mutating call to the broker (oracle 2).

use std::collections::BTreeMap;

use rivven_sim::{Fault, Log, Session, Sim};
use serde_json::{Value, json};

use crate::level::{assert_enough, cases, few, sampled};
use crate::restore::{restored, restores_end, written};
use crate::support::broker::Fleet;
use crate::support::cluster::CALL_FAULTS;
use crate::support::play::{
    CONNECTS_CHANGE, EXPANSION, OFFLINE_EXPANSION, Operation, Played as Run, ROLLBACK, ROLLOUT,
    STOCK, Stocked, TOPICS_CHANGE, differ_nowhere,
};
use crate::support::records::RECORDS;
use crate::support::{CLUSTERS, TOPICS, World, cluster, topic};

type Act = fn(&Sim);

/// A sequence of user actions. Each action starts when the operator is idle after the previous one.
struct Scenario {
    name: &'static str,
    acts: &'static [Act],
    /// The cluster's final phase, or "" if it is deleted.
    ends: &'static str,
}

fn change(sim: &Sim, spec: &Value) {
    sim.apply(json!({
        "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenCluster", "metadata": { "name": "x" }, "spec": spec,
    }));
}

fn create(sim: &Sim) {
    sim.apply(cluster(&json!({ "replicas": 1 })));
}

fn create_to_delete(sim: &Sim) {
    sim.apply(cluster(
        &json!({ "replicas": 1, "storage": { "reclaimPolicy": "Delete" } }),
    ));
}

fn env(sim: &Sim) {
    change(
        sim,
        &json!({ "env": [{ "name": "RUST_LOG", "value": "debug" }] }),
    );
}

fn version(sim: &Sim) {
    change(sim, &json!({ "version": "0.0.21" }));
}

fn open(sim: &Sim) {
    let access = json!({ "type": "LoadBalancer", "annotations": { "a": "b" } });
    change(
        sim,
        &json!({ "externalAccess": access, "ingress": { "host": "x.example" } }),
    );
}

fn close(sim: &Sim) {
    change(sim, &json!({ "externalAccess": null, "ingress": null }));
}

fn topics(sim: &Sim) {
    let reference = json!({ "name": "x" });
    sim.apply(topic(
        "kept",
        &json!({ "clusterRef": reference, "config": { "retentionMs": 1 } }),
    ));
    sim.apply(topic(
        "deleted",
        &json!({ "clusterRef": reference, "deleteOnRemove": true }),
    ));
}

fn change_topics(sim: &Sim) {
    for name in ["kept", "deleted"] {
        let spec = json!({ "partitions": 3, "config": { "retentionMs": 2 } });
        sim.apply(json!({
            "apiVersion": "rivven.io/v1alpha1", "kind": "RivvenTopic", "metadata": { "name": name }, "spec": spec,
        }));
    }
}

fn delete_topics(sim: &Sim) {
    for name in ["kept", "deleted"] {
        sim.delete(TOPICS, "default", name, &json!({})).unwrap();
    }
}

fn delete(sim: &Sim) {
    sim.delete(CLUSTERS, "default", "x", &json!({})).unwrap();
}

fn restore(sim: &Sim) {
    restores_end(sim, written());
    sim.apply(restored("x", "Delete"));
}

const SCENARIOS: [Scenario; 7] = [
    Scenario {
        name: "begin with a backup",
        acts: &[restore, delete],
        ends: "",
    },
    Scenario {
        name: "create",
        acts: &[create],
        ends: "Ready",
    },
    Scenario {
        name: "roll out",
        acts: &[create, env, version],
        ends: "Ready",
    },
    Scenario {
        name: "clients from outside",
        acts: &[create, open, close],
        ends: "Ready",
    },
    Scenario {
        name: "topics",
        acts: &[create, topics, change_topics, delete_topics],
        ends: "Ready",
    },
    Scenario {
        name: "delete, keep volumes",
        acts: &[create, delete],
        ends: "",
    },
    Scenario {
        name: "delete all",
        acts: &[create_to_delete, delete],
        ends: "",
    },
];

/// The outcome of one run.
struct Played {
    end: BTreeMap<String, Value>,
    log: Log,
}

async fn play(scenario: &Scenario, plan: impl FnOnce(&Session)) -> Result<Played, String> {
    let mut world = World::<Fleet>::new(1);
    world.start(plan);
    for act in scenario.acts {
        act(&world.sim);
        world.settle().await?;
    }
    let phase = world.phase(CLUSTERS, "x");
    if phase != scenario.ends {
        return Err(format!("ends {phase:?}"));
    }
    Ok(Played {
        end: world.end(),
        log: world.log(),
    })
}

async fn same_end(
    scenario: &Scenario,
    reference: &Played,
    what: &str,
    plan: impl FnOnce(&Session),
) -> Played {
    let run = play(scenario, plan)
        .await
        .unwrap_or_else(|why| panic!("{}, {what}: {why}", scenario.name));
    differ_nowhere(
        &reference.end,
        &run.end,
        &format!("{}, {what}", scenario.name),
    );
    run
}

/// Injects every fault at each write, and then at each broker call. The short level runs a sample of both.
async fn cut(operation: &Operation) {
    let reference: Run<Fleet> = operation.play(1, |_, _| {}).await.unwrap();
    let mut plans = 0;
    let faults = [Fault::CutAfter, Fault::LoseReply, Fault::CutBefore];
    let all = (1..=reference.writes).flat_map(|nth| faults.map(|fault| (fault, nth)));
    for (fault, nth) in few(2, all) {
        let what = format!("{fault:?} at write {nth}");
        operation
            .same(&reference, &what, |_, session| session.on_write(nth, fault))
            .await;
        plans += 1;
    }
    println!(
        "{}, oracles 1 and 5: plans: {plans}, of {} writes",
        operation.name, reference.writes
    );
    let calls = sampled(1..=reference.calls);
    for &nth in &calls {
        for fault in CALL_FAULTS {
            let what = format!("{fault:?} at call {nth}");
            operation
                .same(&reference, &what, |world, session| {
                    world.fleet.on_next(session, nth, fault);
                })
                .await;
        }
    }
    println!(
        "{}, oracles 2 and 5: plans: {} of {} calls",
        operation.name,
        CALL_FAULTS.len() * calls.len(),
        reference.calls
    );
}

#[tokio::test(start_paused = true)]
async fn topics_converge_after_a_crash_at_any_write_or_call() {
    for operation in &TOPICS_CHANGE {
        cut(operation).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_broker_is_expanded_after_a_crash_at_any_write() {
    cut(&EXPANSION).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_broker_is_rolled_back_after_a_crash_at_any_write() {
    cut(&ROLLBACK).await;
}

#[tokio::test(start_paused = true)]
async fn the_oracles_notice_a_lost_topic_and_a_lost_volume() {
    let losses: [fn(&World); 2] = [|world| world.fleet.lose(STOCK), |world| world.fleet.wipe()];
    for lose in losses {
        let (world, _) = ROLLOUT.before::<Fleet>(1).await.unwrap();
        assert_eq!(Fleet::missing(&world).await, 0);
        lose(&world);
        world.settle().await.unwrap();
        assert_eq!(Fleet::missing(&world).await, RECORDS as usize);
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stopped_broker_is_expanded_after_a_crash_at_any_write() {
        cut(&OFFLINE_EXPANSION).await;
    }

    #[tokio::test(start_paused = true)]
    async fn crash_at_any_write_converges_to_the_same_state() {
        let mut plans = 0;
        for scenario in &SCENARIOS {
            let began = std::time::Instant::now();
            let reference = play(scenario, |_| {}).await.unwrap();
            let writes = reference.log.writes();
            println!(
                "{}: {} writes, {:?}",
                scenario.name,
                writes.0.len(),
                began.elapsed()
            );
            for nth in cases(1..=writes.0.len() as u64) {
                for fault in [Fault::CutBefore, Fault::CutAfter, Fault::LoseReply] {
                    same_end(scenario, &reference, &format!("{fault:?} at {nth}"), |s| {
                        s.on_write(nth, fault);
                    })
                    .await;
                    plans += 1;
                }
            }
        }
        println!("a released broker, oracle 1: plans: {plans}");
        assert_enough(plans, 100);
    }

    #[tokio::test(start_paused = true)]
    async fn connects_converge_after_a_crash_at_any_write_or_call() {
        for operation in &CONNECTS_CHANGE {
            cut(operation).await;
        }
    }
}
