//! When logins bring rules, and how a running cluster gets them.

use rivven_broker_client::access::{Mode, Right};
use serde_json::json;

use super::{applied, policy, topic, user};
use crate::generations::{ALONE, upgraded};
use crate::support::{
    TOPICS, World, assert_condition, assert_message, assert_phase, changed, cluster, condition,
    pods, replace, status,
};

async fn add_application(world: &World) {
    world.apply(user("app", &json!({})));
    world
        .apply_and_settle(topic("orders", "user:app", "Read"))
        .await;
}

#[tokio::test(start_paused = true)]
async fn logins_bring_rules_on_a_new_cluster_unless_they_are_turned_off() {
    let file = cluster(&json!({ "auth": { "enabled": true, "mechanism": "scram" } }));
    let world: World = World::with(file.clone()).await;
    add_application(&world).await;
    replace(&world, &file).await;
    world.settle().await.unwrap();
    assert!(policy(&world).allows_topic("app", Right::Read, "orders"));
    assert!(!policy(&world).allows_topic("app", Right::Write, "orders"));
    assert_phase(&world.status(TOPICS, "orders"), "Ready", "AsWanted");

    changed(&world, json!({ "auth": { "rbac": { "enabled": false } } })).await;
    assert!(policy(&world).allows_topic("app", Right::Write, "orders"));
    assert_phase(&world.status(TOPICS, "orders"), "Ready", "RulesOff");
}

#[tokio::test(start_paused = true)]
async fn a_topic_whose_rules_nothing_enforces_is_ready_but_not_as_wanted() {
    let world: World = World::with(cluster(&json!({}))).await;
    add_application(&world).await;
    let status = world.status(TOPICS, "orders");
    assert_phase(&status, "Ready", "AuthenticationOff");
    assert!(condition(&status, "Stalled").is_null() && condition(&status, "Reconciling").is_null());
}

#[tokio::test(start_paused = true)]
async fn an_older_cluster_gets_rules_on_request_and_can_audit_them_while_logins_stay_required() {
    for is_old_proxy in [false, true] {
        let world: World = upgraded(ALONE).await;
        *world.fleet.proxy().is_old.lock().unwrap() = is_old_proxy;
        changed(
            &world,
            json!({ "auth": { "enabled": true, "mechanism": "scram", "mode": "Enforce" } }),
        )
        .await;
        add_application(&world).await;
        assert_condition(&applied(&world, "orders"), "False", "RulesOff");

        let before = pods(&world);
        changed(
            &world,
            json!({ "auth": { "mode": "AuditRules", "rbac": { "enabled": true } } }),
        )
        .await;
        let audited = policy(&world);
        assert_eq!(
            (audited.mode, audited.rules, audited.audit_rules),
            (Mode::Enforce, false, true)
        );
        assert!(audited.topics.contains_key("orders"));
        assert_condition(&applied(&world, "orders"), "False", "AuditMode");
        let advice = if is_old_proxy {
            "restart the broker"
        } else {
            "set `auth.mode: Enforce`"
        };
        assert_message(&condition(&status(&world), "ClientsRestricted"), advice);

        changed(&world, json!({ "auth": { "mode": "Enforce" } })).await;
        assert_condition(&applied(&world, "orders"), "True", "AsWanted");
        assert_eq!(pods(&world), before);
    }
}
