//! What a topic inherits from its cluster, and that no default deletes the records of an adopted or a kept topic.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::broker::{Topic, defaults};
use crate::support::{
    CLUSTERS, TOPICS, World, assert_message, assert_phase, assert_reason, changed, cluster,
    condition, over, status, topic_of_x,
};

const HOUR: i64 = 3_600_000;

async fn with(spec: Value) -> World {
    World::with(cluster(&over(json!({ "version": "0.0.22" }), &spec))).await
}

async fn pass(world: &World, hours: u64) {
    world.sim.advance(Duration::from_hours(hours));
    for _ in 0..4 {
        world.settle().await.unwrap();
    }
}

fn records(world: &World, topic: &str) -> usize {
    world.fleet.read(topic, 0).0.len()
}

fn adopting(name: &str, spec: &Value) -> Value {
    let mut topic = topic_of_x(name, &over(json!({ "partitions": null }), spec));
    topic["metadata"]["annotations"] = json!({ "rivven.io/adopt": "true" });
    topic
}

#[tokio::test(start_paused = true)]
async fn a_topic_takes_its_partitions_once_and_follows_the_retention_by_age() {
    let config =
        json!({ "logRetentionHours": 8760, "logRetentionBytes": 1 << 30, "defaultPartitions": 6 });
    let world = with(json!({ "config": config })).await;
    let topics = [
        ("plain", json!({}), "are kept for 365 days"),
        (
            "daily",
            json!({ "retentionMs": 24 * HOUR }),
            "are kept for 24 hours",
        ),
        (
            "sized",
            json!({ "retentionMs": -1, "retentionBytes": 1 << 30 }),
            "are kept up to 1Gi per partition",
        ),
        (
            "compacted",
            json!({ "cleanupPolicy": "compact" }),
            "do not expire",
        ),
    ];
    for (name, config, _) in &topics {
        world.apply(topic_of_x(
            name,
            &json!({ "partitions": null, "config": config }),
        ));
    }
    world.settle().await.unwrap();
    for (name, _, kept) in topics {
        let status = world.status(TOPICS, name);
        assert_phase(&status, "Ready", "AsWanted");
        assert_message(&status, &format!("its records {kept}"));
        assert_eq!(status["partitions"], 6);
    }
    assert_eq!(
        world.status(TOPICS, "plain")["config"]["retention.bytes"],
        "-1"
    );

    changed(
        &world,
        json!({ "config": { "logRetentionHours": 48, "defaultPartitions": 9 } }),
    )
    .await;
    pass(&world, 0).await;
    assert_message(&world.status(TOPICS, "plain"), "has 6 partitions");
    assert_message(&world.status(TOPICS, "plain"), "are kept for 2 days");

    // A client deletes the topic, and the first attempts to create it again fail.
    world.fleet.refuse("plain", true);
    world.fleet.lose("plain");
    world.pass(60).await;
    world.fleet.refuse("plain", false);
    world.pass(120).await;
    assert_eq!(world.fleet.topics()["plain"].partitions, 6);
}

#[tokio::test(start_paused = true)]
async fn a_longer_retention_of_the_cluster_counts_although_its_edit_is_refused() {
    let world = with(json!({ "config": { "logRetentionHours": 1 } })).await;
    world
        .apply_and_settle(topic_of_x("orders", &json!({})))
        .await;
    world.fleet.publish("orders", 0, 25, None);
    pass(&world, 2).await;
    assert_eq!(records(&world, "orders"), 0);

    changed(
        &world,
        json!({ "replicas": 3, "config": { "logRetentionHours": 100 } }),
    )
    .await;
    assert_eq!(
        condition(&status(&world), "SpecAccepted")["status"],
        "False"
    );
    world.fleet.publish("orders", 0, 25, None);
    pass(&world, 2).await;
    assert_eq!(records(&world, "orders"), 25);
}

