//! The manifests of Rivven's documentation become Ready if their author does exactly what each message says.

use std::time::Duration;

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use super::samples::{apply, read};
use crate::support::{CLUSTERS, TOPICS, World, condition, status, text};

/// Each piece of advice as it is printed, with the kind and the edit that it asks for.
fn advice() -> Vec<(&'static str, &'static str, Value)> {
    let auth = json!({ "enabled": true, "rbac": { "enabled": true }, "mode": "Enforce" });
    vec![
        (
            "tls.certSecretName (remove it to use the operator's CA)",
            "RivvenCluster",
            json!({ "tls": { "certSecretName": null } }),
        ),
        (
            "version: 0.0.22",
            "RivvenCluster",
            json!({ "version": "0.0.22" }),
        ),
        (
            "with version 0.0.22",
            "RivvenCluster",
            json!({ "version": "0.0.22" }),
        ),
        ("replicas: 1,", "RivvenCluster", json!({ "replicas": 1 })),
        (
            "set replicas to 1",
            "RivvenCluster",
            json!({ "replicas": 1 }),
        ),
        (
            "config.defaultReplicationFactor: 1",
            "RivvenCluster",
            json!({ "config": { "defaultReplicationFactor": 1 } }),
        ),
        (
            "set it and config.minInsyncReplicas to 1",
            "RivvenTopic",
            json!({ "replicationFactor": 1, "config": { "minInsyncReplicas": 1 } }),
        ),
        (
            "set auth.enabled, auth.rbac.enabled and auth.mode of the RivvenCluster",
            "RivvenCluster",
            json!({ "auth": auth }),
        ),
    ]
}

const TOPIC: &str = "orders-events";
const CREATE_USER: &str = " matches no login; create its RivvenUser";

/// Returns the message of the first object that still asks for something.
fn open_message(world: &World) -> Option<String> {
    let topic = world.status(TOPICS, TOPIC);
    let rules = condition(&topic, "AclsApplied");
    let unready = [status(world), topic]
        .into_iter()
        .find(|it| it["reason"] != "AsWanted");
    let open = unready.or((rules["status"] != "True").then_some(rules))?;
    Some(text(&open["message"]))
}

/// Waits until the operator is idle, and for up to two minutes until the open message has advice.
async fn next_message(world: &World) -> Option<String> {
    let deadline = world.sim.now() + Duration::from_mins(2);
    loop {
        world.settle().await.unwrap();
        let message = open_message(world)?;
        let has_advice = message.contains(CREATE_USER)
            || advice().iter().any(|(words, ..)| message.contains(words));
        if has_advice || world.sim.now() >= deadline {
            return Some(message);
        }
    }
}

/// Makes the edits of one message. A person who is `hasty` makes only the first.
fn follow(world: &World, message: &str, is_hasty: bool) {
    assert!(!message.contains("create a new cluster"), "{message}");
    if let Some((before, _)) = message.split_once(CREATE_USER) {
        let (_, name) = before.rsplit_once("user:").unwrap();
        return world.change(
            "RivvenUser",
            name,
            &json!({ "clusterRef": { "name": "x" } }),
        );
    }
    let mut edits = Vec::new();
    for (words, kind, edit) in advice() {
        for _ in message.matches(words) {
            assert!(
                !edits.contains(&(kind, edit.clone())),
                "said twice: {words}: {message}"
            );
            edits.push((kind, edit.clone()));
        }
    }
    assert!(!edits.is_empty(), "no advice: {message}");
    for (kind, edit) in edits.iter().take(if is_hasty { 1 } else { usize::MAX }) {
        world.change(kind, if *kind == "RivvenTopic" { TOPIC } else { "x" }, edit);
    }
}

#[tokio::test(start_paused = true)]
async fn the_advice_leads_each_cluster_and_the_topic_of_rivvens_documentation_to_ready() {
    for (file, is_hasty) in [
        ("kubernetes-cluster.yaml", false),
        ("readme-cluster.yaml", false),
        ("readme-cluster.yaml", true),
    ] {
        let world: World = World::started();
        let missing = Behaviour::Waits("rivven", "ImagePullBackOff");
        world
            .sim
            .behave_image("ghcr.io/hupe1980/rivven:0.1.0", missing);
        world.sim.apply(json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "fast-ssd" },
            "provisioner": "model",
        }));
        for file in [file, "kubernetes-topic.yaml"] {
            apply(&world, serde_saphyr::from_str(&read(file)).unwrap());
        }
        for round in 0.. {
            let Some(message) = next_message(&world).await else {
                break;
            };
            println!("{file}: {message}");
            assert!(round < 8, "{:#}", world.get(CLUSTERS, "x"));
            follow(&world, &message, is_hasty);
        }
        // Some warnings begin only after a delay.
        world.pass(120).await;
        assert_eq!(open_message(&world), None);
    }
}
