//! The first manifest works after one edit at most.

mod advice;
mod samples;

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::one_broker::{reports, restart_operator, running};
use crate::restore::restored;
use crate::support::{
    CLAIMS, CLUSTERS, SETS, TOPICS, World, assert_message, assert_phase, change, changed, cluster,
    status, text, topic_of_x,
};

const JOBS: &str = "jobs.batch";
const FACTORS: &str = "config.defaultReplicationFactor: 1, config.minInsyncReplicas: 1";

fn replicated(version: &str) -> Value {
    let config = json!({ "defaultReplicationFactor": 3, "minInsyncReplicas": 2 });
    cluster(&json!({ "replicas": 3, "version": version, "config": config }))
}

fn single(version: &str) -> Value {
    let config = json!({ "defaultReplicationFactor": 1, "minInsyncReplicas": 1 });
    json!({ "replicas": 1, "version": version, "config": config })
}

/// Starts three released brokers, as happens when their image gives no answer.
async fn crashing() -> World {
    let world = World::started();
    world.behave(|pod| {
        let clusters = pod["spec"].to_string().contains("RIVVEN_CLUSTER_NAME");
        if text(&pod["spec"]["restartPolicy"]) == "Never" {
            return Some(Behaviour::Creating);
        }
        clusters.then(|| Behaviour::CrashLoop("invalid address".to_owned()))
    });
    world.apply(replicated("latest"));
    world.pass(280).await;
    assert_phase(&status(&world), "Pending", "CheckingImage");
    reports(&world, "CrashLoop").await;
    world
}

#[tokio::test(start_paused = true)]
async fn several_brokers_of_a_standalone_release_are_refused_with_the_whole_edit() {
    for version in ["0.0.22", "latest"] {
        let mut world: World = World::started();
        world.apply(replicated(version));
        for _ in 0..2 {
            world.pass(30).await;
            assert_phase(&status(&world), "Pending", "BrokerCannotCluster");
            for part in ["0.0.22", "set replicas to 1", FACTORS] {
                assert_message(&status(&world), part);
            }
            assert_eq!(
                [CLAIMS, JOBS, "pods"].map(|it| world.list(it).len()),
                [0; 3]
            );
            restart_operator(&mut world).await;
        }
        change(&world, &single(version));
        reports(&world, "AsWanted").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_lists_everything_for_a_new_cluster_and_a_running_one() {
    let tls = json!({ "enabled": true, "certSecretName": "absent" });
    let spec = json!({ "replicas": 3, "version": "0.0.22", "tls": tls });
    let (new, old): (World, _) = (World::with(cluster(&spec)).await, running().await);
    changed(&old, spec).await;
    for world in [new, old] {
        let message = text(&status(&world)["message"]);
        assert_eq!(message.matches("set replicas to 1").count(), 1, "{message}");
        assert_message(&status(&world), "absent");
    }
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_a_topic_names_both_fields() {
    let world = running().await;
    let spec = json!({ "replicationFactor": 3, "config": { "minInsyncReplicas": 2 } });
    world.apply_and_settle(topic_of_x("t", &spec)).await;
    assert_message(
        &world.status(TOPICS, "t"),
        "set it and config.minInsyncReplicas to 1",
    );
}

#[tokio::test(start_paused = true)]
async fn one_edit_replaces_a_version_that_is_not_released() {
    let world: World = World::started();
    let missing = Behaviour::Waits("rivven", "ImagePullBackOff");
    world
        .sim
        .behave_image("ghcr.io/hupe1980/rivven:0.1.0", missing);
    world.apply(replicated("0.1.0"));
    reports(&world, "ImagePullFailed").await;
    assert_message(
        &status(&world),
        &format!("version: 0.0.22, replicas: 1, {FACTORS}"),
    );
    change(&world, &single("0.0.22"));
    reports(&world, "AsWanted").await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_quotes_the_quota_that_refuses_the_pod_of_its_restore() {
    let world: World = World::started();
    world.behave(|_| Some(Behaviour::Forbidden("failed quota: q".to_owned())));
    world.apply(restored("x", "Retain"));
    world.pass(45).await;
    assert_phase(&status(&world), "Degraded", "PodRefused");
    assert_message(&status(&world), "failed quota: q");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_edit_repairs_a_crashing_cluster_and_its_unused_claims_are_named() {
        let world = crashing().await;
        assert_message(&status(&world), FACTORS);
        change(&world, &single("latest"));
        reports(&world, "AsWanted").await;
        world.pass(60).await;
        assert_message(
            &status(&world),
            "kubectl delete pvc -n default data-rivven-x-1 data-rivven-x-2",
        );
        assert_eq!(
            [CLAIMS, JOBS, "pods"].map(|it| world.list(it).len()),
            [3, 0, 1]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_whose_volumes_may_hold_records_does_not_become_standalone() {
        for annotation in ["rivven.io/formed", "rivven.io/adopt-volumes"] {
            let world = crashing().await;
            world.record(CLUSTERS, "x", annotation, "true");
            change(&world, &single("latest"));
            world.pass(30).await;
            assert_eq!(
                world.get(SETS, "rivven-x")["spec"]["replicas"],
                3,
                "{annotation}"
            );
        }
    }
}