#[tokio::test(start_paused = true)]
async fn an_adopted_topic_keeps_its_partitions_and_its_records_until_it_has_a_retention() {
    let world = with(json!({ "storage": { "deleteExpired": "ManagedTopics" } })).await;
    world.fleet.create("orders", 2);
    world.fleet.publish("orders", 0, 25, Some(1));
    world.apply_and_settle(adopting("orders", &json!({}))).await;
    pass(&world, 1).await;
    let status = world.status(TOPICS, "orders");
    assert_phase(&status, "Ready", "AsWanted");
    assert_message(&status, "set config.retentionMs");
    assert_eq!(
        (records(&world, "orders"), &status["partitions"]),
        (25, &json!(2))
    );

    world.change(
        "RivvenTopic",
        "orders",
        &json!({ "config": { "retentionMs": HOUR } }),
    );
    pass(&world, 0).await;
    pass(&world, 1).await;
    assert_eq!(records(&world, "orders"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_renamed_object_does_not_inherit_where_the_earlier_one_had_its_own_retention() {
    let world = with(json!({})).await;
    world
        .apply_and_settle(topic_of_x(
            "orders",
            &json!({ "config": { "retentionMs": -1 } }),
        ))
        .await;
    world.fleet.publish("orders", 0, 25, Some(1));
    world
        .apply_and_settle(topic_of_x("renamed", &json!({ "topicName": "orders" })))
        .await;
    world.delete(TOPICS, "orders");
    pass(&world, 0).await;
    pass(&world, 1).await;
    assert_message(&world.status(TOPICS, "renamed"), "set config.retentionMs");
    assert_eq!(records(&world, "orders"), 25);
}

#[tokio::test(start_paused = true)]
async fn a_compacted_topic_is_adopted_only_with_a_cleanup_policy() {
    let world = with(json!({})).await;
    let mut config = defaults();
    config.insert("cleanup.policy".to_owned(), "compact".to_owned());
    world.fleet.put(
        "data-rivven-x-0",
        "balances",
        Topic {
            partitions: 1,
            config,
        },
    );
    world
        .apply_and_settle(adopting("balances", &json!({})))
        .await;
    let status = world.status(TOPICS, "balances");
    assert_reason(&status, "TopicExists");
    assert_message(&status, "needs config.cleanupPolicy");
    assert_eq!(
        world.fleet.topics()["balances"].config["cleanup.policy"],
        "compact"
    );

    world.change(
        "RivvenTopic",
        "balances",
        &json!({ "config": { "cleanupPolicy": "compact" } }),
    );
    world.settle().await.unwrap();
    assert_phase(&world.status(TOPICS, "balances"), "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn a_kept_topic_does_not_fall_under_the_shorter_limits_of_its_cluster() {
    let config = json!({ "logRetentionHours": 1, "logRetentionBytes": 2000 });
    let world =
        with(json!({ "storage": { "deleteExpired": "AllTopics" }, "config": config })).await;
    let spec = json!({ "config": { "retentionMs": 100 * HOUR } });
    world.apply_and_settle(topic_of_x("kept", &spec)).await;
    world.fleet.create("other", 1);
    for topic in ["kept", "other"] {
        world.fleet.publish(topic, 0, 50, None);
    }
    world.delete(TOPICS, "kept");
    pass(&world, 0).await;
    pass(&world, 2).await;
    assert_eq!((records(&world, "kept"), records(&world, "other")), (50, 0));
    pass(&world, 110).await;
    assert_eq!(records(&world, "kept"), 0, "its own limit still applies");

    world
        .apply_and_settle(adopting("kept", &json!({ "deleteOnRemove": true })))
        .await;
    world.delete(TOPICS, "kept");
    world.settle().await.unwrap();
    assert!(world.get(CLUSTERS, "x")["metadata"]["annotations"]["rivven.io/kept-topics"].is_null());
}

#[tokio::test(start_paused = true)]
async fn the_proxy_learns_which_topics_have_an_object_unless_it_is_too_old() {
    for is_old in [false, true] {
        let world: World = World::started();
        *world.fleet.proxy().is_old.lock().unwrap() = is_old;
        world.apply(cluster(&json!({})));
        world.apply(topic_of_x("orders", &json!({})));
        world
            .apply_and_settle(topic_of_x("renamed", &json!({ "topicName": "events" })))
            .await;
        world.fleet.create("other", 1);
        world.pass(100).await;
        let list = world.fleet.proxy().managed_topics.lock().unwrap().clone();
        assert_eq!(list.as_deref(), (!is_old).then_some("events,orders"));
    }
}
