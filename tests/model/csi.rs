//! Expansion with a driver that rounds sizes up, and needs the kubelet to grow the file system.

use rivven_sim::Driver::{
    self, NeedsNewMount, NodeFails, NodeFailsInEvents, NodeRefuses, PoolIsFull, Works,
};
use rivven_sim::VolumeBehaviour::Csi;
use serde_json::{Value, json};

use crate::full_disk::{GIB, fill, minutes_later};
use crate::one_broker::{message, running, unguarded};
use crate::support::{
    CLAIMS, CLUSTERS, SETS, World, assert_message, assert_phase, assert_reason, change, changed,
    cluster, grown, pods, restarted, status,
};

async fn expand(world: &World, driver: Driver) {
    world.sim.volumes(Csi(driver));
    change(world, &json!({ "storage": { "size": "2Gi" } }));
    world.pass(30).await;
}

fn allowed_evictions(world: &World) -> Vec<Value> {
    world.each("poddisruptionbudgets.policy", "/spec/maxUnavailable")
}

fn requests(world: &World) -> Vec<Value> {
    world.each(CLAIMS, "/spec/resources/requests/storage")
}

#[tokio::test(start_paused = true)]
async fn a_rounded_volume_grows_only_when_it_must_and_then_at_once() {
    let mut world: World = World::new(1);
    world.sim.volumes(Csi(Works));
    world.start(|_| {});
    let storage = json!({ "size": "1G", "autoExpand": { "max": "4Gi" } });
    world
        .apply_and_settle(cluster(
            &json!({ "replicas": 1, "version": "0.0.22", "storage": storage }),
        ))
        .await;
    assert_eq!(requests(&world), ["1G"]);
    change(&world, &json!({ "storage": { "size": "1500Mi" } }));
    world.pass(20).await;
    assert_eq!(status(&world)["storage"], "1500Mi");
    fill(&world, 2 * GIB);
    grown(&world, "4Gi").await;
    let to_pod = world.log().writes().only(|it| it.key.name == "rivven-x-0");
    assert_eq!(to_pod.0.len(), 2, "one for each expansion");
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_node_holds_the_rollout_and_the_stop_for_a_full_disk() {
    for driver in [NodeFails, NodeFailsInEvents] {
        let mut world = running().await;
        let before = pods(&world);
        change(&world, &json!({ "config": { "logLevel": "debug" } }));
        expand(&world, driver).await;
        assert_phase(&status(&world), "Degraded", "VolumeResizeFailed");
        fill(&world, GIB);
        // The new operator has read no Event when the stop is due.
        world.restart();
        minutes_later(&world, 20).await;
        assert_eq!(pods(&world), before);
        assert_message(&status(&world), "code = Internal");
        assert!(!message(&world).contains("spec.stopped"));
        assert_eq!(allowed_evictions(&world), [0]);
        world.sim.volumes(Csi(Works));
        restarted(&world, &before).await;
        assert_eq!(allowed_evictions(&world), [1]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_retries_of_the_kubelet_cause_no_write_and_the_owner_can_still_restart() {
    let world = running().await;
    let before = pods(&world);
    expand(&world, NodeRefuses).await;
    assert_reason(&status(&world), "VolumeResizeFailed");
    let writes = world.log().writes().0.len();
    world.pass(20).await;
    assert_eq!(world.log().writes().0.len(), writes);
    for (enabled, budgets) in [(false, vec![]), (true, vec![0])] {
        change(
            &world,
            &json!({ "podDisruptionBudget": { "enabled": enabled } }),
        );
        world.pass(5).await;
        assert_eq!(allowed_evictions(&world), budgets);
    }
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("1"));
    world.pass(15).await;
    assert_eq!(pods(&world), before);
    world.annotate(CLUSTERS, "x", "rivven.io/restart-now", Some("1"));
    world.pass(15).await;
    assert_ne!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_file_system_that_needs_a_new_mount_gets_it_after_15_minutes() {
    let world = running().await;
    expand(&world, NeedsNewMount).await;
    assert_message(&status(&world), "kubectl rivven restart");
    minutes_later(&world, 15).await;
    assert_reason(&status(&world), "AsWanted");
    assert_eq!(status(&world)["storage"], "2Gi");
}

#[tokio::test(start_paused = true)]
async fn an_error_that_is_only_an_event_is_quoted_for_its_own_expansion() {
    let world = running().await;
    expand(&world, PoolIsFull).await;
    minutes_later(&world, 20).await;
    assert_phase(&status(&world), "Degraded", "VolumeResizeFailed");
    assert_message(&status(&world), "no free space");
    world.sim.volumes(Csi(Works));
    grown(&world, "2Gi").await;
    world.sim.volumes(rivven_sim::VolumeBehaviour::Stuck);
    change(&world, &json!({ "storage": { "size": "3Gi" } }));
    world.pass(30).await;
    assert_reason(&status(&world), "VolumesGrowing");
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_the_proxy_keeps_a_pod_so_that_its_node_can_retry() {
    let world = unguarded().await;
    expand(&world, NodeFails).await;
    world.pass(30).await;
    assert_message(&status(&world), "code = Internal");
    assert_eq!(pods(&world).len(), 1);
    world.sim.volumes(Csi(Works));
    grown(&world, "2Gi").await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_cluster_raises_its_claim_and_reports_the_result() {
    let world = running().await;
    let set = world.uid(SETS, "rivven-x");
    change(&world, &json!({ "stopped": true }));
    for (driver, result) in [
        (PoolIsFull, "no free space"),
        (Works, "grows at the next start"),
    ] {
        expand(&world, driver).await;
        assert_eq!(requests(&world), ["2Gi"]);
        assert_phase(&status(&world), "Pending", "Stopped");
        assert_message(&status(&world), result);
        assert!(pods(&world).is_empty());
    }
    let before = world.log().0.len();
    world.pass(70).await;
    assert_eq!(world.log().0.len(), before);
    assert_eq!(world.uid(SETS, "rivven-x"), set);
    changed(&world, json!({ "stopped": false })).await;
    grown(&world, "2Gi").await;
    assert_eq!(world.uid(SETS, "rivven-x"), set);
}
