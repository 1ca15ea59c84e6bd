//! No version takes the safeguards from a broker unannounced.

use std::time::Duration;

use rivven_operator::api::Allowed;
use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::one_broker::{close_windows, force_version, reports, restart_operator, running};
use crate::support::cluster::Clustered;
use crate::support::{
    CLUSTERS, SETS, World, assert_message, assert_phase, change, changed, cluster, condition, pods,
    status, text, until_reason,
};

#[tokio::test(start_paused = true)]
async fn an_untested_version_waits_until_it_is_forced_and_then_warns() {
    let world = running().await;
    let before = pods(&world);
    changed(&world, json!({ "version": "0.0.99" })).await;
    assert_phase(&status(&world), "Ready", "VersionUntested");
    assert_message(&status(&world), "rivven.io/force-version=0.0.99");
    assert_eq!(pods(&world), before);
    force_version(&world, "0.0.99");
    reports(&world, "ClientsUnprotected").await;
    assert_eq!(status(&world)["version"], "0.0.99");
}

#[tokio::test(start_paused = true)]
async fn a_forced_version_gets_no_warning_while_the_protected_broker_still_runs() {
    let world = running().await;
    close_windows(&world).await;
    force_version(&world, "0.0.99");
    reports(&world, "OutsideMaintenanceWindow").await;
    assert!(condition(&status(&world), "ClientsProtected").is_null());
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_of_an_untested_version_runs_and_warns() {
    let world: World = World::with(cluster(&json!({ "replicas": 1, "version": "0.0.99" }))).await;
    assert_phase(&status(&world), "Ready", "ClientsUnprotected");
    assert_message(
        &condition(&status(&world), "ClientsProtected"),
        "0.0.99 is untested",
    );
    changed(&world, json!({ "sidecars": { "proxyDisabled": true } })).await;
    assert_phase(&status(&world), "Ready", "VolumeUnchecked");
}

#[tokio::test(start_paused = true)]
async fn one_broker_of_a_version_that_clusters_warns_and_keeps_its_mode() {
    let single = cluster(&json!({ "replicas": 1, "version": "0.1.0" }));
    let world = World::<Clustered>::with_ready(single).await;
    assert_phase(&status(&world), "Ready", "ClientsUnprotected");
    let protected = condition(&status(&world), "ClientsProtected");
    assert_message(&protected, "0.1.0 is untested");
    let containers = &world.get("pods", "rivven-x-0")["spec"]["containers"];
    assert_eq!(containers.as_array().unwrap().len(), 1);
    assert_eq!(world.fleet.begun(), 1, "it was bootstrapped");
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_that_waits_for_its_window_lets_no_later_one_skip_it() {
    let mut standalone = cluster(&json!({ "replicas": 1, "version": "0.1.0" }));
    standalone["metadata"]["annotations"]["rivven.io/capabilities"] =
        json!("clustering=false,partition_metadata=false");
    let mut world: World = World::with(standalone).await;
    close_windows(&world).await;
    for (version, reason) in [
        ("0.2.0", "Accepted"),
        ("0.2.1", "Accepted"),
        ("0.3.0", "VersionSkipRefused"),
    ] {
        changed(&world, json!({ "version": version })).await;
        assert_eq!(condition(&status(&world), "SpecAccepted")["reason"], reason);
    }

    // In the first rollout of a cluster that was never healthy, no record has the version of a silent broker.
    world.stop();
    world.fleet.down(true);
    for record in ["rivven.io/proven-spec", "rivven.io/upgrade-from"] {
        world.annotate(SETS, "rivven-x", record, None);
    }
    world.start(|_| {});
    world.pass(20).await;
    assert_eq!(
        condition(&status(&world), "SpecAccepted")["reason"],
        "VersionSkipRefused"
    );
}

fn tag(world: &World) -> String {
    let image = text(&world.get("pods", "rivven-x-0")["spec"]["containers"][0]["image"]);
    image.replace("ghcr.io/hupe1980/rivvend:", "")
}

fn logins() -> Value {
    json!({ "auth": { "enabled": true, "mechanism": "scram", "mode": "Enforce" } })
}

/// Starts a broker under an operator that leaves `latest` unresolved, as earlier ones did.
async fn unresolved() -> World {
    let mut world: World = World::new(1);
    world.allowed.images = vec!["ghcr.io/hupe1980/rivvend:latest".to_owned()];
    world.start(|_| {});
    world.allowed = Allowed::default();
    world
        .apply_and_settle(cluster(&json!({ "replicas": 1 })))
        .await;
    assert_eq!(tag(&world), "latest");
    world
}

/// Restarts the operator with the status that an earlier one would have written.
pub async fn upgrade_operator(world: &mut World) {
    world.stop();
    world.edit(CLUSTERS, "x", |it| {
        it["status"]
            .as_object_mut()
            .unwrap()
            .remove("refusedGeneration");
    });
    world.start(|_| {});
    world.pass(30).await;
}

#[tokio::test(start_paused = true)]
async fn latest_is_the_newest_tested_version_and_pinning_it_restarts_nothing() {
    let world: World = World::with(cluster(&json!({ "replicas": 1 }))).await;
    assert_eq!(tag(&world), "0.0.22");
    let before = pods(&world);
    for version in ["0.0.22", "latest"] {
        changed(&world, json!({ "version": version })).await;
        assert_phase(&status(&world), "Ready", "AsWanted");
        assert_eq!(pods(&world), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_latest_starts_from_a_backup() {
    let world: World = World::started();
    world.behave(|pod| (pod["spec"]["restartPolicy"] != "Always").then_some(Behaviour::Ends));
    let mut restored = crate::restore::restored("x", "Retain");
    restored["spec"]["version"] = json!("latest");
    world.apply_and_settle(restored).await;
    assert_eq!(tag(&world), "0.0.22");
}

#[tokio::test(start_paused = true)]
async fn latest_stays_unresolved_after_a_newer_version_but_not_on_an_adopted_volume() {
    let world: World = World::with(cluster(&json!({ "replicas": 1, "version": "0.0.99" }))).await;
    changed(&world, json!({ "version": "latest" })).await;
    assert_eq!(tag(&world), "latest");

    world.delete(CLUSTERS, "x");
    world.settle().await.unwrap();
    world
        .apply_and_settle(cluster(&json!({ "replicas": 1 })))
        .await;
    world.annotate(CLUSTERS, "x", "rivven.io/adopt-volumes", Some("true"));
    reports(&world, "AsWanted").await;
    assert_eq!(tag(&world), "0.0.22");
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_of_latest_is_resolved_at_its_next_restart() {
    let mut world = unresolved().await;
    let before = pods(&world);
    upgrade_operator(&mut world).await;
    changed(&world, json!({ "minReadySeconds": 1 })).await;
    assert_eq!(pods(&world), before);
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    world.pass(30).await;
    reports(&world, "AsWanted").await;
    assert_eq!(tag(&world), "0.0.22");
    let evictions = world
        .log()
        .effective()
        .only(|it| it.subresource == "eviction");
    assert_eq!(evictions.0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_edit_that_was_refused_before_the_upgrade_waits_for_the_next_edit() {
    let mut world = unresolved().await;
    let before = pods(&world);
    changed(&world, logins()).await;
    upgrade_operator(&mut world).await;
    restart_operator(&mut world).await;
    assert_phase(&status(&world), "Ready", "BrokerCannotAuthenticate");
    assert_eq!(pods(&world), before);
    change(&world, &json!({ "minReadySeconds": 1 }));
    reports(&world, "AsWanted").await;
    assert_eq!(tag(&world), "0.0.22");
}

#[tokio::test(start_paused = true)]
async fn the_edit_that_resolves_latest_can_be_rolled_back() {
    let mut world = unresolved().await;
    upgrade_operator(&mut world).await;
    world.behave(|pod| {
        (pod["metadata"]["labels"]["broken"] == "yes").then(|| Behaviour::CrashLoop("no".into()))
    });
    change(&world, &json!({ "podLabels": { "broken": "yes" } }));
    world.pass(20).await;
    world.sim.advance(Duration::from_mins(5));
    until_reason(&world, "RolloutHalted").await;
    world.pass(60).await;
    assert_phase(&status(&world), "Ready", "RolloutHalted");
    assert_eq!(tag(&world), "latest");
}
