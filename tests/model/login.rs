//! Brokers that require a login: the operator's own login, password changes, and the ACLs of topics.

use std::time::Duration;

use crate::support::cluster::Clustered;
use crate::support::{
    CLUSTERS, TOPICS, World, as_wanted, change, cluster, pods, restarted, status, topic,
    topic_of_x, until, until_reason,
};
use rivven_client::Client;
use rivven_protocol::{Request, Response};
use rivven_test_broker::users::password_hash;
use serde_json::{Value, json};

/// Writes the Secret `users` with two users, the operator and an application. The brokers expect the
/// password `operator`, and the operator sends `password_in_secret`.
fn put(world: &World<Clustered>, operator: &str, password_in_secret: &str) {
    let hash =
        |password| json!({ "password_hash": password_hash(password, 4096), "roles": ["admin"] });
    let file =
        json!({ "users": { "operator": hash(operator), "app": hash("app's own") } }).to_string();
    let files = [
        ("users.yaml", &*file),
        ("username", "operator"),
        ("password", password_in_secret),
    ];
    world.secret("users", &files);
}

fn apply(world: &World<Clustered>) {
    let auth = json!({ "enabled": true, "mechanism": "scram", "scramSecretName": "users" });
    world.apply(cluster(
        &json!({ "replicas": 3, "version": "0.1.0", "auth": auth }),
    ));
}

async fn login(world: &World<Clustered>, user: &str, password: &str) -> Result<Client, String> {
    let mut client = Client::connect(&world.fleet.at("rivven-x-1").to_string())
        .await
        .unwrap();
    client
        .authenticate_scram(user, password)
        .await
        .map_err(|error| error.to_string())?;
    Ok(client)
}

