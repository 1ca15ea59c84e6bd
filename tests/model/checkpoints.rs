//! The expiry of the checkpoints of CDC sources.

use std::time::Duration;

use serde_json::{Value, json};

use crate::continuous::followed;
use crate::support::broker::Nonsense;
use crate::support::{CLUSTERS, World, change, condition, over, released, until};

const HOUR: i64 = 3_600_000;
const GAP: u64 = 7_000_000;
/// The CRC-32 of `[]`.
const CHECKSUM: u32 = 0x0d4c_bb29;

fn topic(source: &str) -> String {
    format!("rivven-connect-state.{source}.1")
}

/// Adds one record for each of these ages in hours, after an attachment. Each is a checkpoint with `fields`.
fn write(world: &World, source: &str, ages: &[i64], fields: &Value) {
    let (topic, now) = (topic(source), world.sim.now().timestamp_millis());
    world.fleet.create(&topic, 1);
    let publish = |key, value: &Value, age: i64| {
        world
            .fleet
            .publish_json(&topic, key, value, now - age * HOUR)
    };
    let attachment = publish("attachment", &json!([]), ages[0]);
    let usual =
        json!({ "recipes": attachment, "checksums": [0, CHECKSUM, 0], "replay_window_secs": 900 });
    for age in ages {
        publish("checkpoint", &over(usual.clone(), fields), *age);
    }
}

/// Writes five days, whose attachments have the offsets 0, 3, 6, 9 and 12.
fn write_days(world: &World, source: &str, fields: &Value) {
    for day in (0..5).rev() {
        write(world, source, &[day * 24 + 12, day * 24], fields);
    }
}

fn first(world: &World, source: &str) -> u64 {
    world.fleet.read(&topic(source), 0).0[0]
}

fn delete_expired(world: &World) {
    change(
        world,
        &json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
    );
}

#[tokio::test(start_paused = true)]
async fn checkpoints_expire_below_all_that_the_oldest_one_to_keep_needs() {
    let mut cluster = released();
    cluster["spec"]["storage"]["deleteExpired"] = json!("Never");
    let world: World = World::with_ready(cluster).await;
    let cases = [
        ("busy", json!({}), 6),
        ("window", json!({ "replay_window_secs": 72 * 3600 }), 3),
        ("request", json!({ "requests_end": 4 }), 4),
        (
            "baselines",
            json!({ "attachment": 3, "checksums": [CHECKSUM, CHECKSUM, 0] }),
            3,
        ),
        (
            "history",
            json!({ "histories": 3, "checksums": [0, CHECKSUM, CHECKSUM] }),
            3,
        ),
        ("other-attachment", json!({ "checksums": [0, 1, 0] }), 0),
        (
            "no-attachment",
            json!({ "recipes": 4, "checksums": null }),
            0,
        ),
        ("renumbered", json!({ "recipes": u64::MAX }), 0),
        ("earlier-worker", json!({ "replay_window_secs": null }), 0),
        (
            "later-worker",
            json!({ "checksums": [0, CHECKSUM, 0, 0] }),
            0,
        ),
    ];
    for (source, fields, _) in &cases {
        write_days(&world, source, fields);
    }
    for ages in [[900, 899], [800, 799], [1, 0]] {
        write(&world, "rebuilt", &ages, &json!({}));
        world.fleet.skip(&topic("rebuilt"), 0, GAP);
    }
    world.fleet.publish(&topic("rebuilt"), 0, 2, None);
    world.pass(40).await;
    assert_eq!(first(&world, "busy"), 0);

    delete_expired(&world);
    world.pass(40).await;
    for (source, _, expected) in cases {
        assert_eq!(first(&world, source), expected, "{source}");
    }
    assert_eq!(first(&world, "rebuilt"), GAP + 3);

    let writes = world.fleet.writes();
    world.sim.advance(Duration::from_hours(24 * 30));
    world.pass(40).await;
    assert_eq!(world.fleet.writes(), writes, "the sources have stopped");
}

#[tokio::test(start_paused = true)]
async fn checkpoints_wait_for_a_confirmation_a_pause_a_failed_read_and_any_backup() {
    let mut world = followed().await;
    world.resync = Duration::from_secs(8);
    world.restart();
    world.fleet.report("follower", Value::Null);
    world.pass(20).await;
    world.change(
        "RivvenBackup",
        "b",
        &json!({ "topics": { "include": ["orders"] } }),
    );
    world.pass(20).await;
    write_days(&world, "db", &json!({}));
    let stays = async |kind: &str, cause: &str| {
        until(&world, cause, |status| {
            condition(status, kind).to_string().contains(cause)
        })
        .await;
        world.pass(30).await;
        assert_eq!(first(&world, "db"), 0, "{cause}");
    };
    delete_expired(&world);
    stays("ExpiredRecordsSaved", "backup b has saved them").await;

    world.annotate(
        CLUSTERS,
        "x",
        "rivven.io/restored",
        Some("20200101T020000Z"),
    );
    let caught_up = json!({ "recoverableUntil": world.sim.now(), "behindSeconds": 1 });
    world.fleet.report("follower", caught_up);
    stays("RetentionEnforced", "6 records are past").await;

    change(&world, &json!({ "paused": true }));
    world.confirm(CLUSTERS, "x", "RestoredRecordsKept");
    stays("RetentionEnforced", "is paused").await;

    world.fleet.garble("Consume", Nonsense::Refusal);
    change(&world, &json!({ "paused": false }));
    stays("RetentionEnforced", "could not be deleted").await;

    world.fleet.stop_garbling();
    world.pass(30).await;
    assert_eq!(first(&world, "db"), 6);
}
