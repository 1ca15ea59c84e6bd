//! Required labels, optional objects, and the warnings in the message.

use super::*;
use crate::support::{
    CLAIMS, CLUSTERS, assert_message, assert_phase, changed, condition, pods, restarted, status,
};

#[tokio::test(start_paused = true)]
async fn an_existing_claim_follows_the_inherited_metadata_or_the_refusal_is_quoted() {
    let labels = |it| json!({ "inheritedMetadata": { "labels": it } });
    let world = with_broker(&labels(json!({ "old": "1" }))).await;
    changed(&world, labels(json!({ "old": null, "team": "shop" }))).await;
    let claim = world.get(CLAIMS, "data-rivven-x-0");
    assert_eq!(claim["metadata"]["labels"]["team"], "shop");
    assert!(claim["metadata"]["labels"]["old"].is_null());

    world
        .sim
        .refuse(|it| (it["kind"] == "PersistentVolumeClaim").then(|| REFUSAL.into()));
    changed(&world, labels(json!({ "team": "lab" }))).await;
    assert_message(&status(&world), REFUSAL);
    assert_eq!(world.log().only(|it| it.code == 403).0.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_broker_starts_without_a_refused_budget_and_the_operator_then_stays_silent() {
    let world = started(1);
    world
        .sim
        .refuse(|it| (it["kind"] == "PodDisruptionBudget").then(|| REFUSAL.into()));
    world.apply_and_settle(one_broker(&json!({}))).await;
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_message(&status(&world), REFUSAL);
    assert_message(
        &condition(&status(&world), "BudgetAdmitted"),
        "podDisruptionBudget.enabled",
    );
    let before = world.log().0.len();
    world.pass(130).await;
    assert_eq!(world.log().lines()[before..], [""; 0]);
    changed(
        &world,
        json!({ "podDisruptionBudget": { "enabled": false } }),
    )
    .await;
    assert!(condition(&status(&world), "BudgetAdmitted").is_null());
}

#[tokio::test(start_paused = true)]
async fn a_refused_budget_does_not_leave_the_volume_unprotected() {
    let world = started(1);
    world
        .sim
        .refuse(|it| (it["kind"] == "PodDisruptionBudget").then(|| REFUSAL.into()));
    world.apply_and_settle(one_broker(&json!({}))).await;
    let set = world.get(crate::support::SETS, "rivven-x");
    let placeholder = &set["spec"]["volumeClaimTemplates"][0]["spec"]["volumeName"];
    assert!(placeholder.is_string(), "{set}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_network_policy_holds_the_broker_until_it_is_turned_off() {
    let world = started(1);
    world
        .sim
        .refuse(|it| (it["kind"] == "NetworkPolicy").then(|| REFUSAL.into()));
    world.apply(one_broker(&json!({})));
    says(&world, CLUSTERS, "x", REFUSAL).await;
    world.pass(5).await;
    assert!(pods(&world).is_empty());
    changed(&world, json!({ "networkPolicy": { "enabled": false } })).await;
    assert_phase(&status(&world), "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn a_budget_that_blocks_drains_allows_a_requested_restart_and_can_be_turned_off() {
    let world = with_broker(&json!({ "podDisruptionBudget": { "maxUnavailable": 0 } })).await;
    assert_eq!(world.each(BUDGETS, "/spec/maxUnavailable"), [0]);
    let before = pods(&world);
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    restarted(&world, &before).await;
    changed(
        &world,
        json!({ "podDisruptionBudget": { "enabled": false } }),
    )
    .await;
    assert!(world.list(BUDGETS).is_empty());
    assert_eq!(created(&world, BROKER), 2);
}

#[tokio::test(start_paused = true)]
async fn the_message_names_every_warning_such_as_a_delay_that_a_reboot_can_outlast() {
    let rebuild = json!({ "backupRef": { "name": "b" }, "onNodeLoss": true, "delaySeconds": 120 });
    let world = with_broker(&json!({ "storage": { "rebuild": rebuild } })).await;
    assert_message(&status(&world), "RebuildImpossible");
    assert_message(&status(&world), "RebuildDelayShort");
    changed(
        &world,
        json!({ "storage": { "rebuild": { "delaySeconds": 900 } } }),
    )
    .await;
    assert!(!status(&world).to_string().contains("RebuildDelayShort"));
}
