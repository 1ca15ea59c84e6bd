//! Which worker image a RivvenConnect gets if its spec names no image.

use serde_json::{Value, json};

use crate::one_broker::{restart_operator, running};
use crate::support::connects::CONNECTS;
use crate::support::{World, condition, connect};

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

#[tokio::test(start_paused = true)]
async fn a_connector_that_only_the_released_worker_supports_selects_that_image() {
    let world = running().await;
    let source = json!({ "name": "a", "connector": "mqtt", "topic": "t" });
    let spec = with_s3(&json!({ "sources": [source] }));
    assert_eq!(worker(&world, &spec).await, json!([RELEASED, null]));
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_existing_connect_keeps_the_released_worker_image() {
        let mut world = running().await;
        let released = json!([RELEASED, null]);
        let only_source = json!({ "sources": [datagen()] });
        assert_eq!(worker(&world, &only_source).await, released);
        assert_eq!(worker(&world, &with_s3(&json!({}))).await, released);
        assert!(loses_records(&world));

        worker(&world, &with_s3(&json!({ "replicas": 0 }))).await;
        restart_operator(&mut world).await;
        assert_eq!(worker(&world, &with_s3(&json!({}))).await, released);
        let config = "rivven-connect-p-config";
        let deleted = world
            .sim
            .delete("configmaps", "default", config, &json!({}));
        deleted.unwrap();
        assert_eq!(worker(&world, &with_s3(&json!({}))).await, released);

        let asked = with_s3(&json!({ "image": "bundled" }));
        assert_eq!(worker(&world, &asked).await, bundled(&world));
        assert!(!loses_records(&world));
    }
}
