//! Teams that share a Kubernetes cluster do not affect each other.

use std::time::Duration;

use crate::support::broker::{Fleet, Topic, defaults};
use crate::support::connects::CONNECTS;
use crate::support::{CLUSTERS, TOPICS, World, cluster, connect, released, topic, until};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

const TEAM: &str = "team-b";

fn of_team(mut object: Value) -> Value {
    object["metadata"]["namespace"] = json!(TEAM);
    object
}

fn begun() -> World<Fleet> {
    let mut world = World::<Fleet>::new(1);
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": TEAM } }));
    world.start(|_| {});
    world
}

fn status(world: &World<Fleet>, resource: &str, namespace: &str, name: &str) -> Value {
    world.sim.get(resource, namespace, name).unwrap()["status"].clone()
}

#[tokio::test(start_paused = true)]
async fn foreign_objects_with_the_operator_label_are_left_unchanged() {
    let world = begun();
    let labels =
        json!({ "app.kubernetes.io/managed-by": "rivven-operator", "rivven.io/cluster": "x" });
    let foreign = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": "rivven-x-config", "namespace": "default", "labels": labels },
        "data": { "a": "x".repeat(1 << 20) },
    });
    world.apply(foreign.clone());
    world.apply_and_settle(released()).await;
    let reported = status(&world, CLUSTERS, "default", "x");
    assert_eq!(reported["reason"], "NameCollision", "{reported:#}");
    let kept = world.find("configmaps", "rivven-x-config");
    assert_eq!(kept.unwrap()["data"], foreign["data"]);
}

#[tokio::test(start_paused = true)]
async fn a_connect_whose_secrets_are_too_large_is_refused() {
    let world = begun();
    world.apply(cluster(&json!({ "replicas": 1 })));
    let value = ByteString(vec![b'x'; 1 << 20]);
    let sink = |nth: u32| {
        let name = format!("s{nth}");
        let data = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "data": { "a": value } });
        world.apply(data);
        json!({ "name": name, "connector": "stdout", "topics": ["t"], "consumerGroup": "g", "configSecretRef": name })
    };
    let sinks: Vec<Value> = (0..5).map(sink).collect();
    world.apply(connect(&json!({ "sinks": sinks })));
    world.settle().await.unwrap();
    let reported = status(&world, CONNECTS, "default", "p");
    assert_eq!(reported["reason"], "InvalidSpec", "{reported:#}");
    let words = reported["message"].as_str().unwrap();
    assert!(words.contains("more than 4 MiB together"), "{words}");
}

/// Returns a cluster in the namespace `default` that allows the team's namespace.
async fn shared() -> World<Fleet> {
    let world = begun();
    let spec = json!({ "replicas": 1, "version": "0.0.22", "allowedNamespaces": [TEAM] });
    world.apply_and_settle(cluster(&spec)).await;
    world
}

