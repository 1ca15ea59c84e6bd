//! The generated logins of backups, restores and workers.

use rivven_broker_client::access::Right::{Read, Write};
use rivven_sim::Behaviour;
use serde_json::{Value, json};

use super::{accepts, freeze, of_team, policy, secret, secured, team_status, topic};
use crate::support::{BACKUPS, assert_message, backup, connect, items, restore, text};

const CONNECTS: &str = "rivvenconnects.rivven.io";
const RESTORES: &str = "rivvenrestores.rivven.io";

/// Returns the Secret and the key from which a workload's pods get their password.
fn mounted(workload: &Value) -> (String, String) {
    let mut volumes = items(&workload["spec"]["template"]["spec"]["volumes"]);
    let secret = &volumes.find(|it| it["name"] == "login").unwrap()["secret"];
    assert_eq!(items(&secret["items"]).count(), 1);
    (
        text(&secret["secretName"]),
        text(&secret["items"][0]["key"]),
    )
}

fn sink(name: &str, topic: &str, group: &str) -> Value {
    json!({ "name": name, "connector": "stdout", "topics": [topic], "consumerGroup": group })
}

#[tokio::test(start_paused = true)]
async fn the_connectors_of_a_team_use_only_its_names_and_what_others_grant_it() {
    let world = secured(&json!({})).await;
    world.apply(topic("shared", "user:connect:team.p", "Read"));
    world
        .apply_and_settle(topic("private", "user:app", "Read"))
        .await;
    let sinks = [
        sink("own", "team.a", "team.own"),
        sink("shared", "shared", "team.shared"),
        sink("private", "private", "team.private"),
        sink("all", "*", "team.all"),
        sink("group", "team.a", "billing"),
    ];
    let sources = json!([
        { "name": "squat", "connector": "datagen", "topic": "future" },
        { "name": "checkpoints", "connector": "postgres-cdc", "topic": "team.cdc" },
    ]);
    let spec = json!({ "image": "bundled", "sources": sources, "sinks": sinks });
    world.apply_and_settle(of_team(connect(&spec))).await;
    for connector in items(&team_status(&world, CONNECTS, "p")["connectors"]) {
        let is_allowed = connector["name"] == "own" || connector["name"] == "shared";
        assert_eq!(
            connector["reason"] != "NameNotAllowed",
            is_allowed,
            "{connector}"
        );
    }
    let rules = policy(&world);
    let topics: Vec<_> = rules.users["connect:team.p"].topics.keys().collect();
    assert_eq!(topics, ["team.a", "team.cdc"]);
    assert!(!world.fleet.topics().contains_key("future"));
    assert!(!world.fleet.flushed_offsets("team.own", "team.a").is_empty());
    assert!(world.fleet.flushed_offsets("billing", "team.a").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_refused_edit_keeps_the_rights_of_what_runs() {
    let world = secured(&json!({})).await;
    let reading = |topic| json!([sink("s", topic, "team.g")]);
    for (cluster, sinks, topics) in [
        ("x", reading("team.a"), &["team.a"][..]),
        ("x", reading("private"), &["team.a"]),
        ("typo", reading("team.b"), &["team.a"]),
        ("x", reading("team.b"), &["team.b"]),
        ("typo", json!([]), &[]),
    ] {
        let mut object = of_team(connect(&json!({ "image": "bundled", "sinks": sinks })));
        object["spec"]["clusterRef"]["name"] = json!(cluster);
        world.apply_and_settle(object).await;
        let rules = policy(&world);
        let granted: Vec<_> = rules.users["connect:team.p"].topics.keys().collect();
        assert_eq!(granted, topics, "{cluster} {sinks}");
    }
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pods_start_after_the_proxy_has_their_login_which_ends_with_their_object() {
        let world = secured(&json!({})).await;
        freeze(&world, true);
        let topics = json!({ "include": ["orders"] });
        world.apply(backup(&json!({ "topics": topics })));
        world.apply(restore(
            &json!({ "topics": topics, "rename": { "orders": "again" } }),
        ));
        world.apply(connect(&json!({ "sinks": [sink("log", "orders", "log")] })));
        world.pass(10).await;
        assert!(world.list("jobs.batch").is_empty() && world.list("deployments.apps").is_empty());
        for (resource, name) in [(BACKUPS, "b"), (RESTORES, "r"), (CONNECTS, "p")] {
            let status = world.status(resource, name);
            assert_eq!(status["reason"], "WaitingForProxy", "{status:#}");
            assert_message(&status, "has not confirmed the login");
        }
        freeze(&world, false);
        world.pass(30).await;
        for (resource, name, login) in [
            ("jobs.batch", "rivven-backup-b", "backup:b"),
            ("jobs.batch", "rivven-restore-r", "restore:r"),
            ("deployments.apps", "rivven-connect-p", "connect:default.p"),
        ] {
            let (name, key) = mounted(&world.get(resource, name));
            assert!(
                accepts(&world, login, &secret(&world, &name, &key)),
                "{login}"
            );
            let rules = policy(&world);
            assert!(
                !rules.allows_topic(login, Write, "orders")
                    && !rules.allows_topic(login, Read, "other"),
                "{login}"
            );
        }
        assert!(policy(&world).allows_topic("restore:r", Write, "again"));
        assert_eq!(world.phase(CONNECTS, "p"), "Ready");

        world.sim.behave_image("operator:test", Behaviour::Ends);
        world.delete("jobs.batch", "rivven-restore-r");
        world.delete(BACKUPS, "b");
        world.delete(CONNECTS, "p");
        world.settle().await.unwrap();
        assert_eq!(world.phase(RESTORES, "r"), "Ready");
        assert_eq!(
            policy(&world).users.keys().collect::<Vec<_>>(),
            ["rivven:operator"]
        );
        assert!(world.get("secrets", "rivven-x-access")["data"]["backup.b"].is_null());
    }
}
