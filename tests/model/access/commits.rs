//! Commits that change several things at once, and their reverts.

use std::time::Duration;

use rivven_sim::Behaviour;
use serde_json::{Value, json};

use super::{USERS, accepts, auth, of_team, secret, secured, user};
use crate::one_broker::{close_windows, reports, running};
use crate::support::connects::CONNECTS;
use crate::support::{
    BACKUPS, CLUSTERS, SETS, World, assert_message, assert_phase, backup, change, changed,
    condition, connect, grown, over, restore, status, text, topic_of_x,
};

fn has_logins(world: &World) -> bool {
    world.get("pods", "rivven-x-0")["metadata"]["annotations"]["rivven.io/logins"] == "true"
}

fn network(world: &World) -> (Value, bool) {
    let policy = world.get("networkpolicies.networking.k8s.io", "rivven-x")["spec"].take();
    (policy, world.find("services", "rivven-x-0-ext").is_some())
}

/// Gives a broker with `logLevel: debug` this behaviour. The checks of its pod pass.
fn with_debug_log(world: &World, behaviour: Behaviour) {
    world.behave(move |pod| {
        let is_changed = pod["spec"]["containers"][0]["env"]
            .to_string()
            .contains("debug");
        (is_changed && pod["metadata"]["name"] == "rivven-x-0").then(|| behaviour.clone())
    });
}

async fn miss_deadline(world: &World) {
    world.pass(20).await;
    world.sim.advance(Duration::from_mins(5));
    world.pass(30).await;
}

#[tokio::test(start_paused = true)]
async fn the_network_opens_only_with_the_logins_and_a_rollback_keeps_the_narrower_of_each() {
    let world = running().await;
    with_debug_log(&world, Behaviour::Creating);
    close_windows(&world).await;
    let before = network(&world);
    let commit = json!({ "externalAccess": { "type": "NodePort" }, "networkPolicy": { "clientsFrom": ["*"] }, "config": { "logLevel": "debug" } });
    changed(&world, over(commit, &auth(&json!({ "mode": "Enforce" })))).await;
    assert_eq!(
        (network(&world), has_logins(&world)),
        (before.clone(), false)
    );
    assert_message(&status(&world), "the network is not widened");

    world.apply(user("early", &json!({})));
    world.pass(10).await;
    assert_message(&world.status(USERS, "early"), "window");
    change(&world, &json!({ "maintenanceWindows": null }));
    miss_deadline(&world).await;
    assert_phase(&status(&world), "Ready", "RolloutHalted");
    assert_eq!(
        (network(&world), has_logins(&world)),
        (before.clone(), true)
    );

    change(&world, &json!({ "config": { "logLevel": "info" } }));
    reports(&world, "AsWanted").await;
    assert!(network(&world).0 != before.0 && network(&world).1);
}

