//! A namespace that has objects on a cluster, and that the operator no longer watches.

use std::time::Duration;

use serde_json::json;

use super::{USERS, auth, of_team, policy, user};
use crate::support::{
    CLUSTERS, World, assert_phase, assert_reason, change, cluster, condition, over, status,
    topic_of_x,
};

async fn age(world: &World) {
    for _ in 0..2 {
        world.pass(20).await;
        world.sim.advance(Duration::from_hours(2));
    }
    world.pass(20).await;
}

#[tokio::test(start_paused = true)]
async fn its_logins_and_records_stay_until_a_person_ends_that_and_all_others_go_on() {
    for allowed in ["team", "*"] {
        let mut world: World = World::started();
        world.apply(
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" } }),
        );
        let spec = json!({
            "replicas": 1, "version": "0.0.22", "allowedNamespaces": [allowed],
            "storage": { "deleteExpired": "AllTopics" }, "config": { "logRetentionHours": 1 },
        });
        world
            .apply_and_settle(cluster(&over(spec, &auth(&json!({})))))
            .await;
        world.apply(user("leaver", &json!({})));
        world.apply(of_team(user("app", &json!({}))));
        world.apply(topic_of_x(
            "ours",
            &json!({ "config": { "retentionMs": 3_600_000 } }),
        ));
        world
            .apply_and_settle(of_team(topic_of_x("team.orders", &json!({}))))
            .await;
        for topic in ["ours", "team.orders"] {
            world.fleet.publish(topic, 0, 20, None);
        }

        world.namespaces = vec!["default"];
        world.restart();
        world.delete(USERS, "leaver");
        age(&world).await;
        let has_login = |login| policy(&world).users.contains_key(login);
        let records = |topic| world.fleet.read(topic, 0).0.len();
        assert_eq!((has_login("team.app"), records("team.orders")), (true, 20));
        assert_eq!((has_login("leaver"), records("ours")), (false, 0));
        assert_phase(&status(&world), "Ready", "NamespaceUnwatched");

        if allowed == "*" {
            assert_eq!(status(&world)["confirmations"], json!([]));
            world.confirm_id(CLUSTERS, "x", &status(&world).to_string());
        } else {
            change(&world, &json!({ "allowedNamespaces": ["unused"] }));
        }
        age(&world).await;
        assert_eq!((has_login("team.app"), records("team.orders")), (false, 0));
        assert_phase(&status(&world), "Ready", "AsWanted");
        assert_reason(
            &condition(&status(&world), "NamespacesWatched"),
            "AllowedNamespaceUnwatched",
        );
    }
}