fn applied(world: &World<Clustered>, topic: &str) -> (Value, Value) {
    let topic = world.get(TOPICS, topic);
    let conditions = topic["status"]["conditions"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let found = conditions
        .into_iter()
        .find(|condition| condition["type"] == "AclsApplied")
        .unwrap_or_default();
    (found["status"].clone(), found["reason"].clone())
}

#[tokio::test(start_paused = true)]
async fn a_user_gets_no_secret_that_these_brokers_would_refuse() {
    let world = World::<Clustered>::started();
    put(&world, "pw-one", "pw-one");
    apply(&world);
    world.change(
        "RivvenUser",
        "app",
        &json!({ "clusterRef": { "name": "x" } }),
    );
    let reason = || world.status("rivvenusers.rivven.io", "app")["reason"].take();
    until(&world, "the refusal", |_| reason() == "AuthenticationOff").await;
    assert!(world.find("secrets", "rivven-app-user").is_none());
}

#[tokio::test(start_paused = true)]
async fn the_acls_of_a_topic_in_an_unreadable_namespace_are_kept() {
    let mut world = World::<Clustered>::new(1);
    world.namespaces = vec!["default", "team-b"];
    world.apply(
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team-b" } }),
    );
    world.start(|_| {});
    put(&world, "pw-one", "pw-one");
    apply(&world);
    change(&world, &json!({ "allowedNamespaces": ["team-b"] }));
    as_wanted(&world).await;
    let of = |name: &str, namespace: &str, principal: &str| {
        let acls = json!([{ "principal": principal, "operations": ["Read"] }]);
        let reference = json!({ "name": "x", "namespace": "default" });
        let mut topic = topic(
            name,
            &json!({ "clusterRef": reference, "replicationFactor": 3, "acls": acls }),
        );
        topic["metadata"]["namespace"] = json!(namespace);
        topic
    };
    let sim = world.sim.clone();
    let has = |principal: &str| {
        let map = sim.get("configmaps", "default", "rivven-x-config").unwrap();
        map["data"]["acls.yaml"]
            .as_str()
            .unwrap()
            .contains(principal)
    };
    world.apply(of("theirs", "team-b", "user:b"));
    until(&world, "written", |_| has("user:b")).await;

    world.stop();
    world.sim.lose("team-b", true);
    world.start(|_| {});
    world.apply(of("mine", "default", "user:a"));
    until(&world, "written", |_| has("user:a")).await;
    assert!(has("user:b"), "its clients are not cut off");

    world
        .sim
        .delete(TOPICS, "team-b", "theirs", &json!({}))
        .unwrap();
    world.sim.lose("team-b", false);
    until(&world, "taken out", |_| !has("user:b")).await;
    assert!(has("user:a"));
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn login_is_enforced_and_a_password_is_rotated() {
        let mut world = World::<Clustered>::started();
        apply(&world);
        until_reason(&world, "PrerequisiteMissing").await;
        assert!(pods(&world).is_empty());
        put(&world, "pw-one", "pw-one");
        as_wanted(&world).await;
        world.apply(topic_of_x("orders", &json!({ "replicationFactor": 3 })));
        world.settle().await.unwrap();
        assert_eq!(
            world.phase(TOPICS, "orders"),
            "Ready",
            "the operator logged in"
        );

        assert!(matches!(
            world.fleet.client("rivven-x-1", Request::Ping).await,
            Ok(Response::Pong)
        ));
        let refused = world
            .fleet
            .client("rivven-x-1", Request::ListTopics)
            .await
            .unwrap_err();
        assert!(refused.starts_with("AUTHENTICATION_REQUIRED"), "{refused}");
        assert!(login(&world, "app", "guessed").await.is_err());
        assert_eq!(
            login(&world, "app", "app's own")
                .await
                .unwrap()
                .list_topics()
                .await
                .unwrap(),
            ["orders"]
        );

        // Brokers read their users at startup, so during the rollout some expect the old password and some
        // the new one.
        let before = pods(&world);
        put(&world, "pw-two", "pw-two");
        restarted(&world, &before).await;
        assert!(login(&world, "operator", "pw-one").await.is_err());
        assert!(login(&world, "operator", "pw-two").await.is_ok());

        // An operator that never saw the old password also completes the rollout.
        let before = pods(&world);
        world.stop();
        put(&world, "pw-three", "pw-three");
        world.start(|_| {});
        restarted(&world, &before).await;
        world.settle().await.unwrap();
        assert_eq!(world.phase(TOPICS, "orders"), "Ready");

        let reported = format!(
            "{:?}",
            world
                .sim
                .history()
                .iter()
                .filter(|c| c.key.plural != "secrets")
                .collect::<Vec<_>>()
        );
        assert!(
            reported.contains("users-hash")
                && !reported.contains("pw-")
                && !reported.contains("scram-sha-256$"),
            "a secret is told"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_login_is_reported_stops_the_rollout_and_causes_no_lockout() {
        let world = World::<Clustered>::started();
        put(&world, "pw-right", "pw-wrong");
        apply(&world);
        let refused = |status: &Value| status["reason"] == "LoginRefused";
        until(&world, "refused", refused).await;
        let before = pods(&world);
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(refused(&status(&world)), "{:#}", status(&world));
        // Five failed logins would lock the operator out for five minutes.
        put(&world, "pw-right", "pw-right");
        tokio::time::timeout(Duration::from_mins(2), as_wanted(&world))
            .await
            .unwrap();
        assert_eq!(pods(&world), before);

        // The rollout stops after the first restarted broker that rejects the operator's login.
        put(&world, "pw-new", "pw-mistyped");
        until(&world, "refused", |status| {
            refused(status) && pods(&world) != before
        })
        .await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        let now = pods(&world);
        assert_eq!(
            now.iter().filter(|uid| before.contains(uid)).count(),
            2,
            "{:#}",
            status(&world)
        );
        put(&world, "pw-new", "pw-new");
        restarted(&world, &before).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_acls_of_all_topics_are_written_to_the_broker_config_map() {
        let world = World::<Clustered>::started();
        put(&world, "pw-one", "pw-one");
        apply(&world);
        as_wanted(&world).await;
        let of = |principal: &str| {
            let acls = json!([{ "principal": principal, "operations": ["Read"] }]);
            json!({ "clusterRef": { "name": "x", "namespace": "default" }, "replicationFactor": 3, "acls": acls })
        };
        world.apply(topic("orders", &of("user:a")));
        world.settle().await.unwrap();
        assert_eq!(
            applied(&world, "orders"),
            (json!("Unknown"), json!("EnforcementUnknown"))
        );
        let file = || world.get("configmaps", "rivven-x-config")["data"]["acls.yaml"].clone();
        let line = r#"- {"resource":"topic:orders","principal":"user:a","actions":["consume"],"allow":true}"#;
        assert_eq!(file(), format!("acls:\n{line}\n"));

        // A change of ACLs does not change the cluster's status, and a topic without ACLs changes no file.
        let (before, seen) = (pods(&world), world.sim.log().0.len());
        let written = || {
            let since = world
                .log()
                .only(|entry| entry.seq >= seen && entry.verb.writes() && entry.changed);
            since
                .only(|entry| matches!(&*entry.key.plural, "configmaps" | "rivvenclusters"))
                .lines()
        };
        world.apply(topic_of_x("plain", &json!({ "replicationFactor": 3 })));
        world.settle().await.unwrap();
        assert_eq!(written(), Vec::<String>::new());
        world.apply(topic("orders", &of("user:b")));
        world.settle().await.unwrap();
        assert_eq!(
            applied(&world, "orders"),
            (json!("Unknown"), json!("EnforcementUnknown"))
        );
        assert_eq!(
            (written().len(), pods(&world)),
            (1, before),
            "{:?}",
            written()
        );
        assert!(
            file().as_str().unwrap().contains("user:b")
                && !file().as_str().unwrap().contains("user:a")
        );

        // A refused replication factor leaves the topic's previous ACLs in place.
        let mut wrong = of("user:z");
        wrong["replicationFactor"] = json!(2);
        world.apply_and_settle(topic("orders", &wrong)).await;
        assert_eq!(
            applied(&world, "orders"),
            (json!("False"), json!("AclsNotWritten"))
        );
        assert!(
            written().len() == 1 && file().as_str().unwrap().contains("user:b"),
            "{}",
            file()
        );

        // The ACLs of a topic in a disallowed namespace are ignored, even with a forged annotation.
        world.apply(
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "elsewhere" } }),
        );
        let mut forged = topic("forged", &of("user:c"));
        forged["metadata"]["namespace"] = json!("elsewhere");
        let uid = world.get(CLUSTERS, "x")["metadata"]["uid"].clone();
        forged["metadata"]["annotations"] = json!({ "rivven.io/topic-cluster-uid": uid });
        world.apply_and_settle(forged).await;
        assert_eq!(written().len(), 1);
        world.delete(TOPICS, "orders");
        world.settle().await.unwrap();
        // The other writes record on the cluster that the topic is kept.
        let of_files = written().into_iter().filter(|it| it.contains("configmaps"));
        assert_eq!((of_files.count(), file()), (2, json!("acls: []\n")));
    }
}