#[tokio::test(start_paused = true)]
async fn a_revert_applies_although_the_volume_cannot_shrink() {
    let world = running().await;
    let commit =
        |size, level| json!({ "storage": { "size": size }, "config": { "logLevel": level } });
    change(&world, &commit("2Gi", "debug"));
    grown(&world, "2Gi").await;
    change(&world, &commit("1Gi", "info"));
    reports(&world, "StorageShrinkRefused").await;
    assert!(
        !world
            .get("pods", "rivven-x-0")
            .to_string()
            .contains("debug")
    );
    assert_eq!(status(&world)["storage"], "2Gi");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_secret_of_the_operator_is_written_again_when_a_pod_lacks_it() {
    let world = secured(&json!({})).await;
    for name in ["rivven-x-auth", "rivven-x-access"] {
        world.settle().await.unwrap();
        let before = world.get("secrets", name)["data"].take();
        world.delete("secrets", name);
        world.delete("pods", "rivven-x-0");
        world.pass(20).await;
        assert_phase(&status(&world), "Ready", "AsWanted");
        assert_eq!(world.get("secrets", name)["data"], before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_password_is_rotated_and_a_restored_one_is_adopted() {
    const SECRET: &str = "rivven-app-user";
    let world = secured(&json!({})).await;
    world.secret("own", &[("password", "chosen")]);
    world
        .apply_and_settle(user(
            "app",
            &json!({ "passwordSecretRef": { "name": "own" }, "rotationGraceSeconds": 0 }),
        ))
        .await;
    assert!(accepts(&world, "app", "chosen"));
    world.change("RivvenUser", "app", &json!({ "passwordSecretRef": null }));
    world.settle().await.unwrap();
    let generated = secret(&world, SECRET, "password");
    assert!(accepts(&world, "app", &generated) && !accepts(&world, "app", "chosen"));

    let mut saved = world.get("secrets", SECRET);
    saved["metadata"] =
        json!({ "name": SECRET, "namespace": "default", "labels": saved["metadata"]["labels"] });
    world.delete(USERS, "app");
    world.settle().await.unwrap();
    world.apply(saved);
    world.apply_and_settle(user("app", &json!({}))).await;
    assert!(accepts(&world, "app", &generated));
    assert_eq!(
        world.get("secrets", SECRET)["metadata"]["ownerReferences"][0]["uid"],
        world.uid(USERS, "app")
    );
}

#[tokio::test(start_paused = true)]
async fn backups_and_restores_quote_the_quota_that_refuses_their_pods() {
    let world = running().await;
    world.sim.behave_image(
        "operator:test",
        Behaviour::Forbidden("failed quota: q: must specify limits.cpu".to_owned()),
    );
    world.apply(backup(&json!({})));
    world.apply(restore(&json!({})));
    world.pass(35).await;
    for status in [
        world.status(BACKUPS, "b"),
        world.status("rivvenrestores.rivven.io", "r"),
    ] {
        assert_phase(&status, "Degraded", "PodRefused");
        assert_message(&status, "must specify limits.cpu");
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_end_of_logins_is_reported_and_can_be_reverted_until_it_is_confirmed() {
        let world = secured(&json!({})).await;
        change(&world, &json!({ "auth": null }));
        reports(&world, "LoginsEnded").await;
        assert_message(&status(&world), "anybody");
        assert_eq!(world.warnings("LoginsEnded"), 1);
        change(&world, &auth(&json!({})));
        reports(&world, "AsWanted").await;
        assert!(has_logins(&world));

        change(&world, &json!({ "auth": null }));
        reports(&world, "LoginsEnded").await;
        let advice = text(&condition(&status(&world), "LoginsKept")["message"]);
        let id = advice
            .split_once("confirm-open=")
            .unwrap()
            .1
            .split('.')
            .next();
        world.annotate(CLUSTERS, "x", "rivven.io/confirm-open", id);
        reports(&world, "AsWanted").await;
        change(&world, &auth(&json!({})));
        reports(&world, "InvalidSpec").await;
    }

    #[tokio::test(start_paused = true)]
    async fn no_rollback_returns_to_a_pruned_secret_or_stays_with_a_pod_that_does_not_start() {
        for is_pruned in [true, false] {
            let world = running().await;
            let commit = |name, level| {
                world.secret(name, &[("k", "v")]);
                let env = json!([{ "name": "NOTE", "valueFrom": { "secretKeyRef": { "name": name, "key": "k" } } }]);
                json!({ "env": env, "config": { "logLevel": level } })
            };
            changed(&world, commit("note-1", "info")).await;
            with_debug_log(&world, Behaviour::Creating);
            changed(&world, commit("note-2", "debug")).await;
            world.sim.behave_pod("rivven-x-0", Behaviour::Creating);
            if is_pruned {
                world.delete("secrets", "note-1");
            }
            miss_deadline(&world).await;
            assert_eq!(
                world.list(SETS)[0]["spec"].to_string().contains("note-2"),
                is_pruned
            );
            with_debug_log(&world, Behaviour::Ok);
            miss_deadline(&world).await;
            assert_phase(&status(&world), "Ready", "AsWanted");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_sink_of_another_team_learns_nothing_from_retention() {
        let mut world = secured(&json!({})).await;
        world.resync = Duration::from_secs(8);
        world.restart();
        change(
            &world,
            &json!({ "storage": { "deleteExpired": "ManagedTopics" } }),
        );
        let sink = |topic| {
            of_team(connect(
                &json!({ "sinks": [{ "name": "s", "connector": "stdout", "topics": ["team.own", topic], "consumerGroup": "team.g" }] }),
            ))
        };
        for topic in ["payroll", "team.own"] {
            world.apply(topic_of_x(
                topic,
                &json!({ "config": { "retentionMs": 3_600_000 } }),
            ));
        }
        world.apply_and_settle(sink("team.*")).await;
        world.apply_and_settle(sink("*")).await;
        for topic in ["payroll", "team.own"] {
            world.fleet.publish(topic, 0, 5, None);
        }
        world.fleet.commit("team.g", "team.own", 0, 1);
        // A cached listing has the broker's time from before a jump, which delays retention by up to that jump.
        for _ in 0..6 {
            world.sim.advance(Duration::from_mins(20));
            world.pass(10).await;
        }
        assert!(world.fleet.read("payroll", 0).0.is_empty());
        let seen = world.sim.get(CONNECTS, "team", "p").unwrap().to_string();
        assert!(
            seen.contains("rivven.io/undelivered") && !seen.contains("payroll"),
            "{seen}"
        );
    }
}
