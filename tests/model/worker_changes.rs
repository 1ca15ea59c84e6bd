//! Connect workers: changes that cannot work, changes of Secrets, and the network policy.

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::changes::{mistakes, wrong_specs};
use crate::one_broker::{restart_operator, running};
use crate::support::connects::CONNECTS;
use crate::support::{World, assert_phase, assert_reason, condition, connect};

async fn with_worker() -> World {
    let world = running().await;
    world.apply(secret("old"));
    let source =
        json!({ "name": "a", "connector": "datagen", "topic": "t", "configSecretRef": "login" });
    world.apply(connect(&json!({ "sources": [source] })));
    world.settle().await.unwrap();
    assert_reason(&status(&world), "AsWanted");
    world
}

fn secret(password: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" }, "stringData": { "password": password } })
}

fn change(world: &World, spec: &Value) {
    world.change("RivvenConnect", "p", spec);
}

fn status(world: &World) -> Value {
    world.status(CONNECTS, "p")
}

fn is_worker(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["rivven.io/connectors"].is_string()
}

fn workers(world: &World) -> Vec<Value> {
    let pods = world.sim.select("pods", is_worker);
    pods.iter()
        .map(|pod| pod["metadata"]["uid"].clone())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_running_if_its_new_pod_cannot_start() {
    let world = with_worker().await;
    world.behave(mistakes);
    let before = workers(&world);
    for (field, value, reason) in wrong_specs() {
        change(&world, &json!({ field: value }));
        world.pass(40).await;
        let reported = status(&world);
        assert_phase(&reported, "Ready", reason);
        assert!(reported["message"].as_str().unwrap().starts_with(field));
        change(&world, &json!({ field: null }));
        world.pass(20).await;
        assert_eq!(
            (&workers(&world), &status(&world)["reason"]),
            (&before, &json!("AsWanted"))
        );
        assert!(world.list("jobs.batch").is_empty());
    }
    change(&world, &json!({ "nodeSelector": { "pool": "workers" } }));
    world.pass(40).await;
    assert_eq!(status(&world)["reason"], "AsWanted");
    assert!(workers(&world) != before && world.list("jobs.batch").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_running_if_a_policy_refuses_an_inherited_label() {
    let world = with_worker().await;
    world.behave(|pod| {
        let is_refused = pod["metadata"]["labels"]["team"] == "unknown";
        is_refused.then(|| Behaviour::Forbidden("no such team".to_owned()))
    });
    let before = workers(&world);
    let labels = json!({ "labels": { "team": "unknown" } });
    change(&world, &json!({ "inheritedMetadata": labels }));
    world.pass(40).await;
    assert_phase(&status(&world), "Ready", "PodCheckFailed");
    assert_eq!(workers(&world), before);
}

#[tokio::test(start_paused = true)]
async fn the_corrected_secret_of_a_failing_connector_applies_within_a_minute() {
    let world = with_worker().await;
    world
        .fleet
        .fail("source/a", Some("password authentication failed"));
    world.pass(70).await;
    assert_eq!(status(&world)["reason"], "ConnectorFailing");
    let before = workers(&world);
    world.apply(secret("new"));
    world.pass(60).await;
    assert_ne!(workers(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_network_policy_admits_the_operator_and_prometheus_and_restarts_nothing() {
    let world = with_worker().await;
    let before = workers(&world);
    let policy = || world.find("networkpolicies.networking.k8s.io", "rivven-connect-p");
    assert_eq!(policy(), None);
    for (namespaces, rules) in [(json!([]), 1), (json!(["monitoring"]), 2)] {
        change(
            &world,
            &json!({ "networkPolicy": { "monitoringFrom": namespaces } }),
        );
        world.settle().await.unwrap();
        let spec = policy().unwrap()["spec"].take();
        let ingress = spec["ingress"].as_array().unwrap();
        assert!(ingress.iter().all(|rule| rule["from"][0].is_object()));
        assert_eq!(ingress.len(), rules);
        assert!(spec["podSelector"]["matchExpressions"].is_null());
    }
    change(&world, &json!({ "networkPolicy": null }));
    world.settle().await.unwrap();
    assert!(policy().unwrap()["spec"]["podSelector"]["matchExpressions"].is_array());
    assert_eq!(workers(&world), before);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_worker_that_misses_its_start_deadline_is_rolled_back_to_working_settings() {
        for behaviour in [
            Behaviour::Unschedulable("anti-affinity".to_owned()),
            Behaviour::Forbidden("only for the controller".to_owned()),
        ] {
            let mut world = with_worker().await;
            world.behave(move |pod| {
                let is_real =
                    is_worker(pod) && pod["metadata"]["name"] != "rivven-connect-p-dry-run";
                (is_real && pod["spec"]["nodeSelector"].is_object()).then(|| behaviour.clone())
            });
            change(&world, &json!({ "nodeSelector": { "pool": "workers" } }));
            world.pass(200).await;
            assert_eq!(status(&world)["phase"], "Degraded");
            restart_operator(&mut world).await;
            world.pass(200).await;
            let reported = status(&world);
            assert_phase(&reported, "Ready", "RolloutHalted");
            assert_eq!(condition(&reported, "Stalled")["status"], "True");

            world.behave(|pod| is_worker(pod).then_some(Behaviour::Ok));
            world.annotate(CONNECTS, "p", "rivven.io/restarted-at", Some("now"));
            world.pass(60).await;
            assert_eq!(status(&world)["reason"], "AsWanted");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn worker_settings_that_have_started_once_are_never_rolled_back() {
        let world = with_worker().await;
        change(&world, &json!({ "image": "localhost/next" }));
        world.pass(60).await;
        world
            .sim
            .behave_image("localhost/next:latest", Behaviour::ImagePullFails);
        world.annotate(CONNECTS, "p", "rivven.io/restarted-at", Some("now"));
        world.pass(700).await;
        assert_eq!(status(&world)["reason"], "ImagePullFailed");
    }
}
