//! Quotas reach the proxy without a restart, and the statuses say which are in force.

use rivven_broker_client::access::Direction;

use super::*;
use crate::full_disk::{GIB, fill};
use crate::support::{
    as_wanted, assert_message, backup, changed, connect, pods, released, status, until_reason,
};

const GUEST: &str = "team.app";

fn limit(quota: &rivven_broker_client::access::Quota, direction: Direction) -> Option<u64> {
    quota.get(&direction).map(|it| it.get())
}

async fn with_guest() -> World {
    let world = secured(&json!({})).await;
    let quota =
        json!({ "quota": { "produceBytesPerSecond": 9_000_000, "consumeBytesPerSecond": 2048 } });
    world.apply(of_team(user("app", &quota)));
    let source = json!({ "name": "a", "connector": "datagen", "topic": "team.t" });
    world.apply(of_team(connect(
        &json!({ "image": "bundled", "sources": [source] }),
    )));
    world.apply(backup(&json!({})));
    world.settle().await.unwrap();
    changed(
        &world,
        json!({ "namespaceQuotas": { "*": { "produceBytesPerSecond": "4Ki" } } }),
    )
    .await;
    world
}

#[tokio::test(start_paused = true)]
async fn a_guest_shares_the_quota_of_its_namespace_and_the_owner_has_none() {
    let world = with_guest().await;
    let in_force = policy(&world);
    assert_eq!(
        limit(&in_force.namespaces["team"], Direction::Produce),
        Some(4096)
    );
    assert_eq!(
        limit(&in_force.users[GUEST].quota, Direction::Consume),
        Some(2048)
    );
    let limited = in_force
        .users
        .iter()
        .filter(|(_, it)| it.namespace.is_some() || !it.quota.is_empty());
    assert_eq!(
        limited.map(|(login, _)| login).collect::<Vec<_>>(),
        ["connect:team.p", GUEST]
    );
    assert!(in_force.users.contains_key("backup:b"));

    let before = pods(&world);
    changed(
        &world,
        json!({ "namespaceQuotas": { "team": { "consumeBytesPerSecond": 1024 } } }),
    )
    .await;
    let reported = team_status(&world, USERS, "app");
    assert_eq!(
        reported["namespaceQuota"],
        json!({ "consumeBytesPerSecond": 1024 })
    );
    assert_eq!(reported["quota"]["produceBytesPerSecond"], 9_000_000);
    assert_eq!(
        (&reported["reason"], pods(&world)),
        (&json!("AsWanted"), before)
    );

    changed(&world, json!({ "namespaceQuotas": { "taem": {} } })).await;
    assert_message(&status(&world), "namespaceQuotas.taem");
}

