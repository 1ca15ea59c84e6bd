//! Plain `kubectl get` tells the truth: its rows neither hide a refusal, nor flicker, nor lag.

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::one_broker::running;
use crate::support::connects::CONNECTS;
use crate::support::{
    CLAIMS, CLUSTERS, EVENTS, SETS, World, as_wanted, assert_message, assert_phase, change,
    changed, cluster, connect, default_row, items, pods, status, text, until, until_reason,
};

fn scale_stateful_set(world: &World, replicas: u32) {
    let spec = json!({ "replicas": replicas });
    world.apply(json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "rivven-x" }, "spec": spec }));
}

fn replicas(world: &World) -> Value {
    world.get(SETS, "rivven-x")["spec"]["replicas"].clone()
}

/// Returns the names of the pods that a Service selects.
fn selected_by(world: &World, service: &str) -> Vec<String> {
    let service = world.get("services", service);
    let selector = service["spec"]["selector"].as_object().unwrap();
    let pods = world.list("pods").into_iter();
    pods.filter(|pod| {
        let labels = &pod["metadata"]["labels"];
        selector.iter().all(|(key, value)| labels[key] == *value)
    })
    .map(|pod| text(&pod["metadata"]["name"]))
    .collect()
}

fn warnings(world: &World) -> Vec<String> {
    let events = world.list(EVENTS).into_iter();
    let warnings = events.filter(|it| it["type"] == "Warning");
    warnings.map(|it| text(&it["note"])).collect()
}

