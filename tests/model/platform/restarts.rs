//! The changes of others restart no broker, and a planned restart degrades nothing.

use super::*;
use crate::support::connects::CONNECTS;
use crate::support::{
    BACKUPS, CLUSTERS, SETS, TOPICS, as_wanted, assert_message, assert_phase, backup, changed,
    connect, status, topic_of_x, until_reason,
};

#[tokio::test(start_paused = true)]
async fn a_finished_resize_stays_finished_after_an_autoscaler_and_after_drift() {
    let mut world = with_broker(&json!({ "resources": resources("256Mi") })).await;
    changed(&world, json!({ "resources": resources("320Mi") })).await;
    assert_eq!(memory_limit(&world), "320Mi");
    world.stop();
    resize_broker(&world, "500Mi");
    world.edit(SETS, "rivven-x", |it| {
        it["spec"]["template"]["spec"]["containers"][0]["env"] = json!([]);
    });
    world.restart();
    world.settle().await.unwrap();
    assert!(
        world.get(SETS, "rivven-x")["spec"]
            .to_string()
            .contains("RIVVEN_BIND")
    );
    assert_eq!(memory_limit(&world), "500Mi");
    changed(&world, json!({ "resources": resources("600Mi") })).await;
    assert_eq!(memory_limit(&world), "600Mi");
    assert_eq!(created(&world, BROKER), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_resized_once_under_a_policy_that_rewrites_its_image_and_its_sizes() {
    let world = started(1);
    world.sim.mutate(|it| {
        use_mirror(it);
        if it["kind"] == "Pod" {
            it["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("50m");
        }
    });
    world
        .apply_and_settle(one_broker(&json!({ "resources": resources("256Mi") })))
        .await;
    changed(&world, json!({ "resources": resources("320Mi") })).await;
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_eq!(memory_limit(&world), "320Mi");
    assert_eq!(world.log().only(|it| it.subresource == "resize").0.len(), 1);
    assert_eq!(created(&world, BROKER), 1);
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_comes_and_goes_restarts_no_broker_but_kubectl_still_does() {
    let mut world = with_broker(&json!({})).await;
    world.sim.mutate(use_mirror);
    changed(&world, json!({ "minReadySeconds": 3 })).await;
    assert!(
        world.get(SETS, "rivven-x")["spec"]
            .to_string()
            .contains("localhost/hupe1980")
    );
    world.sim.mutate(|_| {});
    world.restart();
    changed(&world, json!({ "minReadySeconds": 4 })).await;
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_eq!(created(&world, BROKER), 1);

    let metadata = json!({ "annotations": { "kubectl.kubernetes.io/restartedAt": "now" } });
    world.apply_and_settle(json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "rivven-x" }, "spec": { "template": { "metadata": metadata } } })).await;
    assert_eq!(created(&world, BROKER), 2);
}

#[tokio::test(start_paused = true)]
async fn a_planned_restart_degrades_nothing_unless_the_errors_last() {
    let world = with_broker(&json!({})).await;
    world.apply(topic_of_x("orders", &json!({})));
    world.apply(backup(&json!({ "schedule": "0 3 * * *" })));
    world.apply_and_settle(connect(&source())).await;
    world.sim.behave_pod(
        "unlucky-0",
        Behaviour::EndsWith(1, "connection refused".into()),
    );
    schedule_run(&world, "unlucky");
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    says(&world, CONNECTS, "p", "the cluster is Upgrading").await;
    world.fleet.fail("source/a", Some("connection refused"));
    as_wanted(&world).await;
    says(&world, CONNECTS, "p", "the workers reconnect").await;
    world.pass(10).await;
    assert_eq!(created(&world, "unlucky"), 2);
    assert_phase(&world.status(BACKUPS, "b"), "Ready", "AsWanted");
    assert_never_degraded(&world);
    world.sim.advance(Duration::from_mins(4));
    world.pass(35).await;
    assert_phase(&world.status(CONNECTS, "p"), "Degraded", "ConnectorFailing");
}

#[tokio::test(start_paused = true)]
async fn workers_reconnect_after_a_rebuild_unless_the_errors_last() {
    let rebuild = json!({ "backupRef": { "name": "b" } });
    let world = with_broker(&json!({ "storage": { "rebuild": rebuild } })).await;
    let saved = json!({ "point": "20200101T020000Z", "records": 9, "bytes": 9, "gaps": 0 });
    world.behave(move |pod| {
        let command = &pod["spec"]["containers"][0]["args"][0];
        (command == "create" || command == "restore")
            .then(|| Behaviour::EndsWith(0, saved.to_string()))
    });
    world.apply(backup(&json!({ "schedule": "0 3 * * *" })));
    world.apply_and_settle(connect(&source())).await;
    world.delete("persistentvolumeclaims", "data-rivven-x-0");
    world.delete("pods", BROKER);
    until_reason(&world, "VolumeLost").await;
    world.fleet.fail("source/a", Some("connection refused"));
    world.pass(30).await;
    // The model restores no topic, and a connect that creates one is no longer Degraded.
    world.fleet.down(true);
    world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
    says(&world, CLUSTERS, "x", "records may be missing").await;
    world.fleet.create("t", 3);
    world.fleet.down(false);
    says(&world, CONNECTS, "p", "connection refused").await;
    assert_phase(&world.status(CONNECTS, "p"), "Degraded", "WorkersStarting");
    world.sim.advance(Duration::from_mins(4));
    world.pass(35).await;
    assert_phase(&world.status(CONNECTS, "p"), "Degraded", "ConnectorFailing");
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_restarts_the_broker_and_replaces_its_stateful_set_degrades_nothing() {
    let world = with_broker(&json!({})).await;
    let storage = json!({ "rebuild": { "backupRef": { "name": "b" } } });
    changed(
        &world,
        json!({ "podLabels": { "a": "b" }, "storage": storage }),
    )
    .await;
    assert_eq!(created(&world, BROKER), 2);
    assert_never_degraded(&world);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_worker_has_time_for_its_first_report() {
    let world = with_broker(&json!({})).await;
    world.apply_and_settle(connect(&source())).await;
    world.annotate(CONNECTS, "p", "rivven.io/restarted-at", Some("now"));
    says(&world, CONNECTS, "p", "is starting").await;
    world.fleet.report("source/a", Value::Null);
    says(&world, CONNECTS, "p", "does not answer").await;
    assert_never_degraded(&world);
    world.pass(35).await;
    assert_phase(
        &world.status(CONNECTS, "p"),
        "Degraded",
        "ConnectorsUnknown",
    );
}

#[tokio::test(start_paused = true)]
async fn a_finalizer_that_keeps_the_pod_is_named_without_a_resync() {
    let world = crate::one_broker::running().await;
    world.edit("pods", BROKER, |it| {
        it["metadata"]["finalizers"] = json!(["example.com/hold"]);
    });
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    world.pass(150).await;
    assert_phase(&status(&world), "Degraded", "BrokerNotStopped");
    assert_message(&status(&world), "example.com/hold");
}

#[tokio::test(start_paused = true)]
async fn a_failing_sidecar_stops_no_topic_or_backup_and_hides_no_loss() {
    let world = with_broker(&json!({})).await;
    world.sim.mutate(|it| {
        if it["metadata"]["name"] == BROKER {
            inject(it, "containers", Behaviour::MISSING_IMAGE);
        }
    });
    world.delete("pods", BROKER);
    says(&world, CLUSTERS, "x", "container agent").await;
    world.apply(topic_of_x("later", &json!({})));
    world.apply(backup(&json!({})));
    world.pass(30).await;
    assert_phase(&status(&world), "Degraded", "PodCannotStart");
    assert_phase(&world.status(TOPICS, "later"), "Ready", "AsWanted");
    assert_phase(&world.status(BACKUPS, "b"), "Ready", "AsWanted");

    crate::one_broker::lose_volume(&world, 0);
    until_reason(&world, "VolumeLost").await;
    says(&world, TOPICS, "later", "the cluster is Degraded").await;
}

fn assert_never_degraded(world: &World) {
    for object in world.sim.history().into_iter().filter_map(|it| it.after) {
        assert_ne!(object["status"]["phase"], "Degraded", "{object:#}");
    }
}
