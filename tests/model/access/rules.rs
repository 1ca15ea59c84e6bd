//! The rules of topics, roles, and other namespaces.

use rivven_broker_client::access::Right::{Read, Write};
use rivven_sim::{Fault, Matcher, Verb};
use rivven_test_broker::users::password_hash;
use serde_json::json;

use super::{
    USERS, accepts, applied, auth, freeze, of_team, policy, secured, team_status, topic, user,
};
use crate::support::{
    CLUSTERS, TOPICS, World, assert_condition, assert_message, assert_phase, change, changed,
    condition, pods, released, restarted, status, topic_of_x,
};

fn roles(world: &World, resource: &str, action: &str) {
    let text = format!(
        "roles:\n  shop:\n    permissions:\n      - resource: \"{resource}\"\n        actions: [{action}]\n"
    );
    world.apply(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "roles" }, "data": { "rbac.yaml": text } }));
}

#[tokio::test(start_paused = true)]
async fn a_running_cluster_moves_to_logins_only_on_request_and_restarts_once() {
    let world: World = World::with(released()).await;
    world.apply(user("app", &json!({})));
    world
        .apply_and_settle(topic("orders", "user:app", "Read"))
        .await;
    let open = pods(&world);
    // Earlier releases refused this spec, and left the broker open.
    changed(&world, auth(&json!({}))).await;
    assert_message(
        &condition(&status(&world), "SpecAccepted"),
        "set it to Audit",
    );
    assert_condition(&applied(&world, "orders"), "False", "AuthenticationOff");
    assert_eq!(pods(&world), open);

    change(&world, &auth(&json!({ "mode": "Audit" })));
    restarted(&world, &open).await;
    world.settle().await.unwrap();
    let proxied = pods(&world);
    assert_condition(
        &condition(&status(&world), "ClientsRestricted"),
        "False",
        "AuditMode",
    );
    assert_condition(&applied(&world, "orders"), "False", "AuditMode");
    changed(&world, auth(&json!({ "mode": "Enforce" }))).await;
    assert_condition(&applied(&world, "orders"), "True", "AsWanted");
    changed(&world, auth(&json!({ "rbac": { "enabled": false } }))).await;
    assert_condition(&applied(&world, "orders"), "False", "RulesOff");
    assert_eq!(pods(&world), proxied);

    change(&world, &json!({ "auth": { "enabled": false } }));
    crate::one_broker::reports(&world, "LoginsEnded").await;
    assert_ne!(pods(&world), proxied);
    assert_condition(&applied(&world, "orders"), "False", "AuthenticationOff");
    assert_eq!(world.phase(TOPICS, "orders"), "Ready");
}

#[tokio::test(start_paused = true)]
async fn acls_applied_follows_the_proxy_and_nothing_delays_a_revocation() {
    let world = secured(&json!({})).await;
    world.apply(user("app", &json!({})));
    world.apply(topic("other", "*", "Read"));
    world.apply(topic("typo", "app", "Read"));
    world
        .apply_and_settle(topic("orders", "user:app", "All"))
        .await;
    assert!(policy(&world).allows_topic("app", Write, "orders"));
    assert_message(&applied(&world, "typo"), "write user:LOGIN");

    freeze(&world, true);
    world.apply(topic("orders", "user:app", "Read"));
    world.pass(6).await;
    assert_condition(&applied(&world, "orders"), "False", "WaitingForProxy");
    assert_condition(&applied(&world, "other"), "True", "AsWanted");
    freeze(&world, false);
    world.pass(3).await;
    assert_condition(&applied(&world, "orders"), "True", "AsWanted");
    assert!(!policy(&world).allows_topic("app", Write, "orders"));

    changed(&world, json!({ "paused": true })).await;
    world.change(
        "RivvenTopic",
        "orders",
        &json!({ "acls": [], "replicationFactor": 3 }),
    );
    world.pass(4).await;
    assert!(!policy(&world).allows_topic("app", Read, "orders"));
}

