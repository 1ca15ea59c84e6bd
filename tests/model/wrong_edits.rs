//! A wrong edit can be corrected, and holds back only what depends on its pod.

use kube::api::{Api, Patch, PatchParams};
use rivven_operator::api::RivvenCluster;
use rivven_sim::Behaviour;
use serde_json::{Value, json};

use crate::changes::{break_only_the_broker, mistakes};
use crate::one_broker::{message, reports, running, unguarded};
use crate::support::{
    CLAIMS, CLUSTERS, SETS, World, as_wanted, assert_message, change, changed, condition, grown,
    pods, status, text, until,
};

fn in_force(world: &World) -> Value {
    let set = &world.list(SETS)[0];
    serde_json::from_str(&text(
        &set["metadata"]["annotations"]["rivven.io/accepted-spec"],
    ))
    .unwrap()
}

fn admits_shop(world: &World) -> bool {
    json!(world.each("networkpolicies.networking.k8s.io", "/spec"))
        .to_string()
        .contains("shop")
}

#[tokio::test(start_paused = true)]
async fn a_refused_pod_holds_back_only_what_can_delete_data_or_needs_its_logins() {
    let world = running().await;
    world.behave(mistakes);
    let before = pods(&world);
    change(
        &world,
        &json!({
            "serviceAccountName": "rivvn",
            "storage": { "size": "2Gi", "reclaimPolicy": "Delete", "deleteExpired": "ManagedTopics" },
            "config": { "logRetentionHours": 999, "logRetentionBytes": 1 << 30 },
            "auth": { "enabled": true, "mechanism": "scram", "mode": "Enforce" },
            "networkPolicy": { "clientsFrom": ["shop"] },
        }),
    );
    grown(&world, "2Gi").await;
    reports(&world, "PodCheckFailed").await;
    let spec = in_force(&world);
    assert_eq!(spec["config"]["logRetentionHours"], 999);
    assert_eq!(spec["config"]["logRetentionBytes"], -1);
    assert_eq!(spec["storage"]["deleteExpired"], "ManagedTopics");
    assert!(!admits_shop(&world));

    changed(&world, json!({ "auth": null })).await;
    assert!(admits_shop(&world));
    assert_eq!(pods(&world), before);

    world.delete(CLUSTERS, "x");
    world.pass(90).await;
    assert_eq!(world.find(CLUSTERS, "x"), None);
    assert_eq!(world.list(CLAIMS).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_size_that_an_earlier_operator_refused_stops_no_broker_until_the_next_edit() {
    let mut world = unguarded().await;
    world.behave(mistakes);
    change(&world, &json!({ "serviceAccountName": "rivvn" }));
    reports(&world, "PodCheckFailed").await;
    world.stop();
    change(&world, &json!({ "storage": { "size": "2Gi" } }));
    let generation = &world.get(CLUSTERS, "x")["metadata"]["generation"];
    let earlier =
        json!({ "status": { "observedGeneration": generation, "refusedGeneration": null } });
    Api::<RivvenCluster>::namespaced(world.sim.client("earlier operator"), "default")
        .patch_status("x", &PatchParams::default(), &Patch::Merge(earlier))
        .await
        .unwrap();

    let before = pods(&world);
    world.restart();
    world.pass(60).await;
    assert_eq!(pods(&world), before);
    assert_message(&status(&world), "with the next edit");
    change(&world, &json!({ "storage": { "size": "3Gi" } }));
    grown(&world, "3Gi").await;
}

#[tokio::test(start_paused = true)]
async fn a_rollback_is_announced_follows_the_third_crash_and_does_not_blame_the_correction() {
    let world = running().await;
    let crash = Behaviour::CrashLoop("no such level".to_owned());
    break_only_the_broker(&world, crash.clone());
    change(&world, &json!({ "config": { "logLevel": "debug" } }));
    let announcement = "change of config, and the operator rolls back after 3 crashes, or at";
    until(&world, "announced", |_| {
        message(&world).contains(announcement)
    })
    .await;
    let began = world.sim.now();

    world.behave(move |pod| {
        mistakes(pod).or_else(|| {
            pod["spec"]
                .to_string()
                .contains("debug")
                .then(|| crash.clone())
        })
    });
    change(
        &world,
        &json!({ "config": { "logLevel": null }, "serviceAccountName": "rivvn" }),
    );
    until(&world, "rolled back", |status| status["phase"] == "Ready").await;
    assert!((world.sim.now() - began).num_seconds() < 120);
    assert_eq!(
        status(&world)["reason"],
        "PodCheckFailed",
        "{}",
        message(&world)
    );

    world.behave(|_| Some(Behaviour::Ok));
    as_wanted(&world).await;
    assert_eq!(in_force(&world)["serviceAccountName"], "rivvn");
}

#[tokio::test(start_paused = true)]
async fn a_wrong_version_does_not_keep_the_volume_of_a_protected_broker_from_growing() {
    let world = crate::rebuild::protected("OnRequest").await;
    let before = pods(&world);
    change(
        &world,
        &json!({ "version": "0.0.2", "storage": { "size": "2Gi" } }),
    );
    grown(&world, "2Gi").await;
    let refusal = condition(&status(&world), "SpecAccepted");
    assert_eq!(refusal["reason"], "DowngradeRefused", "{refusal}");
    assert_eq!(pods(&world), before);
}
