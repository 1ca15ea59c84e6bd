//! Which worker image a RivvenConnect gets if its spec names no image.

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::connect::defaults::{CONFIG, upgrade, workers};
use crate::one_broker::{restart_operator, running};
use crate::support::connects::CONNECTS;
use crate::support::{
    World, assert_message, assert_phase, condition, connect, items, over, replace, text,
};

const RELEASED: &str = "ghcr.io/hupe1980/rivven-connect:latest";

fn datagen() -> Value {
    json!({ "name": "a", "connector": "datagen", "topic": "t" })
}

fn with_s3(more: &Value) -> Value {
    let sink = json!({ "name": "b", "connector": "s3", "topics": ["t"], "consumerGroup": "g", "s3": { "bucket": "lake" } });
    let mut spec = json!({ "sources": [datagen()], "sinks": [sink] });
    for (field, value) in more.as_object().unwrap() {
        spec[field] = value.clone();
    }
    spec
}

/// Applies the spec, and returns the image and the command of its worker.
async fn worker(world: &World, spec: &Value) -> Value {
    world.apply(connect(spec));
    world.pass(60).await;
    let deployment = world.list("deployments.apps").pop().unwrap_or_default();
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    json!([container["image"], container["command"]])
}

fn bundled(world: &World) -> Value {
    json!([world.image, ["/rivven-worker"]])
}

fn loses_records(world: &World) -> bool {
    condition(&world.status(CONNECTS, "p"), "SinksReliable")["status"] == "False"
}

#[tokio::test(start_paused = true)]
async fn the_documented_pipelines_get_the_bundled_worker_regardless_of_version() {
    for text in [
        include_str!("../../deploy/samples/readme-connect.yaml"),
        include_str!("../../deploy/samples/kubernetes-connect.yaml"),
    ] {
        let world = running().await;
        for (name, data) in [
            (
                "postgres-credentials",
                json!({ "host": "db", "database": "shop", "user": "u", "password": "p" }),
            ),
            ("s3-credentials", json!({ "bucket": "lake" })),
            ("rivven-tls", json!({ "ca.crt": "" })),
        ] {
            world.apply(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data }));
        }
        // One broker cannot replicate.
        let text = text.replace("eplicationFactor: 2", "eplicationFactor: 1");
        let mut example: Value = serde_saphyr::from_str(&text).unwrap();
        example["spec"]["clusterRef"]["name"] = json!("x");
        let found = worker(&world, &example["spec"]).await;
        let status = world.status(CONNECTS, "p");
        assert_eq!(found, bundled(&world), "{status:#}");
        let accepted = condition(&status, "ConnectorsAccepted");
        assert_eq!(accepted["status"], "True", "{status:#}");
        assert!(!loses_records(&world));
    }
}

#[tokio::test(start_paused = true)]
async fn the_bundled_worker_is_kept_and_upgraded_with_the_operator() {
    let mut world = running().await;
    world.allowed.images = vec!["ghcr.io/hupe1980/rivvend:0.0.22".to_owned()];
    restart_operator(&mut world).await;
    assert_eq!(worker(&world, &with_s3(&json!({}))).await, bundled(&world));
    world.image = "operator:next";
    restart_operator(&mut world).await;
    let only_source = json!({ "sources": [datagen()], "sinks": [] });
    assert_eq!(worker(&world, &only_source).await, bundled(&world));
}

fn source(name: &str, connector: &str) -> Value {
    let config = json!({ "host": "db", "user": "u", "password": "p" });
    json!({ "name": name, "connector": connector, "topic": "t", "config": config })
}

fn sink(name: &str, connector: &str) -> Value {
    let config = json!({ "bucket": "lake", "url": "http://receiver" });
    json!({ "name": name, "connector": connector, "topics": ["t"], "consumerGroup": name, "startOffset": "latest", "config": config })
}

fn released() -> Value {
    json!([RELEASED, null])
}

fn connector(world: &World, name: &str) -> Value {
    let status = world.status(CONNECTS, "p");
    let found = items(&status["connectors"]).find(|it| it["name"] == name);
    found.unwrap().clone()
}

/// Returns a world whose connect got the released worker by default, before the operator was upgraded.
async fn with_released_worker(spec: &Value) -> World {
    let mut world = running().await;
    let named = over(spec.clone(), &json!({ "image": RELEASED }));
    world.apply_and_settle(connect(&named)).await;
    let before = workers(&world);
    upgrade(&mut world, |world| {
        for (resource, name) in [(CONNECTS, "p"), ("configmaps", CONFIG)] {
            world.edit(resource, name, |it| {
                let default = RELEASED.trim_end_matches(":latest");
                *it = serde_json::from_str(&it.to_string().replace(RELEASED, default)).unwrap();
            });
        }
    })
    .await;
    assert_eq!(workers(&world), before);
    world
}

/// Fails the test if a pod of the released worker ever gets this connector. `behaviour` is that of other workers.
fn keep_from_released(world: &World, id: &'static str, behaviour: Behaviour) {
    world.behave(move |pod| {
        let runs = pod["metadata"]["annotations"]["rivven.io/connectors"].as_str()?;
        let is_released = pod["spec"]["containers"][0]["image"] == RELEASED;
        assert!(!(is_released && runs.contains(id)), "{pod:#}");
        (!is_released && runs.contains(id)).then(|| behaviour.clone())
    });
}

