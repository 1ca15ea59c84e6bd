//! A `RivvenUser` on a broker that checks no logins, and while logins are turned on and off.

use std::time::Duration;

use rivven_sim::Verb;
use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use super::{USERS, accepts, auth, of_team, secret, team_status, user};
use crate::support::proxy::decoded;
use crate::support::{
    World, as_wanted, assert_condition, assert_message, assert_phase, change, changed, cluster,
    condition, over,
};

const SECRET: &str = "rivven-app-user";

/// No resync comes within a test, so none hides a missing trigger.
fn created(more: &Value) -> World {
    let world = World::with_resync(Duration::from_hours(1));
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    let spec = json!({ "replicas": 1, "version": "0.0.22" });
    world.apply(cluster(&over(spec, more)));
    world
}

#[track_caller]
fn assert_advises(status: &Value) {
    assert_phase(status, "Ready", "AsWanted");
    assert_message(status, "protect nothing");
    assert_condition(
        &condition(status, "SettingsApplied"),
        "False",
        "AuthenticationOff",
    );
}

#[tokio::test(start_paused = true)]
async fn an_allowed_namespace_gets_the_ca_for_as_long_as_the_broker_serves_tls() {
    let world = created(&json!({ "tls": { "enabled": true } }));
    as_wanted(&world).await;
    world
        .apply_and_settle(of_team(user("app", &json!({}))))
        .await;
    assert_phase(
        &team_status(&world, USERS, "app"),
        "Pending",
        "NamespaceNotAllowed",
    );
    assert!(world.sim.get("secrets", "team", SECRET).is_none());

    changed(&world, json!({ "allowedNamespaces": ["team"] })).await;
    assert_advises(&team_status(&world, USERS, "app"));
    let file = |key: &str| {
        let secret = world.sim.get("secrets", "team", SECRET).unwrap();
        String::from_utf8(decoded(secret["data"].get(key)?)?).ok()
    };
    let (ca, password) = (file("ca.crt").unwrap(), file("password").unwrap());
    assert_eq!(
        world.get("configmaps", "rivven-x-config")["data"]["ca.crt"],
        ca
    );
    assert_eq!(file("username").unwrap(), "team.app");

    for enabled in [false, true] {
        change(&world, &json!({ "tls": { "enabled": enabled } }));
        world.pass(45).await;
        assert_eq!(file("ca.crt").as_ref(), enabled.then_some(&ca));
        assert_eq!(file("password").unwrap(), password);
        assert_advises(&team_status(&world, USERS, "app"));
    }
}

#[tokio::test(start_paused = true)]
async fn no_secret_tells_a_client_to_use_plaintext_at_a_broker_with_tls() {
    let world = created(&json!({ "tls": { "enabled": true, "certSecretName": "brokers" } }));
    world.apply_and_settle(user("app", &json!({}))).await;
    assert_phase(&world.status(USERS, "app"), "Pending", "ClusterNotReady");
    assert!(world.find("secrets", SECRET).is_none());

    let ca = Ca::new("ca");
    world.secret(
        "brokers",
        &ca.issue(&["*.rivven-x-headless.default.svc.cluster.local"])
            .data(),
    );
    as_wanted(&world).await;
    world.settle().await.unwrap();
    assert_eq!(secret(&world, SECRET, "ca.crt"), ca.pem());

    // A paused cluster does not repair its ConfigMap.
    changed(&world, json!({ "paused": true })).await;
    world.edit("configmaps", "rivven-x-config", |it| {
        it["data"].as_object_mut().unwrap().remove("ca.crt");
    });
    world.pass(5).await;
    assert_eq!(secret(&world, SECRET, "ca.crt"), ca.pem());
    world.delete("secrets", SECRET);
    world.pass(70).await;
    assert!(world.find("secrets", SECRET).is_none());
    changed(&world, json!({ "paused": false })).await;
    assert_eq!(secret(&world, SECRET, "ca.crt"), ca.pem());
}

#[tokio::test(start_paused = true)]
async fn the_secret_stays_as_it_is_while_logins_are_turned_on_and_off() {
    let world = created(&json!({}));
    world.apply(user("app", &json!({})));
    as_wanted(&world).await;
    world.settle().await.unwrap();
    // The second time, the access Secret still has the password from the first.
    for request in ["rivven.io/rotate", "rivven.io/revoke"] {
        assert_advises(&world.status(USERS, "app"));
        let old = secret(&world, SECRET, "password");
        world.annotate(USERS, "app", request, Some("1"));
        world.settle().await.unwrap();
        let (before, new) = (
            world.get("secrets", SECRET),
            secret(&world, SECRET, "password"),
        );
        assert_ne!(old, new);

        change(&world, &auth(&json!({ "mode": "Enforce" })));
        world.pass(45).await;
        assert!(accepts(&world, "app", &new));
        assert_eq!(accepts(&world, "app", &old), request == "rivven.io/rotate");
        let status = world.status(USERS, "app");
        assert_message(&status, "the proxy has confirmed the login");
        assert!(
            !status.to_string().contains("AuthenticationOff"),
            "{status}"
        );

        change(&world, &json!({ "auth": null }));
        world.pass(45).await;
        assert_eq!(world.get("secrets", SECRET), before);
    }
    for change in world
        .sim
        .history()
        .iter()
        .filter(|it| it.key.plural == "rivvenusers")
    {
        let status = &change.after.as_ref().unwrap()["status"];
        assert_ne!(status["phase"], "Degraded", "{status}");
    }
    world.delete(USERS, "app");
    world.pass(5).await;
    assert!(world.find(USERS, "app").is_none() && world.find("secrets", SECRET).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_user_names_its_ignored_rights_and_then_only_reads_its_secret() {
    let world = created(&json!({}));
    as_wanted(&world).await;
    world
        .apply_and_settle(user("app", &json!({ "roles": ["producer"] })))
        .await;
    let status = world.status(USERS, "app");
    assert_phase(&status, "Ready", "AsWanted");
    assert_message(
        &condition(&status, "SettingsApplied"),
        "roles needs auth.enabled",
    );
    let start = world.log().0.last().unwrap().seq;
    world.pass(180).await;
    let requests = world
        .log()
        .only(|it| it.seq > start && it.verb != Verb::Watch);
    assert_eq!(
        requests.lines(),
        ["get secrets default/rivven-app-user 200"; 3]
    );
}
