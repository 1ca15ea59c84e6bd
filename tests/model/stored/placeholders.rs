//! An upgrade replaces the StatefulSet with one that creates only placeholder claims, and the broker keeps running.

use rivven_sim::Fault;
use serde_json::Value;

use super::fixture::Fixture;
use super::upgrade::Upgrade;
use crate::level::cases;
use crate::support::{SETS, World, assert_message, condition, status};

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