#[tokio::test(start_paused = true)]
async fn a_connector_that_is_delayed_names_the_quota() {
    let world = with_guest().await;
    let limited = &world.fleet.proxy().limited_logins;
    let reported = || team_status(&world, "rivvenconnects.rivven.io", "p");
    limited
        .lock()
        .unwrap()
        .insert("connect:team.p".to_owned(), json!(["produce"]));
    world.pass(200).await;
    assert_message(
        &reported(),
        "source a: it is delayed, because namespace team has reached its quota of 4096",
    );
    limited.lock().unwrap().clear();
    world.pass(200).await;
    assert_eq!(reported()["reason"], "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn a_guest_is_told_what_refuses_or_delays_it_and_a_changing_figure_writes_nothing() {
    let world = with_guest().await;
    let quota = json!({ "partitions": 4, "storageBytes": "1Gi" });
    changed(&world, json!({ "namespaceQuotas": { "*": quota } })).await;
    let (proxy, reported) = (world.fleet.proxy(), || team_status(&world, USERS, "app"));
    assert_eq!(reported()["namespaceQuota"]["storageBytes"], GIB);
    // The proxy of 0.2.0 rejects a policy with other keys here.
    assert_eq!(
        json!(policy(&world).namespaces),
        json!({ "team": { "produce": 4096 } })
    );

    proxy
        .limited_logins
        .lock()
        .unwrap()
        .insert(GUEST.to_owned(), json!(["consume"]));
    proxy
        .stored
        .lock()
        .unwrap()
        .insert("team".to_owned(), (4, 0));
    world.pass(40).await;
    assert_eq!(reported()["reason"], "AsWanted");
    assert_message(&reported(), "its own quota of 2048 consumeBytesPerSecond");
    assert_message(&reported(), "its quota of 4 partitions");

    proxy
        .stored
        .lock()
        .unwrap()
        .insert("team".to_owned(), (4, GIB));
    world.pass(40).await;
    let full = reported();
    assert_eq!(
        [&full["phase"], &full["reason"]],
        ["Ready", "QuotaExceeded"]
    );
    assert_message(
        &condition(&full, "RecordsAccepted"),
        "1073741824 storageBytes",
    );
    proxy
        .stored
        .lock()
        .unwrap()
        .insert("team".to_owned(), (5, 2 * GIB));
    world.pass(40).await;
    assert_eq!(reported(), full);

    proxy.limited_logins.lock().unwrap().clear();
    proxy.stored.lock().unwrap().clear();
    fill(&world, 10 * GIB);
    until_reason(&world, "WritesRefused").await;
    world.pass(5).await;
    assert_eq!(
        [&reported()["phase"], &reported()["reason"]],
        ["Ready", "DiskFull"]
    );
    fill(&world, 0);
    as_wanted(&world).await;
    world.pass(5).await;
    assert_eq!(reported()["reason"], "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn retention_waits_for_a_sink_until_the_namespace_has_most_of_its_quota() {
    let world = secured(&json!({})).await;
    fill(&world, GIB);
    let quota = json!({ "partitions": 4, "storageBytes": 10_000 });
    changed(&world, json!({ "namespaceQuotas": { "team": quota } })).await;
    let spec =
        json!({ "topicName": "team.t", "partitions": 1, "config": { "retentionMs": 3_600_000 } });
    world.apply(of_team(topic_of_x("t", &spec)));
    let sink = json!({ "name": "s", "connector": "stdout", "topics": ["team.t"], "consumerGroup": "team.g", "startOffset": "earliest" });
    world
        .apply_and_settle(of_team(connect(
            &json!({ "image": "bundled", "sinks": [sink] }),
        )))
        .await;
    world.fleet.publish("team.t", 0, 10, None);
    for (stored, left) in [(7999, 10), (8000, 0)] {
        world
            .fleet
            .proxy()
            .stored
            .lock()
            .unwrap()
            .insert("team".to_owned(), (1, stored));
        world.pass(40).await;
        world.sim.advance(Duration::from_mins(70));
        world.pass(400).await;
        assert_eq!(world.fleet.read("team.t", 0).0.len(), left);
    }
    let reported = team_status(&world, "rivvenconnects.rivven.io", "p");
    assert_eq!(
        condition(&reported, "RecordsDelivered")["reason"],
        "UndeliveredRecordsDeleted"
    );
}

#[tokio::test(start_paused = true)]
async fn a_limit_of_storage_is_reported_as_not_in_force_without_enforced_rules() {
    let world = secured(&json!({ "rbac": { "enabled": false } })).await;
    changed(
        &world,
        json!({ "namespaceQuotas": { "team": { "partitions": 4 } } }),
    )
    .await;
    assert!(policy(&world).guests.is_empty());
    assert_message(
        &condition(&status(&world), "SettingsApplied"),
        "access rules that are enforced",
    );
}

#[tokio::test(start_paused = true)]
async fn a_quota_is_reported_as_not_in_force_with_an_old_proxy_or_without_logins() {
    let world = with_guest().await;
    *world.fleet.proxy().is_old.lock().unwrap() = true;
    world.pass(200).await;
    let reported = team_status(&world, USERS, "app");
    assert!(reported["quota"].is_null() && reported["namespaceQuota"].is_null());
    for status in [reported, status(&world)] {
        assert_message(&condition(&status, "SettingsApplied"), "too old for quotas");
    }

    let world: World = World::with_ready(released()).await;
    world.apply(user(
        "app",
        &json!({ "quota": { "produceBytesPerSecond": 1024 } }),
    ));
    changed(
        &world,
        json!({ "namespaceQuotas": { "*": { "produceBytesPerSecond": 1024 } } }),
    )
    .await;
    as_wanted(&world).await;
    for status in [world.status(USERS, "app"), status(&world)] {
        assert_message(&condition(&status, "SettingsApplied"), "needs auth.enabled");
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_user_lists_the_rights_that_the_proxy_has_confirmed() {
    let world = with_guest().await;
    let rights = || team_status(&world, USERS, "app")["rights"].take();
    let own_group = json!({ "resource": "group:team.app", "operations": ["Read", "Delete"] });
    freeze(&world, true);
    world.apply(topic("prices", "user:team.app", "Write"));
    world.apply(topic("secrets", "user:other", "Read"));
    world.pass(20).await;
    assert_eq!(rights(), json!([own_group]));
    freeze(&world, false);
    world.pass(60).await;
    assert_eq!(
        rights(),
        json!([own_group, { "resource": "topic:prices", "operations": ["Write"] }])
    );
    assert!(team_status(&world, USERS, "app")["forwarderImage"].is_string());
}
