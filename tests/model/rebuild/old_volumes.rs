//! An old volume comes back after the cluster has run on an empty one.

use rivven_fsm::cluster::canary;
use serde_json::json;

use super::CLAIM;
use crate::one_broker::{lose_volume, message, reports, running};
use crate::support::{
    CLAIMS, CLUSTERS, TOPICS, World, assert_condition, assert_message, change, changed, condition,
    released, start_with_new_claim, status, topic_of_x, until,
};

const NAMES: [&str; 2] = ["grown", "recreated"];
const RECORDS: u64 = 5;

/// Returns a cluster with records in two partitions of each topic, and the uid of its claim.
async fn with_records() -> (World, String) {
    let world = running().await;
    for name in NAMES {
        world.fleet.create(name, 2);
        (0..2).for_each(|partition| world.fleet.publish(name, partition, RECORDS, None));
    }
    let claim = world.uid(CLAIMS, CLAIM);
    // `publish` writes to the first volume that has the topic, and uids sort before this name.
    let kept = format!("volume of {claim}");
    world.fleet.carry(&claim, &kept);
    (world, kept)
}

/// Grows one topic, and creates another over the records of a deleted one.
async fn use_interim_volume(world: &World) {
    let topic = |name, partitions: u32| {
        topic_of_x(
            name,
            &json!({ "partitions": partitions, "deleteOnRemove": true }),
        )
    };
    // With a proxy that saves deletions, the operator would look for no leftovers.
    world.edit("pods", "rivven-x-0", |it| {
        let annotations = it["metadata"]["annotations"].as_object_mut().unwrap();
        assert!(annotations.remove("rivven.io/disk-guard").is_some());
    });
    world.apply(topic("grown", 1));
    world.apply_and_settle(topic("recreated", 2)).await;
    world.fleet.publish("recreated", 0, 1, None);
    world.delete(TOPICS, "recreated");
    world.apply_and_settle(topic("grown", 2)).await;
    world.apply_and_settle(topic("recreated", 2)).await;
    for (name, annotation) in [
        ("grown", "rivven.io/topic-grown-from"),
        ("recreated", "rivven.io/topic-made-at"),
    ] {
        let found = world.get(TOPICS, name)["metadata"]["annotations"].take();
        assert!(found[annotation].is_string(), "{name}: {found}");
    }
    assert_eq!(world.fleet.stored("recreated", 0), 0);
}

/// Gives the broker the `old` volume: with a new claim, or else by replacing the files of its own.
async fn bring_back(world: &World, old: &str, has_new_claim: bool) {
    if has_new_claim {
        start_with_new_claim(world).await;
    } else {
        changed(world, json!({ "stopped": true })).await;
        change(world, &json!({ "stopped": false }));
    }
    world.fleet.carry(old, &world.uid(CLAIMS, CLAIM));
}

async fn assert_all_records_stay(world: &World) {
    reports(world, "AsWanted").await;
    // The operator looks for leftovers once in each container.
    world.sim.restart_containers("default", "rivven-x-0");
    world.pass(30).await;
    let stored = NAMES.map(|name| [0, 1].map(|it| world.fleet.stored(name, it) as u64));
    assert_eq!(stored, [[RECORDS; 2]; 2]);
    assert_eq!(NAMES.map(|name| world.phase(TOPICS, name)), ["Ready"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_outlived_its_namespace_is_named_and_keeps_its_records() {
    for has_new_claim in [true, false] {
        let (world, old) = with_records().await;
        let earlier = canary::topic(&world.uid(CLUSTERS, "x"));
        world.delete(CLUSTERS, "x");
        until(&world, "no broker", |_| world.list(CLUSTERS).is_empty()).await;
        world.delete(CLAIMS, CLAIM);
        world.settle().await.unwrap();
        world.apply_and_settle(released()).await;
        use_interim_volume(&world).await;

        bring_back(&world, &old, has_new_claim).await;
        reports(&world, "RecordsGone").await;
        let said = message(&world);
        // The finding stays while no broker can be asked.
        changed(&world, json!({ "stopped": true })).await;
        let present = condition(&status(&world), "RecordsPresent");
        changed(&world, json!({ "stopped": false })).await;
        world.confirm(CLUSTERS, "x", "RecordsGone");
        assert_all_records_stay(&world).await;

        assert!(said.contains(&earlier) && !said.contains("gone"), "{said}");
        assert!(
            said.contains("--overwrite rivven.io/confirm-loss=loss-"),
            "{said}"
        );
        assert_condition(&present, "False", "RecordsGone");
        assert_message(&present, &earlier);
    }
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_returns_after_its_loss_was_confirmed_keeps_its_records() {
    let (world, old) = with_records().await;
    lose_volume(&world, 0);
    super::confirm_empty_start(&world).await;
    use_interim_volume(&world).await;
    bring_back(&world, &old, true).await;
    // The records of the interim volume are missing now.
    reports(&world, "RecordsGone").await;
    assert_message(&status(&world), "an earlier volume of this cluster");
    world.confirm(CLUSTERS, "x", "RecordsGone");
    assert_all_records_stay(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_of_the_volume_from_before_an_empty_start_reports_no_loss() {
    let (world, old) = with_records().await;
    lose_volume(&world, 0);
    super::confirm_empty_start(&world).await;
    use_interim_volume(&world).await;
    let record = json!({
        "cluster": world.uid(CLUSTERS, "x"), "request": { "volume": "old" }, "switched": true,
    });
    world.annotate(
        CLUSTERS,
        "x",
        "rivven.io/recovery",
        Some(&record.to_string()),
    );
    bring_back(&world, &old, true).await;
    world.pass(30).await;
    world.annotate(CLUSTERS, "x", "rivven.io/recovery", Some(""));
    assert_all_records_stay(&world).await;
    assert_eq!(
        world.warnings("RecordsGone") + world.warnings("RecordsLost"),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn an_adoption_inherits_the_canary_of_an_empty_start() {
    let world = running().await;
    lose_volume(&world, 0);
    super::confirm_empty_start(&world).await;
    let mut restored = released();
    restored["metadata"]["annotations"] =
        world.get(CLUSTERS, "x")["metadata"]["annotations"].take();
    restored["metadata"]["annotations"]["rivven.io/adopt-volumes"] = json!("true");
    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    world.apply(restored);
    reports(&world, "AsWanted").await;
    assert_eq!(world.warnings("RecordsGone"), 0);
}
