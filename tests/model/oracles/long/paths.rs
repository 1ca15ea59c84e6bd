//! The end state depends only on the final spec, not on the specs before it (oracle 11).
//! `edits` shows that for any field; these tests vary order and timing.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::oracles::placement::differences_but_for_placement;
use crate::support::broker::Fleet;
use crate::support::cluster::Clustered;
use crate::support::connects::active_twice;
use crate::support::play::{CLUSTERED, CONNECTS_CHANGE, Stocked, but_for_restarts, differ_nowhere};
use crate::support::{TOPICS, World, ready, released, topic_of_x};

#[tokio::test(start_paused = true)]
async fn a_rollout_and_volume_expansion_reach_the_same_state_in_any_order() {
    let (rollout, growth) = (&CLUSTERED[0], &CLUSTERED[3]);
    let mut ends = Vec::new();
    for order in [[rollout, growth], [growth, rollout]] {
        for at_once in [false, true] {
            let (world, _) = rollout.before::<Clustered>(1).await.unwrap();
            for operation in order {
                operation.act(&world);
                if !at_once {
                    operation.done(&world).await.unwrap();
                }
            }
            growth.done(&world).await.unwrap();
            assert_eq!(Clustered::missing(&world).await, 0);
            ends.push(but_for_restarts(world.end()));
        }
    }
    for other in &ends[1..] {
        differ_nowhere(&ends[0], other, "rollout and growth");
    }
    println!("rollout and storage, oracle 11: plans: {}", ends.len());
}

/// Applies each spec to two workers, waits the given seconds after each, and returns the end state.
async fn minds(words: &[(&Value, u64)]) -> BTreeMap<String, Value> {
    let connect = &CONNECTS_CHANGE[0];
    let (world, _) = connect.before::<Fleet>(1).await.unwrap();
    for (spec, seconds) in words {
        world.change(connect.of.0, connect.of.2, spec);
        world.pass(*seconds).await;
    }
    connect
        .done(&world)
        .await
        .unwrap_or_else(|why| panic!("{words:?}: {why}"));
    assert_eq!(active_twice(&world.sim, 0), None, "{words:?}");
    let mut end = but_for_restarts(world.end());
    // Topics stay on the broker when no connector needs them any more.
    end.retain(|key, _| !key.starts_with("topic "));
    end
}

#[tokio::test(start_paused = true)]
async fn a_connect_that_is_changed_midway_converges_to_the_last_spec() {
    let other = (CONNECTS_CHANGE[1].change)().unwrap();
    let words = |replicas: u32, connectors: &Value| {
        let mut spec = connectors.clone();
        spec["replicas"] = json!(replicas);
        spec
    };
    let specs = [
        words(2, &other),
        words(5, &other),
        words(0, &other),
        words(1, &json!({ "sources": [], "sinks": [] })),
    ];
    let mut plans = 0;
    for last in &specs {
        let straight = minds(&[(last, 0)]).await;
        for (by, seconds) in specs.iter().filter(|by| *by != last).zip([2, 4, 7]) {
            let changed = minds(&[(by, seconds), (last, 0)]).await;
            let found = differences_but_for_placement(&json!(straight), &json!(changed));
            assert!(
                found.is_empty(),
                "{by} for {seconds} s, then {last}:\n{}",
                found.join("\n")
            );
            plans += 1;
        }
    }
    println!("connects, oracle 11: plans: {plans}");
}

#[tokio::test(start_paused = true)]
async fn objects_converge_in_any_order_of_creation() {
    let objects = [
        released(),
        topic_of_x("orders", &json!({ "partitions": 3 })),
        topic_of_x("clicks", &json!({ "partitions": 1 })),
    ];
    let mut ends = Vec::new();
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        for pause in [0, 3] {
            let world = World::<Fleet>::started();
            for index in order {
                world.apply(objects[index].clone());
                world.pass(pause).await;
            }
            ready(&world, 1).await.unwrap();
            for name in ["orders", "clicks"] {
                assert_eq!(world.phase(TOPICS, name), "Ready", "{order:?}");
            }
            ends.push(world.end());
        }
    }
    for other in &ends[1..] {
        differ_nowhere(&ends[0], other, "objects in another order");
    }
    println!("objects in any order, oracle 11: plans: {}", ends.len());
}
