//! A topic says when its records expire, and which settings of its cluster it does not inherit.

use serde_json::{Value, json};

use crate::support::{
    EVENTS, TOPICS, World, assert_message, assert_phase, changed, cluster, text, topic_of_x,
};

async fn keeping_records_for_a_year() -> World {
    World::with(cluster(&json!({
        "replicas": 1,
        "version": "0.0.22",
        "storage": { "deleteExpired": "AllTopics" },
        "config": { "logRetentionHours": 8760 },
    })))
    .await
}

fn message(world: &World, topic: &str) -> String {
    text(&world.status(TOPICS, topic)["message"])
}

#[tokio::test(start_paused = true)]
async fn a_topic_names_its_retention_and_the_longer_one_that_it_does_not_inherit() {
    let mut world = keeping_records_for_a_year().await;
    let topics = [
        ("plain", json!({}), "are kept for 7 days; "),
        (
            "daily",
            json!({ "retentionMs": 86_400_000 }),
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
        world.apply(topic_of_x(name, &json!({ "config": config })));
    }
    world.settle().await.unwrap();
    for (name, _, kept) in topics {
        let status = world.status(TOPICS, name);
        assert_phase(&status, "Ready", "AsWanted");
        assert_message(&status, &format!("its records {kept}"));
        let names_cluster = message(&world, name).contains("config.logRetentionHours: 8760");
        assert_eq!(names_cluster, name == "plain", "{status}");
    }

    world.restart();
    changed(&world, json!({ "podLabels": { "restart": "now" } })).await;
    let mut events = world.list(EVENTS);
    events.retain(|it| it["type"] == "Warning" && it["reason"] == "SettingIgnored");
    assert!(
        matches!(&events[..], [only] if only["regarding"]["name"] == "plain" && only["series"].is_null()),
        "{events:?}"
    );

    changed(&world, json!({ "storage": { "deleteExpired": null } })).await;
    assert_eq!(
        message(&world, "plain"),
        "topic plain has 1 partition, and its configuration matches the spec"
    );
}

#[tokio::test(start_paused = true)]
async fn the_warnings_of_many_new_topics_are_grouped_on_their_cluster() {
    let world = keeping_records_for_a_year().await;
    for number in 0..15 {
        world.apply(topic_of_x(&format!("topic-{number}"), &json!({})));
    }
    world.settle().await.unwrap();
    let mut events = world.list(EVENTS);
    events.retain(|it| it["type"] == "Warning" && it["reason"] == "SettingIgnored");
    let is_on_cluster = |it: &&Value| it["regarding"]["kind"] == "RivvenCluster";
    let grouped = events.iter().find(is_on_cluster).unwrap();
    assert_eq!(grouped["series"]["count"], 15);
    assert_eq!(events.len(), 11);
}
