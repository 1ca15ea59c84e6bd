//! An upgrade replaces the StatefulSet with one that creates only placeholder claims, and the broker keeps running.

use rivven_sim::{Fault, Matcher, Verb};
use serde_json::{Value, json};

use super::fixture::Fixture;
use super::upgrade::Upgrade;
use crate::level::cases;
use crate::support::{
    CLAIMS, CLUSTERS, SETS, World, assert_message, change, condition, grown, pods, released,
    restarted, status, until,
};

const FIXTURE: &str = "f5a8e16f-default-cluster";

fn creates_placeholders(set: &Value) -> bool {
    set["spec"]["volumeClaimTemplates"][0]["spec"]["volumeName"].is_string()
}

/// Returns the number of writes of the first operator.
async fn upgrade(crash_after_write: Option<u64>) -> u64 {
    let mut first = None;
    let upgrade = Upgrade::with(FIXTURE, |world: &mut World| {
        first = Some(world.start(|session| {
            if let Some(nth) = crash_after_write {
                session.on_write(nth, Fault::CutAfter);
            }
        }));
    })
    .await;
    assert!(creates_placeholders(&upgrade.world.get(SETS, "rivven-x")));
    let claim = upgrade.world.get(CLAIMS, "data-rivven-x-0");
    let options = &claim["metadata"]["annotations"]["argocd.argoproj.io/sync-options"];
    assert_eq!(options, "Prune=false,Delete=false");
    first.unwrap().writes()
}

#[tokio::test(start_paused = true)]
async fn the_broker_keeps_running_wherever_the_operator_crashes() {
    for nth in cases(1..=upgrade(None).await) {
        upgrade(Some(nth)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stateful_set_stays_while_its_replacement_would_be_refused() {
    let mut world = Fixture::read(FIXTURE).load();
    let before = world.uid(SETS, "rivven-x");
    world
        .sim
        .refuse(|it| creates_placeholders(it).then(|| "no named volumes".to_owned()));
    world.start(|_| {});
    world.pass(60).await;
    assert_eq!(world.uid(SETS, "rivven-x"), before);
    let warning = condition(&status(&world), "RebuildComplete");
    assert_eq!(warning["reason"], "VolumeUnprotected");
    assert_message(&warning, "no named volumes");

    world.sim.refuse(|_| None);
    world.pass(330).await;
    assert!(creates_placeholders(&world.get(SETS, "rivven-x")));
}

/// The cluster names the cause, and still restarts and grows.
async fn assert_only_unprotected(world: &World, cause: &str) {
    let set = world.uid(SETS, "rivven-x");
    world.pass(60).await;
    let before = pods(world);
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("again"));
    change(world, &json!({ "storage": { "size": "20Gi" } }));
    grown(world, "20Gi").await;
    until(world, "a restart", |it| {
        it["phase"] == "Ready" && pods(world) != before
    })
    .await;
    assert_eq!(world.uid(SETS, "rivven-x"), set);
    assert!(world.get(SETS, "rivven-x")["metadata"]["deletionTimestamp"].is_null());
    let warning = condition(&status(world), "RebuildComplete");
    assert_eq!(warning["reason"], "VolumeUnprotected");
    assert_message(&warning, cause);
}

#[tokio::test(start_paused = true)]
async fn a_stateful_set_with_a_foreign_finalizer_stays_and_blocks_nothing() {
    let mut world = Fixture::read(FIXTURE).load();
    let set_finalizers = |world: &World, finalizers: Value| {
        world.edit(SETS, "rivven-x", |it| {
            it["metadata"]["finalizers"] = finalizers;
        });
    };
    set_finalizers(&world, json!(["example.com/hold"]));
    world.start(|_| {});
    assert_only_unprotected(&world, "example.com/hold").await;

    set_finalizers(&world, json!([]));
    world.pass(30).await;
    assert!(creates_placeholders(&world.get(SETS, "rivven-x")));
}

#[tokio::test(start_paused = true)]
async fn a_stateful_set_whose_deletion_is_refused_stays_and_blocks_nothing() {
    // A webhook may let the dry run pass.
    for first_refused in [1, 4] {
        let mut world = Fixture::read(FIXTURE).load();
        let deletions = Matcher {
            verb: Some(Verb::Delete),
            ..Matcher::plural("statefulsets")
        };
        world.start(|session| {
            for nth in first_refused..20 {
                session.on(deletions.clone(), nth, Fault::Answer(403));
            }
        });
        assert_only_unprotected(&world, "cannot be replaced").await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_pod_stops_while_a_finalizer_keeps_its_deleted_stateful_set() {
    let world: World = World::with(released()).await;
    let before = pods(&world);
    world.edit(SETS, "rivven-x", |it| {
        it["metadata"]["finalizers"] = json!(["example.com/hold"]);
    });
    world.orphan(SETS, "rivven-x");
    world.annotate("pods", "rivven-x-0", "rivven.io/restart", Some("true"));
    world.pass(60).await;
    assert_eq!(pods(&world), before);
    assert_message(&status(&world), "example.com/hold");

    world.edit(SETS, "rivven-x", |it| {
        it["metadata"]["finalizers"] = json!([]);
    });
    restarted(&world, &before).await;
}
