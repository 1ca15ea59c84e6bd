//! The consumer group that a certificate gets without a `RivvenUser`.

use std::time::Duration;

use rivven_test_support::certificates::Ca;
use serde_json::{Value, json};

use super::{auth, of_team, policy, user};
use crate::support::{World, as_wanted, changed, cluster, connect, over, topic_of_x};

const HOST: &str = "billing.example.com";

async fn with_certificates(allowed: &[&str]) -> World {
    let world = World::with_resync(Duration::from_hours(1));
    world.apply(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }));
    world.secret("clients", &[("ca.crt", &Ca::new("clients").pem())]);
    let spec = json!({
        "replicas": 1, "version": "0.0.22", "allowedNamespaces": allowed,
        "tls": { "enabled": true, "clientCaSecretName": "clients" },
    });
    world.apply(cluster(&over(spec, &auth(&json!({ "mechanism": "mtls" })))));
    as_wanted(&world).await;
    world
}

fn read_by(topic: &str, logins: &[impl AsRef<str>]) -> Value {
    let acls: Vec<_> = logins
        .iter()
        .map(|it| json!({ "principal": format!("user:{}", it.as_ref()), "operations": ["Read"] }))
        .collect();
    topic_of_x(topic, &json!({ "acls": acls }))
}

/// Returns the entries of the policy with which nobody can log in.
fn with_group(world: &World) -> Vec<String> {
    let mut users = policy(world).users.clone();
    users.retain(|_, user| user.passwords.is_empty());
    users.into_keys().collect()
}

#[tokio::test(start_paused = true)]
async fn a_certificate_gets_only_its_group_and_only_while_a_rule_names_it() {
    let world = with_certificates(&[]).await;
    world
        .apply_and_settle(read_by("orders", &[HOST, "*", "backup:b"]))
        .await;
    assert_eq!(with_group(&world), [HOST]);
    // Every released proxy knows these fields.
    assert_eq!(
        json!(policy(&world).users[HOST]),
        json!({ "passwords": [], "groups": { HOST: ["Read", "Delete"] } })
    );
    world.apply_and_settle(read_by("orders", &["other"])).await;
    assert_eq!(with_group(&world), ["other"]);
    changed(&world, auth(&json!({ "mechanism": "scram" }))).await;
    assert_eq!(with_group(&world), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_certificate_gets_no_group_of_a_user_a_sink_or_another_namespace() {
    let world = with_certificates(&["team", "absent"]).await;
    world.apply(user(
        "app",
        &json!({ "groups": ["listed", "jobs-*"], "roles": ["consumer"] }),
    ));
    world.apply(user(
        "waiting",
        &json!({ "passwordSecretRef": { "name": "missing" } }),
    ));
    let sink = |name, enabled| json!({ "name": name, "connector": "stdout", "topics": ["orders"], "consumerGroup": name, "enabled": enabled });
    world.apply(connect(
        &json!({ "image": "bundled", "sinks": [sink("running", true), sink("disabled", false)] }),
    ));
    // A team can neither hand out nor block a name that it was not given.
    world.apply(of_team(read_by(
        "team.own",
        &["team.example.com", "payments"],
    )));
    world.apply(of_team(connect(
        &json!({ "image": "bundled", "sinks": [sink("free", true)] }),
    )));
    let logins = [
        HOST, "free", "app", "listed", "jobs-1", "waiting", "running", "disabled", "team.a",
        "absent.a",
    ];
    world.apply_and_settle(read_by("orders", &logins)).await;
    assert_eq!(with_group(&world), [HOST, "free", "team.example.com"]);
    assert!(!policy(&world).users["app"].groups.contains_key("app"));

    // Of all namespaces, only those with objects on the cluster have names.
    changed(&world, json!({ "allowedNamespaces": ["*"] })).await;
    world
        .apply_and_settle(user("late", &json!({ "groups": ["free"] })))
        .await;
    assert_eq!(with_group(&world), ["absent.a", HOST, "team.example.com"]);
}

#[tokio::test(start_paused = true)]
async fn the_certificates_of_an_unreadable_namespace_neither_lose_nor_gain_a_group() {
    let mut world = with_certificates(&["team"]).await;
    world.apply(of_team(user(
        "waiting",
        &json!({ "passwordSecretRef": { "name": "missing" } }),
    )));
    world
        .apply_and_settle(of_team(read_by("team.own", &["team.host", "team.waiting"])))
        .await;
    world.namespaces = vec!["default", "team"];
    world.sim.lose("team", true);
    world.restart();
    world.apply_and_settle(user("new", &json!({}))).await;
    assert!(policy(&world).users.contains_key("new"));
    assert_eq!(with_group(&world), ["team.host"]);
}

#[cfg(feature = "long")]
mod long {
    use super::*;
    use crate::support::{assert_message, condition, status};

    #[tokio::test(start_paused = true)]
    async fn the_groups_of_certificates_displace_no_rule() {
        let world = with_certificates(&[]).await;
        for topic in 10..25 {
            let logins: Vec<_> = (0..100).map(|nth| format!("{topic}{nth:0248}")).collect();
            world.apply(read_by(&format!("t{topic}"), &logins));
        }
        world.settle().await.unwrap();
        assert_eq!(policy(&world).topics.len(), 15);
        assert!((1000..1500).contains(&with_group(&world).len()));
        assert_message(
            &condition(&status(&world), "AccessApplied"),
            "such as group:",
        );
        assert!(crate::access::secret(&world, "rivven-x-access", "access.json").len() < 1 << 20);
    }
}
