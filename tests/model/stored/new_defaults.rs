//! Clusters that were created with the annotation `rivven.io/new-defaults`.

use std::time::Duration;

use rivven_broker_client::access::{Direction, Right};
use rivven_fsm::cluster::canary::is_reserved;
use serde_json::json;

use super::fixture::Fixture;
use super::upgrade::Upgrade;
use super::{assert_app_can_write, restart_broker};
use crate::rebuild::{CLAIM, rebuilds_succeed, rebuilt};
use crate::support::{
    BACKUPS, CLUSTERS, World, as_wanted, assert_message, assert_phase, condition, status,
};

/// It sets neither `auth.rbac` nor `storage.deleteExpired`, and has a retention of two days. The topic `orders`
/// inherits that, and `adopted` does not. The namespace `team` has a user and a quota. The broker has restarted once,
/// so the canary's end is recorded.
const NEW_CLUSTER: &str = "0.2.0-new-cluster";

/// Deletes the backup, for which retention would wait, and lets so many days pass.
async fn let_records_expire(world: &World, days: u64) {
    world.delete(BACKUPS, "b");
    world.pass(300).await;
    world.sim.advance(Duration::from_hours(days * 24));
    world.pass(120).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_keeps_its_rules_its_quota_and_the_retention_of_each_topic() {
    let upgrade = Upgrade::of(NEW_CLUSTER).await;
    let world = &upgrade.world;
    let assert_unchanged = || {
        assert_app_can_write(&upgrade);
        upgrade.assert_workers_keep_their_settings();
        let (policy, _) = world.fleet.proxy().policy(&world.sim).unwrap();
        assert!(!policy.allows_topic("app", Right::Write, "adopted"));
        assert_eq!(policy.namespaces["team"][&Direction::Produce].get(), 4096);
        assert!(condition(&status(world), "RecordsLost").is_null());
    };
    assert_unchanged();
    upgrade.replace_manifests().await;
    restart_broker(world).await;
    upgrade.settle().await;
    assert_unchanged();

    let_records_expire(world, 3).await;
    let records = ["orders", "adopted"].map(|topic| world.fleet.stored(topic, 0));
    assert_eq!(records, [0, 50]);
}

#[tokio::test(start_paused = true)]
async fn the_stored_end_of_the_canary_shows_that_a_volume_has_gone_back() {
    let mut fixture = Fixture::read(NEW_CLUSTER);
    let canary = fixture.topics.iter_mut().find(|it| is_reserved(&it.name));
    canary.unwrap().partitions[0] = 0..1;
    let mut world = fixture.load();
    world.start(|_| {});
    world.pass(60).await;
    let loss = condition(&status(&world), "RecordsLost");
    assert_message(&loss, "an older state of its volume");
}

/// A uid cannot show this, because the model may give a recreated object the stored uid.
fn was_deleted(world: &World, since: u64, name: &str) -> bool {
    let mut history = world.sim.history().into_iter();
    history.any(|it| it.version > since && it.key.name == name && it.after.is_none())
}

/// The cluster was restored from a backup, so it has `rivven.io/earlier-records`. Then it lost its volume, and the
/// Job of the rebuild is running.
#[tokio::test(start_paused = true)]
async fn a_running_rebuild_is_finished_and_the_records_of_a_restored_cluster_do_not_expire() {
    let mut world = Fixture::read("0.2.0-rebuilding").load();
    let since = world.sim.version();
    world.start(|_| {});
    world.pass(60).await;
    assert!(!was_deleted(&world, since, "rivven-x-restore"));

    rebuilds_succeed(&world);
    rebuilt(&world).await;
    assert!(!was_deleted(&world, since, CLAIM));

    // No record would expire before the rebuild is confirmed.
    world.confirm(CLUSTERS, "x", "RecordsLost");
    world.fleet.publish("orders", 0, 50, None);
    let_records_expire(&world, 30).await;
    assert_eq!(world.fleet.stored("orders", 0), 50);
}

/// The cluster has lost its claim, and its status asks for a confirmation with the id `20300101T000404Z`.
#[tokio::test(start_paused = true)]
async fn a_lost_volume_stays_guarded_and_the_id_that_was_reported_confirms_the_loss() {
    let mut world = Fixture::read("0.2.0-volume-lost").load();
    world.start(|_| {});
    world.pass(60).await;
    assert_phase(&status(&world), "Degraded", "VolumeLost");
    assert_eq!(world.fleet.produce("orders"), None);

    let id = Some("20300101T000404Z");
    world.annotate(CLUSTERS, "x", "rivven.io/confirm-loss", id);
    as_wanted(&world).await;
    world.settle().await.unwrap();
    assert_eq!(world.fleet.produce("orders"), Some(0));
}

/// The cluster has lost its volume and started empty, so its canary has a new name. The namespace `team` has limits.
#[tokio::test(start_paused = true)]
async fn a_renamed_canary_and_the_limits_of_a_guest_outlive_a_tool_that_removes_annotations() {
    let upgrade = Upgrade::of("0.3.0-started-empty").await;
    upgrade.replace_manifests().await;
    let world = &upgrade.world;
    restart_broker(world).await;
    upgrade.settle().await;

    assert_eq!(status(world)["confirmations"], json!([]));
    assert_app_can_write(&upgrade);
    let (policy, _) = world.fleet.proxy().policy(&world.sim).unwrap();
    let guest = &policy.guests["team"];
    assert_eq!(
        (guest.partitions, guest.storage_bytes),
        (Some(5), Some(1 << 30))
    );
}
