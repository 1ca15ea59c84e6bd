//! The command that writes each inheriting topic's retention into its spec, before the CRDs of 0.1 give it seven days.

use rivven_test_world::{CLUSTERS, TOPICS, World, cluster, topic_of_x};
use serde_json::{Value, json};

use crate::shell::{edit, run, stored};

const PAGE: &str = include_str!("../../../docs/run/upgrade-from-0.1.md");
const HOUR: i64 = 3_600_000;
const WEEK: i64 = 168 * HOUR;
const FOREVER: i64 = -1;

/// Asserts that the command writes these retentions and no others, and that a second run writes nothing.
#[track_caller]
fn assert_writes(mut objects: Vec<Value>, expected: &[(&str, i64)]) {
    let heading = "Write each topic's retention into its spec";
    let printed = run(PAGE, heading, &objects);
    let mut lines = Vec::new();
    for (name, ms) in expected {
        let patch = json!({ "spec": { "config": { "retentionMs": ms } } });
        lines.push(format!("default/{name} {patch}"));
        edit(&mut objects, "RivvenTopic", name, &patch);
    }
    assert_eq!(printed, lines);
    assert_eq!(run(PAGE, heading, &objects), [""; 0]);
}

fn objects(world: &World) -> Vec<Value> {
    [world.list(CLUSTERS), world.list(TOPICS)].concat()
}

fn adopting(name: &str) -> Value {
    let mut topic = topic_of_x(name, &json!({}));
    topic["metadata"]["annotations"] = json!({ "rivven.io/adopt": "true" });
    topic
}

/// Returns a new cluster with this retention, and with a topic of each sort.
async fn with_topics(hours: i64) -> World {
    let spec = json!({ "version": "0.0.22", "config": { "logRetentionHours": hours } });
    let world: World = World::with(cluster(&spec)).await;
    world.fleet.create("adopted", 1);
    world.fleet.publish("adopted", 0, 25, Some(1));
    world.apply(adopting("adopted"));
    world.apply(topic_of_x("inheriting", &json!({})));
    for (name, ms) in [("own", 24 * HOUR), ("unlimited", FOREVER)] {
        world.apply(topic_of_x(
            name,
            &json!({ "config": { "retentionMs": ms } }),
        ));
    }
    world.settle().await.unwrap();
    world
}

#[tokio::test(start_paused = true)]
async fn each_topic_without_a_retention_gets_the_one_that_the_operator_applies() {
    for hours in [1, 8760] {
        let world = with_topics(hours).await;
        let expected = [("adopted", FOREVER), ("inheriting", hours * HOUR)];
        for (name, ms) in expected {
            let status = world.status(TOPICS, name);
            assert_eq!(status["config"]["retention.ms"], ms.to_string());
        }
        assert_writes(objects(&world), &expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outdated_status_or_a_pending_edit_shortens_no_retention() {
    let world = with_topics(8760).await;
    let expected = [("adopted", FOREVER), ("inheriting", 8760 * HOUR)];
    // A restarted broker reports its own default, and a topic that no broker has reported has no status.
    let restarted = json!({ "config": { "retention.ms": WEEK.to_string() } });
    for status in [restarted, Value::Null] {
        let mut objects = objects(&world);
        for (name, _) in expected {
            edit(
                &mut objects,
                "RivvenTopic",
                name,
                &json!({ "status": status }),
            );
        }
        assert_writes(objects, &expected);
    }

    let mut objects = objects(&world);
    // `kubectl replace` removes the annotations until the operator writes them again.
    let replaced = json!({ "metadata": { "annotations": null } });
    edit(&mut objects, "RivvenTopic", "adopted", &replaced);
    let shorter = json!({ "spec": { "config": { "logRetentionHours": 1 } } });
    edit(&mut objects, "RivvenCluster", "x", &shorter);
    objects.push(adopting("waiting"));
    objects.push(topic_of_x(
        "without-cluster",
        &json!({ "clusterRef": { "name": "gone" } }),
    ));
    let unknown = [("waiting", FOREVER), ("without-cluster", FOREVER)];
    assert_writes(objects, &[expected, unknown].concat());
}

#[test]
fn a_topic_of_an_older_cluster_keeps_its_stored_retention_or_gets_at_least_seven_days() {
    // Its cluster has a retention of one hour.
    let mut objects = stored("short-limits");
    assert_writes(objects.clone(), &[]);
    let inheriting = json!({ "spec": { "config": { "retentionMs": null } }, "status": null });
    edit(&mut objects, "RivvenTopic", "orders", &inheriting);
    assert_writes(objects, &[("orders", WEEK)]);
}
