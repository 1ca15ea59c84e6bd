//! A full disk is a pause, and an I/O error replaces the pod once. The status says what helps, also for
//! compaction.

use std::time::Duration;

use rivven_sim::Verb;
use serde_json::{Value, json};

use crate::one_broker::{close_windows, message, reports, restart_operator, running};
use crate::support::{
    TOPICS, World, assert_message, assert_phase, change, changed, condition, grown, pods,
    restarted, status, topic_of_x, until,
};

pub const GIB: u64 = 1 << 30;

pub fn fill(world: &World, bytes: u64) {
    world.fleet.proxy().disk.lock().unwrap().used = Some(bytes);
}

/// Moves the clock, and waits for the operator's next poll.
pub async fn minutes_later(world: &World, minutes: u64) {
    world.sim.advance(Duration::from_mins(minutes));
    world.pass(70).await;
}

fn fail_write(world: &World) {
    world.fleet.proxy().disk.lock().unwrap().failed_pod = Some(world.uid("pods", "rivven-x-0"));
}

async fn assert_retention_works(world: &World) {
    world
        .apply_and_settle(topic_of_x(
            "orders",
            &json!({ "config": { "retentionMs": 1000 } }),
        ))
        .await;
    assert_eq!(world.phase(TOPICS, "orders"), "Ready");
    world.fleet.publish("orders", 0, 30, None);
    minutes_later(world, 20).await;
    minutes_later(world, 20).await;
    until(world, "records expire", |_| {
        world.fleet.read("orders", 0).0.is_empty()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_lifts_no_window_lets_records_expire_and_ends_without_a_restart() {
    let world = running().await;
    close_windows(&world).await;
    let before = pods(&world);
    changed(&world, json!({ "config": { "logLevel": "debug" } })).await;
    fill(&world, GIB);
    reports(&world, "WritesRefused").await;
    assert_message(&status(&world), "the disk of broker 0 is full");
    assert_eq!(
        condition(&status(&world), "Ready")["reason"],
        "WritesRefused"
    );
    assert_retention_works(&world).await;
    fill(&world, 0);
    world.pass(15).await;
    assert_phase(&status(&world), "Upgrading", "OutsideMaintenanceWindow");
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_grows_below_its_threshold_and_during_the_cooldown() {
    let world = running().await;
    let before = pods(&world);
    change(
        &world,
        &json!({ "storage": { "autoExpand": { "atPercent": 95, "max": "99Gi" } } }),
    );
    fill(&world, GIB / 100 * 94);
    grown(&world, "11Gi").await;
    fill(&world, 11 * GIB / 100 * 97);
    minutes_later(&world, 60).await;
    assert_eq!(status(&world)["storage"], "11Gi");
    fill(&world, 11 * GIB);
    grown(&world, "21Gi").await;
    world.pass(70).await;
    assert_eq!(status(&world)["storage"], "21Gi");
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn after_an_io_error_the_pod_is_replaced_when_there_is_space_and_no_pause() {
    let world = running().await;
    close_windows(&world).await;
    let before = pods(&world);
    fill(&world, GIB);
    fail_write(&world);
    reports(&world, "WritesRefused").await;
    assert_retention_works(&world).await;
    changed(&world, json!({ "paused": true })).await;
    fill(&world, 0);
    world.pass(70).await;
    assert_eq!(pods(&world), before);
    change(&world, &json!({ "paused": false }));
    restarted(&world, &before).await;
}

#[tokio::test(start_paused = true)]
async fn a_replacement_that_fails_too_is_left_to_a_person() {
    let mut world = running().await;
    // The second error is a new incident.
    for _ in 0..2 {
        minutes_later(&world, 10).await;
        let before = pods(&world);
        fail_write(&world);
        restarted(&world, &before).await;
    }
    let before = pods(&world);
    fail_write(&world);
    restart_operator(&mut world).await;
    minutes_later(&world, 60).await;
    assert_message(&status(&world), "a new pod has not helped");
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn usage_from_the_proxy_reaches_the_metrics_and_causes_no_request_while_idle() {
    for (shared, swing) in [(None, GIB / 100), (Some(3 * GIB), GIB / 4)] {
        let world = running().await;
        world.fleet.proxy().disk.lock().unwrap().shared = shared;
        fill(&world, GIB / 2);
        world.pass(70).await;
        let requests = || world.log().only(|it| it.verb != Verb::Watch).lines();
        let before = requests();
        for used in [GIB / 2 - swing, GIB / 2 + swing] {
            fill(&world, used);
            world.pass(70).await;
            let line =
                format!(r#"volume_used_bytes{{namespace="default",name="x",broker="0"}} {used}"#);
            assert!(world.scrape().contains(&line), "{line}");
        }
        assert_eq!(requests(), before);
    }
}

async fn report_contents(world: &World, contents: Value) -> String {
    world.fleet.proxy().disk.lock().unwrap().contents = contents;
    world.pass(70).await;
    message(world)
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_names_its_largest_topics_and_only_what_makes_room() {
    let world = running().await;
    fill(&world, GIB);
    let with = async |mut topic: Value| {
        topic["topic"] = json!("orders");
        topic["bytes"] = json!(GIB / 2 + 5);
        report_contents(&world, json!({ "largest": [topic] })).await
    };
    let closed = json!({ "closedBytes": GIB / 2 });
    for (topic, end) in [
        (
            closed.clone(),
            "topic orders in a RivvenTopic, which deletes its oldest records",
        ),
        (json!({ "closableBytes": GIB / 2 }), "then names a restart"),
        (
            json!({ "closedBytes": GIB / 2, "deleted": true }),
            "frees its deleted records",
        ),
        (
            json!({ "closedBytes": GIB / 2, "compacted": true }),
            "raise storage.size",
        ),
        (json!({}), "raise storage.size"),
    ] {
        let message = with(topic).await;
        assert!(
            message.contains("orders (512Mi") && message.ends_with(end),
            "{message}"
        );
    }

    report_contents(&world, json!({ "restartMakesRoom": true })).await;
    assert_message(&status(&world), "kubectl rivven restart x -n default --now");

    change(&world, &json!({ "storage": { "deleteExpired": "Never" } }));
    with(closed).await;
    assert_message(&status(&world), "or set storage.deleteExpired");

    world.fleet.proxy().disk.lock().unwrap().shared = Some(9 * GIB);
    fill(&world, 9 * GIB);
    let message = with(json!({})).await;
    assert!(
        message.ends_with("the node's disk") && !message.contains("storage.size"),
        "{message}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_segment_size_is_compared_with_the_real_partitions() {
    let world = running().await;
    changed(&world, json!({ "config": { "logSegmentBytes": GIB / 32 } })).await;
    for (partitions, reason) in [(16, "AsWanted"), (17, "SegmentsTooLarge")] {
        report_contents(&world, json!({ "partitions": partitions })).await;
        assert_eq!(
            condition(&status(&world), "RetentionEnforced")["reason"],
            reason
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_of_compaction_names_the_topic_and_its_remedy_and_restarts_nothing() {
    let world = running().await;
    let before = pods(&world);
    for (cause, is_withheld, remedy) in [
        ("Memory", false, "raise resources.limits.memory to 192Mi"),
        ("Memory", true, "raise resources.limits.memory to 192Mi"),
        ("Space", true, "raise storage.size, so that 256Mi are free"),
        ("AbandonedCopy", true, "kubectl rivven restart x -n default"),
    ] {
        let report = async |bytes: u64| {
            world.fleet.proxy().disk.lock().unwrap().limited = vec![json!({
                "topic": "prices", "cause": cause, "withheld": is_withheld,
                "neededMemoryBytes": bytes, "neededFreeBytes": bytes,
            })];
            world.pass(70).await;
            status(&world)
        };
        let reported = report(100 << 20).await;
        assert_phase(
            &reported,
            "Ready",
            if is_withheld {
                "CompactionWithheld"
            } else {
                "AsWanted"
            },
        );
        assert_message(&reported, remedy);
        assert_message(&condition(&reported, "CompactionSafe"), "topic prices");
        assert_eq!(report(110 << 20).await, reported);
    }
    assert_eq!(pods(&world), before);
}
