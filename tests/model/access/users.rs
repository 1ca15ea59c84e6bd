//! A `RivvenUser`: its Secret, rotations and its revocation.

use k8s_openapi::ByteString;
use serde_json::json;

use super::{USERS, accepts, freeze, secret, secured, topic, user};
use crate::support::proxy::decoded;
use crate::support::{
    CLUSTERS, World, assert_message, assert_phase, assert_reason, condition, pods,
};

const SECRET: &str = "rivven-app-user";

async fn with_app() -> (World, String) {
    let world = secured(&json!({})).await;
    world.apply_and_settle(user("app", &json!({}))).await;
    let password = password(&world);
    (world, password)
}

fn password(world: &World) -> String {
    secret(world, SECRET, "password")
}

#[track_caller]
fn is(world: &World, phase: &str, reason: &str) {
    assert_phase(&world.status(USERS, "app"), phase, reason);
}

#[tokio::test(start_paused = true)]
async fn a_user_is_ready_and_gone_only_when_the_proxy_has_confirmed_it() {
    let world = secured(&json!({})).await;
    let before = pods(&world);
    freeze(&world, true);
    world.apply(user("app", &json!({})));
    world.pass(10).await;
    is(&world, "Provisioning", "WaitingForProxy");
    freeze(&world, false);
    world.pass(10).await;
    is(&world, "Ready", "AsWanted");
    let password = password(&world);
    assert!(accepts(&world, "app", &password));
    assert_eq!(
        secret(&world, SECRET, "address"),
        "rivven-x.default.svc.cluster.local:9292"
    );

    freeze(&world, true);
    world.delete(USERS, "app");
    world.pass(180).await;
    is(&world, "Terminating", "WaitingForProxy");
    assert_phase(&world.status(CLUSTERS, "x"), "Ready", "AccessNotApplied");
    freeze(&world, false);
    world.pass(40).await;
    assert!(world.find(USERS, "app").is_none() && !accepts(&world, "app", &password));
    assert_phase(&world.status(CLUSTERS, "x"), "Ready", "AsWanted");
    assert_eq!(pods(&world), before);

    let history = world.sim.history();
    let public: Vec<_> = history
        .iter()
        .filter(|it| it.key.plural != "secrets")
        .collect();
    let public = format!("{public:?}");
    assert!(!public.contains(&password) && !public.contains("scram-sha-256$"));
}

