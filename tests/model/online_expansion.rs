//! The volume of a released broker grows while it serves, unless the storage driver needs a stop.

use rivven_sim::VolumeBehaviour::{self, AttachedOnly, DetachedOnly, Failing, Offline, Stuck};
use serde_json::json;

use crate::full_disk::{GIB, fill, minutes_later};
use crate::one_broker::{close_windows, restart_operator, running, unguarded};
use crate::support::{
    TOPICS, World, assert_message, assert_phase, assert_reason, changed, grown, pods, status,
    topic_of_x,
};

async fn expand(world: &World, driver: VolumeBehaviour) {
    world.sim.volumes(driver);
    changed(world, json!({ "storage": { "size": "2Gi" } })).await;
}

#[tokio::test(start_paused = true)]
async fn an_expansion_with_a_passing_error_needs_no_window_and_disturbs_no_topic() {
    let world = running().await;
    close_windows(&world).await;
    world
        .apply_and_settle(topic_of_x("orders", &json!({})))
        .await;
    let before = (pods(&world), world.get(TOPICS, "orders"));
    expand(&world, Failing).await;
    assert_reason(&status(&world), "VolumeResizeFailed");
    world.sim.volumes(AttachedOnly);
    grown(&world, "2Gi").await;
    assert_eq!((pods(&world), world.get(TOPICS, "orders")), before);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_expansion_stops_the_broker_outside_the_window_once_the_disk_is_full() {
    for (driver, phase, reason) in [
        (Offline, "Scaling", "OutsideMaintenanceWindow"),
        (DetachedOnly, "Degraded", "VolumeResizeFailed"),
    ] {
        let world = running().await;
        close_windows(&world).await;
        let before = pods(&world);
        expand(&world, driver).await;
        minutes_later(&world, 15).await;
        assert_phase(&status(&world), phase, reason);
        assert_message(&status(&world), "a detached volume");
        assert_eq!(pods(&world), before);
        fill(&world, GIB);
        world.pass(100).await;
        assert_reason(&status(&world), "AsWanted");
        assert_eq!(status(&world)["storage"], "2Gi");
    }
}

#[tokio::test(start_paused = true)]
async fn the_broker_returns_after_one_useless_stop_even_with_a_full_disk() {
    let mut world = running().await;
    fill(&world, GIB);
    expand(&world, Failing).await;
    minutes_later(&world, 15).await;
    assert!(pods(&world).is_empty());
    minutes_later(&world, 15).await;
    restart_operator(&mut world).await;
    assert_eq!(status(&world)["ready"], "1/1");
    let before = pods(&world);
    minutes_later(&world, 60).await;
    world.sim.volumes(AttachedOnly);
    grown(&world, "2Gi").await;
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_slow_expansion_is_reported_and_does_not_count_toward_the_stop() {
    let world = running().await;
    let before = pods(&world);
    expand(&world, Stuck).await;
    minutes_later(&world, 20).await;
    assert_message(&status(&world), "overdue");
    world.sim.volumes(Offline);
    world.pass(70).await;
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn an_error_that_the_resizer_has_overcome_keeps_no_broker_stopped() {
    let world = unguarded().await;
    expand(&world, Failing).await;
    assert!(pods(&world).is_empty());
    world.sim.volumes(DetachedOnly);
    world.pass(30).await;
    assert_reason(&status(&world), "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn an_error_stops_no_broker_that_takes_records_and_the_advised_stop_ends_on_request() {
    for (driver, size) in [(DetachedOnly, "2Gi"), (Failing, "1Gi")] {
        let world = running().await;
        let before = pods(&world);
        expand(&world, driver).await;
        minutes_later(&world, 60).await;
        assert_message(&status(&world), "set spec.stopped");
        assert_eq!(pods(&world), before);
        changed(&world, json!({ "stopped": true })).await;
        changed(&world, json!({ "stopped": false })).await;
        assert_eq!(status(&world)["ready"], "1/1");
        assert_eq!(status(&world)["storage"], size);
    }
}
