//! The defaults of a new cluster, and the clusters that do not get them.

use std::time::Duration;

use serde_json::{Value, json};

use crate::generations::{ALONE, upgraded};
use crate::restore::{restored, restores_end, written};
use crate::support::{
    CLUSTERS, EVENTS, TOPICS, World, assert_condition, assert_message, assert_phase, changed,
    cluster, condition, grown, items, pods, replace, status, topic_of_x,
};

async fn pass(world: &World, hours: u64) {
    world.sim.advance(Duration::from_hours(hours));
    for _ in 0..4 {
        world.settle().await.unwrap();
    }
}

fn segment_bytes(world: &World) -> Value {
    let pod = world.get("pods", "rivven-x-0");
    let mut env = items(&pod["spec"]["containers"][0]["env"]);
    env.find(|it| it["name"] == "RIVVEN_MAX_SEGMENT_SIZE")
        .unwrap()["value"]
        .clone()
}

/// Returns how many of 25 records are left after their retention of an hour.
async fn records_after_retention(world: &World, topic: &str) -> usize {
    let spec = json!({ "config": { "retentionMs": 3_600_000 } });
    world.apply_and_settle(topic_of_x(topic, &spec)).await;
    world.fleet.publish(topic, 0, 25, None);
    pass(world, 0).await;
    // After a jump of the clock, a check can still see the broker's earlier time.
    pass(world, 2).await;
    pass(world, 2).await;
    world.fleet.read(topic, 0).0.len()
}

/// Asserts that records expire only once somebody has asked for that, and that the status says so.
async fn assert_keeps_records_by_default(world: &World) {
    assert_eq!(records_after_retention(world, "kept").await, 25);
    let reported = condition(&status(world), "RetentionEnforced");
    assert_condition(&reported, "False", "NothingExpires");
    assert_message(&reported, "set storage.deleteExpired");
    changed(
        world,
        json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
    )
    .await;
    assert_eq!(records_after_retention(world, "expiring").await, 0);
}

#[tokio::test(start_paused = true)]
async fn an_empty_spec_runs_without_a_warning_and_deletes_expired_records() {
    let world: World = World::with(cluster(&json!({}))).await;
    world
        .apply_and_settle(topic_of_x("orders", &json!({ "partitions": null })))
        .await;
    world.fleet.publish("orders", 0, 25, None);
    pass(&world, 167).await;
    assert_eq!(world.fleet.read("orders", 0).0.len(), 25);
    pass(&world, 12).await;
    assert_eq!(world.fleet.read("orders", 0).0.len(), 0);

    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_phase(&world.status(TOPICS, "orders"), "Ready", "AsWanted");
    assert_condition(
        &condition(&status(&world), "RetentionEnforced"),
        "True",
        "AsWanted",
    );
    let mut events = world.list(EVENTS);
    events.retain(|it| it["type"] == "Warning");
    assert_eq!(events, Vec::<Value>::new());

    changed(&world, json!({ "storage": { "deleteExpired": "Never" } })).await;
    assert_eq!(records_after_retention(&world, "kept").await, 25);
    assert_message(&condition(&status(&world), "RetentionEnforced"), "is Never");
}

#[tokio::test(start_paused = true)]
async fn the_defaults_of_a_new_cluster_outlast_a_larger_volume_and_a_replacement() {
    let world: World = World::with(cluster(&json!({}))).await;
    assert_eq!(segment_bytes(&world), "134217728");
    let before = pods(&world);
    replace(&world, &cluster(&json!({ "storage": { "size": "100Gi" } }))).await;
    grown(&world, "100Gi").await;
    assert_eq!(records_after_retention(&world, "orders").await, 0);
    assert_eq!(
        (segment_bytes(&world), pods(&world)),
        (json!("134217728"), before)
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_proxy_of_a_new_cluster_enforces_message_limits_by_default() {
    let enforces = |world: &World| {
        let pod = world.get("pods", "rivven-x-0");
        pod["spec"]["containers"]
            .to_string()
            .contains("--enforce-max-message-bytes")
    };
    let new: World = World::with(cluster(&json!({}))).await;
    new.apply_and_settle(topic_of_x(
        "orders",
        &json!({ "config": { "maxMessageBytes": 1024 } }),
    ))
    .await;
    assert!(enforces(&new));
    assert!(condition(&new.status(TOPICS, "orders"), "SettingsApplied").is_null());

    let old: World = upgraded(ALONE).await;
    changed(&old, json!({ "config": { "logLevel": "warn" } })).await;
    assert_eq!(
        old.get("pods", "rivven-x-0")["metadata"]["annotations"]["rivven.io/workarounds"],
        "true"
    );
    assert!(!enforces(&old));
    let spec = json!({ "config": { "maxMessageBytes": 1024 } });
    old.apply_and_settle(topic_of_x("limited", &spec)).await;
    let ignored = || condition(&old.status(TOPICS, "limited"), "SettingsApplied");
    assert_message(&ignored(), "sidecars.proxyEnforcesMaxMessageBytes");
    changed(
        &old,
        json!({ "sidecars": { "proxyEnforcesMaxMessageBytes": true } }),
    )
    .await;
    old.pass(30).await;
    assert!(enforces(&old) && ignored().is_null());
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_cluster_keeps_its_records_also_after_it_has_lost_its_finalizer() {
    let world: World = upgraded(ALONE).await;
    let mut file = world.get(CLUSTERS, "x");
    file["metadata"] = json!({ "name": "x", "namespace": "default" });
    replace(&world, &file).await;
    assert_keeps_records_by_default(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_is_new_but_keeps_its_records() {
    let world: World = World::started();
    restores_end(&world.sim, written());
    let mut file = restored("x", "Retain");
    file["spec"]["auth"] = json!({ "enabled": true, "mechanism": "scram" });
    world.apply_and_settle(file).await;
    assert!(world.fleet.proxy().policy(&world.sim).unwrap().0.rules);
    world.confirm(CLUSTERS, "x", "RestoredRecordsKept");
    changed(&world, json!({ "restoreFrom": null })).await;
    assert_keeps_records_by_default(&world).await;
}

#[tokio::test(start_paused = true)]
async fn restore_from_is_reported_as_ignored_only_if_the_cluster_has_started_empty() {
    let is_reported = |world: &World| status(world).to_string().contains("restoreFrom");
    let file = restored("x", "Retain");
    let empty: World = World::with(cluster(&json!({ "version": "0.0.22" }))).await;
    changed(
        &empty,
        json!({ "restoreFrom": file["spec"]["restoreFrom"] }),
    )
    .await;
    assert!(is_reported(&empty), "{:#}", status(&empty));

    let world: World = World::started();
    restores_end(&world.sim, written());
    world.apply_and_settle(file).await;
    world.confirm(CLUSTERS, "x", "RestoredRecordsKept");
    world.settle().await.unwrap();
    assert!(!is_reported(&world), "{:#}", status(&world));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_has_adopted_a_volume_keeps_its_records() {
    let world: World = World::with(cluster(&json!({ "version": "0.0.22" }))).await;
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    let mut file = cluster(&json!({ "version": "0.0.22" }));
    file["metadata"]["annotations"] = json!({ "rivven.io/adopt-volumes": "true" });
    world.apply_and_settle(file).await;
    world.annotate(CLUSTERS, "x", "rivven.io/adopt-volumes", None);
    assert_keeps_records_by_default(&world).await;
}