#[tokio::test(start_paused = true)]
async fn a_new_connect_gets_the_bundled_worker_unless_it_names_or_needs_another() {
    let only_source = json!({ "sources": [datagen()], "version": "0.0.22" });
    let misspelled = with_s3(&json!({ "sources": [source("a", "datagn")] }));
    let named = with_s3(&json!({ "image": RELEASED }));
    let needed = json!({ "sources": [source("a", "mqtt")] });
    let world = running().await;
    for (spec, expected) in [
        (only_source, bundled(&world)),
        (misspelled, bundled(&world)),
        (named, released()),
        (needed, released()),
    ] {
        assert_eq!(worker(&world, &spec).await, expected, "{spec}");
        world.delete(CONNECTS, "p");
        world.settle().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_bundled_worker_never_switches_back() {
    let world = running().await;
    worker(&world, &json!({ "sources": [datagen()] })).await;
    let spec = json!({ "sources": [datagen(), source("m", "mqtt")] });
    replace(&world, &connect(&spec)).await;
    assert_eq!(worker(&world, &spec).await, bundled(&world));
    assert_message(&connector(&world, "m"), "a RivvenConnect of its own");

    let default = json!({ "sources": [datagen()] });
    let pinned = over(default.clone(), &json!({ "image": "rivven-worker:1" }));
    assert_eq!(worker(&world, &pinned).await[0], "rivven-worker:1");
    assert_eq!(worker(&world, &default).await, bundled(&world));
}

#[tokio::test(start_paused = true)]
async fn a_connector_that_needs_the_released_worker_keeps_lossy_ones_from_it() {
    let world = running().await;
    let mut spec = with_s3(&json!({ "sources": [source("a", "mqtt")] }));
    assert_eq!(worker(&world, &spec).await, released());
    assert_eq!(connector(&world, "b")["state"], "Refused");
    assert_message(&connector(&world, "b"), "cannot run source/a");
    assert!(!loses_records(&world));

    spec["image"] = json!(RELEASED);
    assert_eq!(worker(&world, &spec).await, released());
    assert_eq!(connector(&world, "b")["state"], "Running");
    assert!(loses_records(&world));
}

#[tokio::test(start_paused = true)]
async fn an_added_lossy_connector_switches_the_connect_to_the_bundled_worker() {
    let first = json!({ "sources": [datagen()], "sinks": [sink("log", "stdout")] });
    for (id, list, added) in [
        ("sink/new", "sinks", sink("new", "s3")),
        ("sink/new", "sinks", sink("new", "http")),
        ("source/new", "sources", source("new", "mysql-cdc")),
    ] {
        let world = with_released_worker(&first).await;
        keep_from_released(&world, id, Behaviour::Ok);
        let mut spec = first.clone();
        spec[list].as_array_mut().unwrap().push(added);
        assert_eq!(worker(&world, &spec).await, bundled(&world));
        assert_eq!(connector(&world, "new")["state"], "Running");
        assert_eq!(world.warnings("ConnectorRefused"), 0);

        replace(&world, &connect(&first)).await;
        assert_eq!(worker(&world, &first).await, bundled(&world));
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_lossy_connector_keeps_its_worker_and_refuses_an_addition() {
    let first = json!({ "sources": [datagen()], "sinks": [sink("old", "s3")] });
    let world = with_released_worker(&first).await;
    let before = workers(&world);
    let added = json!({ "sinks": [sink("old", "s3"), sink("new", "http")] });
    replace(&world, &connect(&over(first.clone(), &added))).await;
    world.pass(60).await;
    assert_phase(&world.status(CONNECTS, "p"), "Degraded", "ConnectorRefused");
    assert_message(&connector(&world, "new"), "change what sink/old writes");
    assert_eq!(workers(&world), before);

    for replicas in [0, 1] {
        worker(
            &world,
            &over(first.clone(), &json!({ "replicas": replicas })),
        )
        .await;
    }
    assert_eq!(connector(&world, "old")["state"], "Running");
    assert!(loses_records(&world));

    let asked = over(over(first, &added), &json!({ "image": "bundled" }));
    assert_eq!(worker(&world, &asked).await, bundled(&world));
    assert_phase(&world.status(CONNECTS, "p"), "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_alone_starts_no_sink_that_the_released_worker_has_refused() {
    let mut spec = with_s3(&json!({}));
    spec["sinks"][0]["s3"]["compression"] = json!("zstd");
    let mut world = with_released_worker(&spec).await;
    let before = workers(&world);
    restart_operator(&mut world).await;
    world.pass(60).await;
    assert_eq!(workers(&world), before);
    assert_message(&connector(&world, "b"), "set image to bundled");

    spec["sinks"][0]["s3"]["prefix"] = json!("edited");
    assert_eq!(worker(&world, &spec).await, bundled(&world));
}

#[tokio::test(start_paused = true)]
async fn a_switch_that_is_rolled_back_leaves_the_added_sink_stopped() {
    let world = with_released_worker(&json!({ "sources": [datagen()] })).await;
    let no_room = Behaviour::Unschedulable("no room".to_owned());
    keep_from_released(&world, "sink/b", no_room);
    world.apply(connect(&with_s3(&json!({}))));
    world.pass(450).await;
    let status = world.status(CONNECTS, "p");
    let accepted = condition(&status, "SpecAccepted");
    assert_eq!(accepted["reason"], "RolloutHalted", "{status:#}");
    let shown = ["a", "b"].map(|it| text(&connector(&world, it)["state"]));
    assert_eq!(shown, ["Running", "Waiting"]);
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_running_lossy_sink_keeps_the_released_worker_without_the_config_map() {
        let spec = with_s3(&json!({}));
        let world = with_released_worker(&spec).await;
        let before = workers(&world);
        world.delete("configmaps", CONFIG);
        assert_eq!(worker(&world, &spec).await, released());
        assert_eq!(workers(&world), before);
    }
}