#[tokio::test(start_paused = true)]
async fn a_rotation_publishes_no_password_that_the_proxy_refuses() {
    let (mut world, old) = with_app().await;
    freeze(&world, true);
    world.annotate(USERS, "app", "rivven.io/rotate", Some("1"));
    world.pass(10).await;
    is(&world, "Upgrading", "WaitingForProxy");
    assert_eq!(password(&world), old);
    let next = secret(&world, SECRET, "next-password");
    freeze(&world, false);
    for _ in 0..3 {
        world.restart();
        world.pass(2).await;
        assert!(accepts(&world, "app", &old) && accepts(&world, "app", &password(&world)));
    }
    world.settle().await.unwrap();
    assert_eq!(password(&world), next);
    assert_message(
        &world.status(USERS, "app"),
        "previous password is valid until",
    );

    world.change("RivvenUser", "app", &json!({ "rotationGraceSeconds": 100 }));
    world.pass(10).await;
    assert!(accepts(&world, "app", &old));
    world.pass(130).await;
    assert!(!accepts(&world, "app", &old) && accepts(&world, "app", &next));
    is(&world, "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_every_password_whatever_the_next_edit_is() {
    let next_edits: [fn(&World); 3] = [
        |world| {
            world.change(
                "RivvenUser",
                "app",
                &json!({ "rotationGraceSeconds": 99_999 }),
            );
        },
        |world| world.annotate(USERS, "app", "rivven.io/rotate", Some("again")),
        |world| world.delete("secrets", SECRET),
    ];
    let (mut world, _) = with_app().await;
    for (nth, edit) in next_edits.iter().enumerate() {
        let (request, previous) = (nth.to_string(), password(&world));
        world.annotate(USERS, "app", "rivven.io/rotate", Some(&request));
        world.settle().await.unwrap();
        let leaked = [previous, password(&world)];
        assert!(leaked.iter().all(|it| accepts(&world, "app", it)));

        world.stop();
        freeze(&world, true);
        world.annotate(USERS, "app", "rivven.io/revoke", Some(&request));
        edit(&world);
        world.start(|_| {});
        world.pass(5).await;
        is(&world, "Upgrading", "WaitingForProxy");
        freeze(&world, false);
        world.settle().await.unwrap();
        assert_message(
            &world.status(USERS, "app"),
            &format!("the revocation {request:?} is complete"),
        );
        assert!(!leaked.iter().any(|it| accepts(&world, "app", it)));
        assert!(accepts(&world, "app", &password(&world)));
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_value_requests_neither_a_rotation_nor_a_revocation() {
    let (world, _) = with_app().await;
    for request in ["rivven.io/rotate", "rivven.io/revoke"] {
        for (value, is_request) in [("", false), ("1", true), ("", false)] {
            let before = password(&world);
            world.annotate(USERS, "app", request, Some(value));
            world.settle().await.unwrap();
            assert_eq!(password(&world) != before, is_request, "{request}={value}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_of_a_followed_password_reads_the_new_one_at_once_or_asks_for_it() {
    let world = secured(&json!({})).await;
    world.secret("own", &[("password", "one")]);
    let spec = json!({ "passwordSecretRef": { "name": "own" } });
    world.apply_and_settle(user("app", &spec)).await;
    world.secret("own", &[("password", "two")]);
    world.annotate(USERS, "app", "rivven.io/revoke", Some("1"));
    world.settle().await.unwrap();
    assert!(!accepts(&world, "app", "one") && accepts(&world, "app", "two"));

    world.annotate(USERS, "app", "rivven.io/revoke", Some("2"));
    world.settle().await.unwrap();
    is(&world, "Ready", "ProtectionOff");
    world.secret("own", &[("password", "three")]);
    world.pass(130).await;
    assert!(!accepts(&world, "app", "two") && accepts(&world, "app", "three"));
    is(&world, "Ready", "AsWanted");
}

#[tokio::test(start_paused = true)]
async fn a_followed_password_is_rotated_and_outlives_its_secret() {
    let world = secured(&json!({})).await;
    let spec = json!({ "passwordSecretRef": { "name": "own" } });
    world.apply_and_settle(user("app", &spec)).await;
    is(&world, "Pending", "PrerequisiteMissing");
    world.secret("own", &[("password", "öne, \"two\"\r\n")]);
    world.pass(15).await;
    assert_eq!(password(&world), "öne, \"two\"");
    world.secret("own", &[("password", "three")]);
    world.pass(130).await;
    assert_eq!(password(&world), "three");
    world.delete("secrets", "own");
    world.pass(130).await;
    is(&world, "Degraded", "PrerequisiteMissing");
    assert!(accepts(&world, "app", "öne, \"two\"") && accepts(&world, "app", "three"));
}

#[tokio::test(start_paused = true)]
async fn an_edited_or_deleted_secret_is_a_rotation() {
    let (mut world, first) = with_app().await;
    world.edit("secrets", SECRET, |it| {
        it["data"]["password"] = json!(ByteString(b"edited".into()));
    });
    world.pass(90).await;
    assert!(accepts(&world, "app", &first) && accepts(&world, "app", "edited"));
    world.delete("secrets", SECRET);
    world.restart();
    world.settle().await.unwrap();
    assert!(accepts(&world, "app", "edited") && accepts(&world, "app", &password(&world)));
    assert!(!accepts(&world, "app", &first));
}

#[tokio::test(start_paused = true)]
async fn a_deleted_or_damaged_access_secret_is_written_again_with_every_user() {
    let (mut world, password) = with_app().await;
    let before = world.get("secrets", "rivven-x-access")["data"].take();
    world.edit("secrets", "rivven-x-access", |it| {
        it["data"]["access.json"] = json!("e30=");
    });
    world.pass(430).await;
    assert_eq!(world.get("secrets", "rivven-x-access")["data"], before);

    world.stop();
    let before = world.sim.history().len();
    world.delete("secrets", "rivven-x-access");
    world.start(|_| {});
    world.apply(topic("orders", "user:app", "Read"));
    world.pass(90).await;
    assert_eq!(world.phase(super::TOPICS, "orders"), "Ready");
    assert!(accepts(&world, "app", &password));
    for change in world.sim.history().iter().skip(before) {
        if let (Some(secret), "rivven-x-access") = (&change.after, &*change.key.name) {
            let file = decoded(&secret["data"]["access.json"]).unwrap();
            assert!(
                String::from_utf8(file).unwrap().contains("\"app\":{"),
                "the user was locked out"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_says_why_it_cannot_have_a_login() {
    let world = secured(&json!({})).await;
    world.secret(SECRET, &[("password", "not ours")]);
    world.apply_and_settle(user("app", &json!({}))).await;
    is(&world, "Pending", "NameCollision");
    assert_eq!(password(&world), "not ours");
    assert!(!accepts(&world, "app", "not ours"));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_that_waits_for_a_missing_secret_says_that_the_old_password_works() {
    for deleted in [&["own"][..], &["own", SECRET]] {
        let world = secured(&json!({})).await;
        world.secret("own", &[("password", "leaked")]);
        let spec = json!({ "passwordSecretRef": { "name": "own" } });
        world.apply_and_settle(user("app", &spec)).await;
        for name in deleted {
            world.delete("secrets", name);
        }
        world.pass(130).await;
        let status = || world.status(USERS, "app");
        assert!(!status().to_string().contains("revo"), "{:#}", status());

        world.annotate(USERS, "app", "rivven.io/revoke", Some("1"));
        world.pass(15).await;
        assert!(accepts(&world, "app", "leaked"));
        assert_message(&status(), "the old password is still valid");
        assert_reason(&condition(&status(), "SettingsApplied"), "ProtectionOff");

        world.secret("own", &[("password", "new")]);
        world.pass(130).await;
        assert!(!accepts(&world, "app", "leaked") && accepts(&world, "app", "new"));
        is(&world, "Ready", "AsWanted");
    }
}
