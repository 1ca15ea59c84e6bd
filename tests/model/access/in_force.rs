//! A protection or a rule that is not in force is not reported as success.

use rivven_sim::{Fault, Matcher, Session, Verb};

use super::*;
use crate::support::{
    CLUSTERS, assert_condition, assert_message, assert_phase, changed, pods, status,
};

/// Returns the conditions that deployment tools read, each with its reason.
fn unfinished(status: &Value) -> Vec<String> {
    let describe = |kind| {
        Some(format!(
            "{kind} {}",
            condition(status, kind)["reason"].as_str()?
        ))
    };
    ["Stalled", "Reconciling"]
        .into_iter()
        .filter_map(describe)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_protection_without_its_switch_is_a_warning_and_any_other_setting_is_advice() {
    let world = secured(&json!({})).await;
    let before = pods(&world);
    let alerts = || {
        world
            .scrape()
            .lines()
            .filter(|it| it.starts_with("rivven_operator_reason{"))
            .count()
    };
    let usual = alerts();
    changed(&world, json!({ "metrics": { "scrapeInterval": "5s" } })).await;
    assert_phase(&status(&world), "Ready", "AsWanted");
    assert_message(&status(&world), "no effect: metrics.scrapeInterval");
    assert_eq!(alerts(), usual);

    changed(
        &world,
        json!({ "tls": { "clientCaSecretName": "clients", "certSecretName": "own" } }),
    )
    .await;
    assert_phase(&status(&world), "Ready", "ProtectionOff");
    let report = condition(&status(&world), "SettingsApplied");
    assert_message(
        &report,
        "tls.certSecretName, tls.clientCaSecretName need tls.enabled",
    );
    assert_message(
        &report,
        "metrics.scrapeInterval needs metrics.serviceMonitor",
    );
    assert_eq!(alerts(), usual + 1);
    assert_eq!(unfinished(&status(&world)), [""; 0]);

    changed(&world, json!({ "tls": null, "metrics": null })).await;
    assert!(condition(&status(&world), "SettingsApplied").is_null());
    world.annotate(CLUSTERS, "x", "rivven.io/rotate", Some("1"));
    world.settle().await.unwrap();
    assert_message(
        &condition(&status(&world), "SettingsApplied"),
        "rivven.io/rotate needs to be on another object (RivvenUser)",
    );
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn an_outside_address_in_audit_mode_opens_and_is_reported() {
    let world = secured(&json!({ "mode": "Audit" })).await;
    changed(&world, json!({ "externalAccess": { "type": "NodePort" } })).await;
    assert!(world.find("services", "rivven-x-0-ext").is_some());
    let open = condition(&status(&world), "ClientsRestricted");
    assert_condition(&open, "False", "OpenToOutside");
    assert_message(&open, "auth.mode is Audit");
    changed(&world, auth(&json!({ "mode": "Enforce" }))).await;
    assert!(condition(&status(&world), "ClientsRestricted").is_null());
}

#[tokio::test(start_paused = true)]
async fn deployment_tools_wait_for_enforced_rules_and_fail_for_an_invalid_one() {
    let mut world = secured(&json!({ "mode": "Audit" })).await;
    let of = |world: &World, name| unfinished(&world.status(TOPICS, name));
    world.apply_and_settle(topic("typo", "app", "Read")).await;
    assert_eq!(of(&world, "typo"), [""; 0]);
    changed(&world, auth(&json!({ "mode": "Enforce" }))).await;
    assert_eq!(of(&world, "typo"), ["Stalled InvalidSpec"]);

    freeze(&world, true);
    world.change("RivvenTopic", "typo", &json!({ "partitions": 2 }));
    world.apply(topic("orders", "*", "Read"));
    world.pass(10).await;
    assert_eq!(world.fleet.topics()["typo"].partitions, 2);
    assert_phase(&world.status(TOPICS, "typo"), "Ready", "InvalidSpec");
    assert_condition(
        &condition(&world.status(TOPICS, "typo"), "SpecAccepted"),
        "True",
        "Accepted",
    );
    assert_eq!(of(&world, "orders"), ["Reconciling WaitingForProxy"]);

    changed(&world, json!({ "stopped": true })).await;
    world.restart();
    world.settle().await.unwrap();
    assert_eq!(of(&world, "orders"), [""; 0]);
    assert_eq!(of(&world, "typo"), ["Stalled InvalidSpec"]);

    freeze(&world, false);
    let acls = json!([{ "principal": "*", "operations": ["Read"] }]);
    world.change("RivvenTopic", "typo", &json!({ "acls": acls }));
    changed(&world, json!({ "stopped": false })).await;
    assert_eq!([of(&world, "typo"), of(&world, "orders")].concat(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn deployment_tools_wait_for_the_config_map_of_roles() {
    let world = secured(&json!({})).await;
    changed(
        &world,
        json!({ "auth": { "rbac": { "configMapName": "roles" } } }),
    )
    .await;
    assert_phase(&status(&world), "Ready", "AccessNotApplied");
    assert_eq!(
        unfinished(&status(&world)),
        ["Reconciling AccessNotApplied"]
    );
    let roles = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "roles" }, "data": { "rbac.yaml": "roles: {}" } });
    world.apply_and_settle(roles).await;
    assert_eq!(unfinished(&status(&world)), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_principal_without_a_login_is_a_warning_that_suggests_only_the_teams_own() {
    let world = secured(&json!({})).await;
    let status = || team_status(&world, TOPICS, "team.orders");
    world.apply(user("billings", &json!({})));
    world
        .apply_and_settle(of_team(topic("team.orders", "user:billing", "Read")))
        .await;
    assert_phase(&status(), "Ready", "PrerequisiteMissing");
    assert_message(&status(), "user:billing matches no login");
    assert!(!status().to_string().contains("billings"));
    assert_eq!(unfinished(&status()), [""; 0]);

    world
        .apply_and_settle(of_team(user("audit", &json!({}))))
        .await;
    assert!(!status().to_string().contains("audit"));
    world
        .apply_and_settle(of_team(user("biling", &json!({}))))
        .await;
    assert_message(&status(), "write user:team.biling");
    world.apply_and_settle(user("billing", &json!({}))).await;
    assert_phase(&status(), "Ready", "AsWanted");
}

/// Starts another operator, whose reads of Secrets fail.
fn fail_secrets(world: &mut World, code: u16) -> Session {
    let reads = Matcher {
        verb: Some(Verb::Get),
        ..Matcher::plural("secrets")
    };
    world.stop();
    world.start(|session| {
        for nth in 1..2000 {
            session.on(reads.clone(), nth, Fault::Answer(code));
        }
    })
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_read_is_reported_at_once() {
    let mut world = secured(&json!({})).await;
    world.apply_and_settle(user("app", &json!({}))).await;
    fail_secrets(&mut world, 403);
    world.pass(5).await;
    assert_eq!(
        unfinished(&world.status(USERS, "app")),
        ["Reconciling Unreadable"]
    );
}

#[tokio::test(start_paused = true)]
async fn an_observation_that_fails_for_a_minute_adds_one_condition_and_keeps_the_rest() {
    let mut world = secured(&json!({})).await;
    world.apply_and_settle(user("app", &json!({}))).await;
    let before = world.status(USERS, "app");
    let session = fail_secrets(&mut world, 503);
    world.pass(55).await;
    assert_eq!(world.status(USERS, "app"), before);
    let requests = || {
        world
            .log()
            .only(|it| it.key.plural == "rivvenusers")
            .lines()
    };
    let earlier = requests().len();

    world.pass(300).await;
    let mut after = world.status(USERS, "app");
    assert_eq!(unfinished(&after), ["Reconciling Unreadable"]);
    let added = after["conditions"].as_array_mut().unwrap().pop().unwrap();
    assert_message(&added, "Secret default/rivven-app-user");
    assert_eq!(after, before);
    assert_eq!(requests().len(), earlier + 1, "{:?}", requests());
    assert!(world.scrape().contains(r#"name="app",phase="Ready""#));

    session.cut();
    world.settle().await.unwrap();
    assert_eq!(unfinished(&world.status(USERS, "app")), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_stops_without_its_secrets() {
    let mut world = secured(&json!({})).await;
    changed(&world, json!({ "tls": { "enabled": true } })).await;
    fail_secrets(&mut world, 403);
    changed(&world, json!({ "stopped": true })).await;
    assert!(pods(&world).is_empty(), "{:#}", status(&world));
}