#[tokio::test(start_paused = true)]
async fn workers_stop_while_their_namespace_is_not_allowed() {
    let world = shared().await;
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    let reference = json!({ "name": "x", "namespace": "default" });
    let spec = json!({ "clusterRef": reference, "sources": [source] });
    world.apply(of_team(connect(&spec)));
    let phase = || status(&world, CONNECTS, TEAM, "p")["phase"].clone();
    until(&world, "it runs", |_| phase() == "Ready").await;

    crate::support::change(&world, &json!({ "allowedNamespaces": [] }));
    let workers = || {
        let pods = world.list("pods");
        let is_theirs = |pod: &&Value| pod["metadata"]["namespace"] == TEAM;
        pods.iter().filter(is_theirs).count()
    };
    until(&world, "it stops", |_| workers() == 0).await;
    let reported = status(&world, CONNECTS, TEAM, "p");
    assert_eq!(reported["reason"], "NamespaceNotAllowed", "{reported:#}");

    crate::support::change(&world, &json!({ "allowedNamespaces": [TEAM] }));
    until(&world, "it runs again", |_| phase() == "Ready").await;
    assert_eq!(workers(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_allowed_namespace_adopts_only_topics_that_the_cluster_lists_as_adoptable() {
    let world = shared().await;
    let reason = |name: &str| status(&world, TOPICS, TEAM, name)["reason"].clone();
    let name_adoptable = |topics: &str| {
        world.edit(CLUSTERS, "x", |x| {
            x["metadata"]["annotations"]["rivven.io/adoptable-topics"] = json!(topics);
        });
    };
    for name in ["events", "orders", "payments"] {
        if name == "orders" {
            // If the cluster's owner sets no annotation that limits adoption, any topic may be adopted.
            until(&world, "it is given", |_| reason("events") == "AsWanted").await;
            name_adoptable("");
        }
        let (partitions, config) = (1, defaults());
        let there = Topic { partitions, config };
        world.fleet.put("data-rivven-x-0", name, there);
        let reference = json!({ "name": "x", "namespace": "default" });
        let spec = json!({ "clusterRef": reference, "deleteOnRemove": true });
        let mut adopts = of_team(topic(name, &spec));
        adopts["metadata"]["annotations"] = json!({ "rivven.io/adopt": "true" });
        world.apply(adopts);
    }
    let is_refused = || reason("orders") == "AdoptionNotAllowed";
    until(&world, "it is refused", |_| is_refused()).await;
    name_adoptable("orders, other");
    until(&world, "it is given", |_| reason("orders") == "AsWanted").await;
    assert_eq!(reason("payments"), "AdoptionNotAllowed");
    world
        .sim
        .delete(TOPICS, TEAM, "payments", &json!({}))
        .unwrap();
    world.settle().await.unwrap();
    assert!(world.fleet.topics().contains_key("payments"));
}

#[tokio::test(start_paused = true)]
async fn a_terminating_cluster_does_not_list_topics_of_disallowed_namespaces() {
    let world = shared().await;
    let reference = json!({ "name": "x", "namespace": "default" });
    let spec = json!({ "clusterRef": reference });
    world.apply(of_team(topic("theirs", &spec)));
    for nth in 0..15 {
        world.apply(topic(&format!("own-{nth:02}"), &spec));
    }
    world.settle().await.unwrap();
    crate::support::changed(&world, json!({ "allowedNamespaces": [] })).await;
    world.edit(CLUSTERS, "x", |x| {
        x["metadata"]["finalizers"]
            .as_array_mut()
            .unwrap()
            .push(json!("test/hold"));
    });
    world.delete(CLUSTERS, "x");
    until(&world, "it is being deleted", |_| {
        status(&world, CLUSTERS, "default", "x")["phase"] == "Terminating"
    })
    .await;
    let reported = status(&world, CLUSTERS, "default", "x");
    let words = reported["message"].as_str().unwrap();
    assert!(words.contains("own-09, 5 more"), "{words}");
    assert!(!words.contains("theirs"), "{words}");
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_broker_with_many_topics_does_not_delay_another_team() {
        let world = begun();
        let x = released();
        world.apply(x.clone());
        world.apply_and_settle(of_team(x)).await;
        world.fleet.slow_down(TEAM, Duration::from_secs(4));
        let spec = json!({ "clusterRef": { "name": "x" } });
        for nth in 0..200 {
            world.apply(of_team(topic(&format!("slow-{nth}"), &spec)));
        }
        // Gives the operator time to notice that the broker is slow.
        tokio::time::sleep(Duration::from_secs(20)).await;
        for nth in 0..10 {
            let name = format!("quick-{nth}");
            world.apply(topic(&name, &spec));
            let began = tokio::time::Instant::now();
            while status(&world, TOPICS, "default", &name)["phase"] != "Ready" {
                assert!(
                    began.elapsed() < Duration::from_secs(10),
                    "{name} waits for topics of another team"
                );
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
