//! What the few requests of a new cluster must not weaken: its safety checks, and the speed of its status.

use std::time::Duration;

use rivven_sim::Behaviour;
use serde_json::json;
use tokio::time::sleep;

use crate::one_broker::reports;
use crate::support::{CLAIMS, CLUSTERS, SETS, TOPICS, World, change, cluster, status, topic};

/// Returns an operator that has filled its caches.
async fn idle() -> World {
    let world: World = World::with_resync(Duration::from_mins(5));
    world.settle().await.unwrap();
    world
}

fn create(world: &World) {
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    world.apply(cluster(&spec));
}

/// Runs the controllers of Kubernetes every `interval`, until the cluster is Ready.
async fn start_pod(world: &World, interval: Duration) {
    for _ in 0..20 {
        sleep(interval).await;
        if status(world)["phase"] == "Ready" {
            return;
        }
        world.sim.step();
    }
    panic!("not Ready: {:#}", status(world));
}

fn status_writes(world: &World) -> usize {
    let log = world.log();
    log.only(|entry| entry.subresource == "status").0.len()
}

#[tokio::test(start_paused = true)]
async fn an_unwatched_foreign_object_is_kept_and_no_broker_starts() {
    for (resource, kind, name) in [
        ("secrets", "Secret", "rivven-x-auth"),
        ("configmaps", "ConfigMap", "rivven-x-config"),
        ("services", "Service", "rivven-x"),
    ] {
        let world = idle().await;
        let mut foreign = json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name } });
        if kind == "Service" {
            foreign["spec"] = json!({ "ports": [{ "port": 80 }] });
        }
        let foreign = world.sim.apply(foreign);
        create(&world);
        reports(&world, "NameCollision").await;
        assert_eq!(status(&world)["phase"], "Pending");
        assert_eq!(world.find(resource, name), Some(foreign));
        // A NetworkPolicy would also select the pods of a foreign broker with the same labels.
        for resource in [SETS, "networkpolicies.networking.k8s.io"] {
            assert_eq!(world.list(resource).len(), 0, "{kind}: {resource}");
        }
        world.delete(resource, name);
        reports(&world, "AsWanted").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unwatched_foreign_claim_is_kept_and_no_broker_starts() {
    let world = idle().await;
    let foreign = world.sim.apply(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": "data-rivven-x-0" },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    }));
    create(&world);
    reports(&world, "StaleVolume").await;
    assert_eq!(
        world.uid(CLAIMS, "data-rivven-x-0"),
        foreign["metadata"]["uid"]
    );
    for resource in [SETS, "networkpolicies.networking.k8s.io"] {
        assert_eq!(world.list(resource).len(), 0, "{resource}");
    }
    world.delete(CLAIMS, "data-rivven-x-0");
    reports(&world, "AsWanted").await;
}

#[tokio::test(start_paused = true)]
async fn status_changes_within_a_phase_are_batched_and_the_last_one_is_written() {
    let world = idle().await;
    create(&world);
    reports(&world, "AsWanted").await;
    let before = status_writes(&world);
    for restarts in 1..=20 {
        world.edit("pods", "rivven-x-0", |pod| {
            pod["status"]["containerStatuses"][0]["restartCount"] = json!(restarts);
        });
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_millis(500)).await;
    assert_eq!(status(&world)["brokers"][0]["restarts"], 20);
    // The first change is written immediately, and later ones every 500 ms.
    assert_eq!(status_writes(&world) - before, 5);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_does_not_start_is_reported_within_five_seconds() {
    let world = idle().await;
    world.sim.behave_pod("rivven-x-0", Behaviour::Creating);
    create(&world);
    world.pass(6).await;
    assert_eq!(status(&world)["reason"], "BrokersStarting");

    // The status for a new spec is written without delay.
    change(&world, &json!({ "replicas": 3 }));
    sleep(Duration::from_millis(100)).await;
    let generation = &world.get(CLUSTERS, "x")["metadata"]["generation"];
    assert_eq!(status(&world)["observedGeneration"], *generation);
}

#[tokio::test(start_paused = true)]
async fn a_topic_is_ready_within_half_a_second_of_its_cluster() {
    let world = idle().await;
    let spec = json!({ "clusterRef": { "name": "x" } });
    world.apply(topic("orders", &spec));
    create(&world);
    start_pod(&world, Duration::from_millis(500)).await;
    assert_eq!(world.phase(TOPICS, "orders"), "Ready");
}