#[tokio::test(start_paused = true)]
async fn roles_and_imported_users_change_without_a_restart_and_survive_a_typing_error() {
    let mut world = secured(&json!({})).await;
    let before = pods(&world);
    let file = json!({ "users": { "old": { "password_hash": password_hash("pw", 4096), "roles": ["consumer"] } } });
    world.secret("users", &[("users.yaml", &file.to_string())]);
    world.apply(user("app", &json!({ "roles": ["shop"] })));
    let files = json!({ "scramSecretName": "users", "rbac": { "enabled": true, "configMapName": "roles" } });
    changed(&world, auth(&files)).await;
    assert_message(
        &condition(&status(&world), "AccessApplied"),
        "ConfigMap roles: it does not exist",
    );
    assert_message(&world.status(USERS, "app"), "roles: shop does not exist");
    roles(&world, "topic:events-*", "produce");
    world.pass(3).await;
    assert_eq!(world.phase(USERS, "app"), "Ready");

    roles(&world, "topic:*", "prodcue");
    world.secret(
        "users",
        &[("users.yaml", "users: {old: {password_hash: hunter2}}")],
    );
    world.restart();
    world.settle().await.unwrap();
    let problem = condition(&status(&world), "AccessApplied");
    assert_message(&problem, "the action prodcue");
    assert_message(&problem, "the last valid users.yaml stays");
    assert!(!problem.to_string().contains("hunter2"));
    let rules = policy(&world);
    assert!(rules.allows_topic("app", Write, "events-a") && !rules.allows_topic("app", Write, "a"));
    assert!(accepts(&world, "old", "pw") && rules.allows_group("old", Read, "any"));
    assert!(rules.allows_group("app", Read, "app") && !rules.allows_group("app", Read, "any"));
    assert_eq!(pods(&world), before);
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_of_imported_users_is_reported_after_a_minute_and_delays_no_revocation() {
    for code in [429, 403] {
        let mut world = secured(&json!({})).await;
        let file = json!({ "users": { "old": { "password_hash": password_hash("pw", 4096) } } });
        world.secret("users", &[("users.yaml", &file.to_string())]);
        world.apply(user("app", &json!({})));
        changed(&world, auth(&json!({ "scramSecretName": "users" }))).await;
        assert!(policy(&world).users.contains_key("app"));

        let reads = Matcher {
            verb: Some(Verb::Get),
            name: Some("users".to_owned()),
            ..Matcher::plural("secrets")
        };
        world.stop();
        world.start(|it| (1..=500).for_each(|nth| it.on(reads.clone(), nth, Fault::Answer(code))));
        world.delete(USERS, "app");
        let is_reported = || status(&world).to_string().contains("last valid users.yaml");
        world.pass(55).await;
        assert_eq!(is_reported(), code == 403, "{:#}", status(&world));
        assert!(accepts(&world, "old", "pw") && !policy(&world).users.contains_key("app"));
        world.pass(70).await;
        assert!(is_reported(), "{:#}", status(&world));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_operator_writes_nothing_and_an_idle_one_reads_only_secrets() {
    let mut world = secured(&json!({})).await;
    roles(&world, "*", "consume");
    world.apply(user("app", &json!({ "roles": ["shop"] })));
    world.apply(topic("orders", "user:app", "Write"));
    changed(
        &world,
        auth(&json!({ "rbac": { "enabled": true, "configMapName": "roles" } })),
    )
    .await;
    let writes = world.log().writes().lines();
    world.restart();
    world.pass(30).await;
    let others = || {
        world
            .log()
            .only(|it| it.key.plural != "secrets" && it.verb != Verb::Watch)
            .lines()
    };
    let requests = others().len();
    world.pass(700).await;
    assert_eq!(world.log().writes().lines()[writes.len()..], [""; 0]);
    assert_eq!(others()[requests..], [""; 0]);
    assert!(world.get(CLUSTERS, "x")["metadata"]["annotations"]["rivven.io/canary"].is_string());
}

#[tokio::test(start_paused = true)]
async fn a_team_gets_rights_only_on_the_names_that_the_cluster_gives_it() {
    let world = secured(&json!({})).await;
    let uid = world.uid(CLUSTERS, "x");
    let attempts = [
        ("adopted", json!({ "rivven.io/adopt": "true" })),
        ("forged", json!({ "rivven.io/topic-cluster-uid": uid })),
        ("future", json!({})),
    ];
    world.fleet.create("adopted", 1);
    world.fleet.create("forged", 1);
    for (name, annotations) in &attempts {
        let mut object = of_team(topic(name, "user:team.app", "All"));
        object["metadata"]["annotations"] = annotations.clone();
        object["metadata"]["finalizers"] = json!([rivven_operator::names::FINALIZER]);
        object["spec"]["deleteOnRemove"] = json!(true);
        world.apply(object);
    }
    world.apply(of_team(topic("team.own", "user:team.app", "Read")));
    let greedy = json!({ "roles": ["admin"], "groups": ["team*", "team.a*"] });
    world.apply_and_settle(of_team(user("app", &greedy))).await;
    world
        .apply_and_settle(topic_of_x("future", &json!({})))
        .await;
    assert_eq!(world.phase(TOPICS, "future"), "Ready");

    let rules = policy(&world);
    assert!(rules.allows_topic("team.app", Read, "team.own"));
    assert!(
        rules.allows_group("team.app", Read, "team.a1")
            && !rules.allows_group("team.app", Read, "team2.a")
    );
    assert_message(
        &team_status(&world, USERS, "app"),
        "roles: admin is only for",
    );
    for (name, _) in attempts {
        assert!(!rules.allows_topic("team.app", Read, name), "{name}");
        assert_phase(
            &team_status(&world, TOPICS, name),
            "Pending",
            "NameNotAllowed",
        );
    }
    world
        .sim
        .delete(TOPICS, "team", "forged", &json!({}))
        .unwrap();
    let names = json!({ "rbac": { "enabled": true, "names": { "team": ["adopt*"] } } });
    changed(&world, auth(&names)).await;
    assert!(world.fleet.topics().contains_key("forged"));
    let rules = policy(&world);
    assert!(
        rules.allows_topic("team.app", Read, "adopted")
            && !rules.allows_topic("team.app", Read, "team.own")
    );

    changed(&world, json!({ "allowedNamespaces": [] })).await;
    assert!(!policy(&world).users.contains_key("team.app"));
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_namespace_keeps_its_logins_and_rules() {
    let mut world = secured(&json!({})).await;
    world.apply(of_team(topic("team.own", "user:team.app", "Read")));
    world
        .apply_and_settle(of_team(user("app", &json!({}))))
        .await;
    world.namespaces = vec!["default", "team"];
    world.sim.lose("team", true);
    world.restart();
    world.apply_and_settle(user("new", &json!({}))).await;
    let rules = policy(&world);
    assert!(rules.users.contains_key("new") && rules.users.contains_key("team.app"));
    assert!(rules.allows_topic("team.app", Read, "team.own"));
    assert_message(
        &condition(&status(&world), "AccessApplied"),
        "namespace team",
    );
}

#[cfg(feature = "long")]
mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_team_with_too_many_rules_displaces_only_its_own() {
        let world = secured(&json!({})).await;
        let acl = |n| json!({ "principal": format!("user:{n:0250}"), "operations": ["All"] });
        let spec = json!({ "acls": (0..100).map(acl).collect::<Vec<_>>() });
        for number in 10..46 {
            world.apply(of_team(topic_of_x(&format!("team.{number}"), &spec)));
        }
        world.apply_and_settle(topic_of_x("orders", &spec)).await;
        assert_eq!(policy(&world).topics["orders"].len(), 100);
        let last = team_status(&world, TOPICS, "team.45");
        assert_condition(&condition(&last, "AclsApplied"), "False", "TooManyAcls");
        assert_condition(&condition(&last, "Stalled"), "True", "TooManyAcls");
        assert_message(&condition(&status(&world), "AccessApplied"), "exceed 1 MiB");
        assert!(crate::access::secret(&world, "rivven-x-access", "access.json").len() < 1 << 20);
    }
}