#[test]
fn the_reason_is_the_last_default_column_of_every_kind() {
    for crd in rivven_operator::api::crds() {
        let crd = json!(crd);
        let mut columns = items(&crd["spec"]["versions"][0]["additionalPrinterColumns"]);
        let last = columns.rfind(|it| it["priority"].as_i64().unwrap_or(0) == 0);
        assert_eq!(last.unwrap()["jsonPath"], ".status.reason");
    }
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_of_the_stateful_set_gets_a_warning_and_changes_no_row() {
    let world = running().await;
    let (before, rows) = (pods(&world), world.rows("RivvenCluster", "x"));
    for _ in 0..3 {
        scale_stateful_set(&world, 3);
        world.pass(15).await;
        assert_eq!(replicas(&world), 1);
    }
    assert_eq!(world.rows("RivvenCluster", "x"), rows);
    assert_eq!(pods(&world), before);
    let [warning] = &warnings(&world)[..] else {
        panic!("{:?}", warnings(&world));
    };
    assert!(warning.contains("scales the StatefulSet rivven-x to 3"));
    assert!(warning.contains("delete that autoscaler"));
}

#[tokio::test(start_paused = true)]
async fn only_broker_0_gets_clients_while_the_operator_is_paused_or_down() {
    let mut world = running().await;
    changed(&world, json!({ "paused": true })).await;
    let rows = world.rows("RivvenCluster", "x");
    world.stop();
    scale_stateful_set(&world, 3);
    world.pass(20).await;
    assert_eq!(selected_by(&world, "rivven-x-headless").len(), 3);
    assert_eq!(selected_by(&world, "rivven-x"), ["rivven-x-0"]);

    world.restart();
    world.pass(20).await;
    assert_eq!(replicas(&world), 3);
    assert_message(&status(&world), "1 of 1 broker ready");
    assert_message(&status(&world), "scales the StatefulSet");
    assert_eq!(world.rows("RivvenCluster", "x"), rows);

    changed(&world, json!({ "paused": false })).await;
    assert_eq!(replicas(&world), 1);
    let rows = world.rows("RivvenCluster", "x");
    assert!(!rows.concat().contains("Scaling"), "{rows:?}");
}

#[tokio::test(start_paused = true)]
async fn brokers_that_never_started_cause_no_warning_about_scaling_and_hide_no_expansion() {
    let world: World = World::started();
    world.behave(|pod| {
        let is_unreleased = pod["spec"].to_string().contains(":0.1.0");
        is_unreleased.then_some(Behaviour::ImagePullFails)
    });
    let storage = json!({ "size": "1Gi" });
    world.apply(cluster(
        &json!({ "replicas": 3, "version": "0.1.0", "storage": storage }),
    ));
    until_reason(&world, "ImagePullFailed").await;
    assert_eq!(selected_by(&world, "rivven-x").len(), 3);
    change(&world, &json!({ "replicas": 1, "version": "0.0.22" }));
    as_wanted(&world).await;
    assert!(!warnings(&world).concat().contains("scales"));

    changed(&world, json!({ "storage": { "size": "2Gi" } })).await;
    assert_eq!(world.list(CLAIMS).len(), 3);
    assert_eq!(
        default_row(&world.get(CLUSTERS, "x")),
        "Ready 1/1 0.0.22 2Gi AsWanted"
    );
}

#[tokio::test(start_paused = true)]
async fn a_refusal_gets_one_warning_although_the_rest_of_the_edit_changes_the_phase() {
    let world = running().await;
    changed(
        &world,
        json!({ "replicas": 3, "storage": { "size": "20Gi" } }),
    )
    .await;
    let rows = world.rows("RivvenCluster", "x");
    assert!(rows.concat().contains("Scaling"), "{rows:?}");
    assert_eq!(
        rows.last().unwrap(),
        "Ready 1/1 0.0.22 20Gi BrokerCannotCluster"
    );
    assert_eq!(warnings(&world).len(), 1, "{:?}", warnings(&world));
    assert_eq!(world.warnings("BrokerCannotCluster"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_connect_gets_a_warning_for_a_refused_connector_but_none_while_it_waits() {
    let world = running().await;
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    let mut waiting = source.clone();
    waiting["configSecretRef"] = json!("later");
    world
        .apply_and_settle(connect(&json!({ "sources": [waiting] })))
        .await;
    assert_phase(
        &world.status(CONNECTS, "p"),
        "Pending",
        "PrerequisiteMissing",
    );
    assert_eq!(warnings(&world), [""; 0]);

    let mut refused = source;
    refused["topicConfig"] = json!({ "replicationFactor": 3 });
    world
        .apply_and_settle(connect(&json!({ "sources": [refused] })))
        .await;
    let [warning] = &warnings(&world)[..] else {
        panic!("{:?}", warnings(&world));
    };
    assert!(warning.contains("topicConfig.replicationFactor"));
}

/// Restarts the broker under a running connector, which then reports `state` and the errors of the outage.
async fn connect_after_a_restart(state: &str) -> (World, impl Fn(&World, &str, u32) + use<>) {
    let report = |world: &World, state: &str, errors: u32| {
        let report = json!({ "name": "a", "status": state, "errors_count": errors, "last_error": "connection refused" });
        world.fleet.report("source/a", report);
    };
    let world = running().await;
    report(&world, "running", 0);
    let source = json!({ "name": "a", "connector": "datagen", "topic": "t" });
    world
        .apply_and_settle(connect(&json!({ "sources": [source] })))
        .await;
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    until(&world, "the connect waits", |_| {
        world.phase(CONNECTS, "p") == "Upgrading"
    })
    .await;
    report(&world, state, 2);
    as_wanted(&world).await;
    (world, report)
}

fn phases_since_ready(world: &World) -> Vec<&'static str> {
    let phase = |row: &String| {
        let mut phases = ["Ready", "Upgrading", "Degraded"].into_iter();
        phases.find(|it| row.split(' ').any(|cell| cell == *it))
    };
    let rows = world.rows("RivvenConnect", "p");
    let mut phases: Vec<_> = rows.iter().filter_map(phase).collect();
    phases.dedup();
    phases
}

#[tokio::test(start_paused = true)]
async fn the_errors_of_an_outage_do_not_make_a_running_connector_failing_but_later_ones_do() {
    let (world, report) = connect_after_a_restart("running").await;
    world.pass(70).await;
    assert_eq!(phases_since_ready(&world), ["Ready", "Upgrading", "Ready"]);

    report(&world, "running", 3);
    until(&world, "the new error is reported", |_| {
        text(&world.status(CONNECTS, "p")["message"]).contains("connection refused")
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_connect_is_ready_only_once_its_connector_has_reconnected_and_then_at_once() {
    let (world, report) = connect_after_a_restart("unhealthy").await;
    world.pass(5).await;
    assert_eq!(phases_since_ready(&world), ["Ready", "Upgrading"]);

    report(&world, "running", 2);
    world.pass(4).await;
    assert_eq!(phases_since_ready(&world), ["Ready", "Upgrading", "Ready"]);
}
