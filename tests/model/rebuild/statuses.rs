//! What a cluster says about its backup before a rebuild, and about a rebuild that fails.

use std::collections::BTreeSet;

use rivven_sim::{Behaviour, VolumeBehaviour};
use serde_json::{Value, json};

use super::{CLAIM, protected, rebuilds_succeed, rebuilt};
use crate::level::sampled;
use crate::one_broker::{lose_volume, reports};
use crate::restore::restores_end;
use crate::support::{
    BACKUPS, CLAIMS, CLUSTERS, World, as_wanted, assert_condition, assert_message, change,
    condition, status, until, until_reason,
};

fn warning(world: &World) -> Value {
    condition(&status(world), "RebuildComplete")
}

fn follower_reports(world: &World, behind_seconds: u32, error: Option<&str>) {
    let report = json!({ "recoverableUntil": world.sim.now(), "behindSeconds": behind_seconds, "error": error });
    world.fleet.report("follower", report);
}

async fn backup_is(world: &World, phase: &str) {
    until(world, phase, |_| world.phase(BACKUPS, "b") == phase).await;
    world.pass(3).await;
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_backup_is_reported_except_during_a_planned_restart_and_holds_no_rebuild() {
    let world = protected("Automatic").await;
    world.sim.behave_pod("rivven-x-0", Behaviour::Stubborn);
    world.annotate(CLUSTERS, "x", "rivven.io/restarted-at", Some("now"));
    until(&world, "restarting", |it| it["phase"] == "Upgrading").await;
    follower_reports(&world, 200, Some("connection refused"));
    backup_is(&world, "Degraded").await;
    assert_eq!(status(&world)["phase"], "Upgrading");
    world.sim.behave_pod("rivven-x-0", Behaviour::Ok);
    as_wanted(&world).await;
    follower_reports(&world, 1, None);
    backup_is(&world, "Ready").await;
    assert_eq!(world.warnings("RebuildIncomplete"), 0);

    world.pass(90).await;
    follower_reports(&world, 200, Some("503 Slow Down"));
    backup_is(&world, "Degraded").await;
    assert_condition(&warning(&world), "False", "RebuildIncomplete");
    assert_message(&warning(&world), "503 Slow Down");

    lose_volume(&world, 0);
    rebuilt(&world).await;
    follower_reports(&world, 1, None);
    backup_is(&world, "Ready").await;
    assert!(warning(&world).is_null());
}

#[tokio::test(start_paused = true)]
async fn a_failed_rebuild_names_the_field_whose_change_starts_it_again() {
    let full = "/data could not be written and is empty again: use a larger one, or leave topics out with --exclude";
    let memory = json!({ "resources": { "limits": { "memory": "3Gi" } } });
    let failures = [
        (
            Behaviour::EndsWith(7, full.to_owned()),
            "raise storage.size above 1Gi",
            (
                "RivvenCluster",
                "x",
                json!({ "storage": { "size": "2Gi" } }),
            ),
        ),
        (
            Behaviour::EndsWith(7, "no space".to_owned()),
            "raise storage.size above 1Gi",
            (
                "RivvenCluster",
                "x",
                json!({ "storage": { "size": "2Gi" } }),
            ),
        ),
        (
            Behaviour::OomKilled,
            "raise resources.limits.memory",
            ("RivvenCluster", "x", memory),
        ),
    ];
    for (failure, advice, (kind, name, correction)) in sampled(failures) {
        let world = protected("OnRequest").await;
        restores_end(&world.sim, failure);
        lose_volume(&world, 0);
        until_reason(&world, "VolumeLost").await;
        world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
        let has_given_up = |it: &Value| it["message"].to_string().contains("no further attempt");
        until(&world, "given up", has_given_up).await;
        assert_message(&status(&world), advice);
        rebuilds_succeed(&world);
        world.change(kind, name, &correction);
        rebuilt(&world).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_outlasts_an_outage_of_its_store_and_keeps_naming_the_error() {
    let world = protected("Automatic").await;
    restores_end(
        &world.sim,
        Behaviour::EndsWith(1, "503 Slow Down".to_owned()),
    );
    lose_volume(&world, 0);
    until_reason(&world, "RestoreFailed").await;
    let mut jobs = BTreeSet::new();
    while jobs.len() < 3 {
        world.pass(5).await;
        let job = world.find("jobs.batch", "rivven-x-restore");
        jobs.extend(job.map(|it| it["metadata"]["uid"].to_string()));
        for part in [
            "503 Slow Down",
            "another attempt follows",
            "spec.destination of RivvenBackup b",
        ] {
            assert_message(&status(&world), part);
        }
    }
    rebuilds_succeed(&world);
    rebuilt(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_that_gets_no_volume_accepts_another_storage_class() {
    let world = protected("Automatic").await;
    world.sim.volumes(VolumeBehaviour::Unbound);
    lose_volume(&world, 0);
    reports(&world, "VolumeNotBound").await;
    assert_message(&status(&world), "storage.storageClassName");
    change(
        &world,
        &json!({ "storage": { "storageClassName": "fixed" } }),
    );
    until(&world, "another claim", |_| {
        let claim = world.find(CLAIMS, CLAIM).unwrap_or_default();
        claim["spec"]["storageClassName"] == "fixed"
    })
    .await;
    world.sim.volumes(VolumeBehaviour::Online);
    rebuilt(&world).await;
    assert_eq!(condition(&status(&world), "SpecAccepted")["status"], "True");
}

#[tokio::test(start_paused = true)]
async fn the_failed_rebuild_of_a_recovery_names_one_command_and_not_the_failed_one() {
    let world = protected("OnRequest").await;
    restores_end(
        &world.sim,
        Behaviour::EndsWith(4, "choose a state".to_owned()),
    );
    lose_volume(&world, 0);
    until_reason(&world, "VolumeLost").await;
    world.annotate(CLUSTERS, "x", "rivven.io/rebuild", Some("latest"));
    let record = json!({ "cluster": world.uid(CLUSTERS, "x"), "switched": true });
    world.annotate(
        CLUSTERS,
        "x",
        "rivven.io/recovery",
        Some(&record.to_string()),
    );
    until_reason(&world, "RestoreFailed").await;
    let message = status(&world)["message"].to_string();
    assert_eq!(message.matches("kubectl rivven").count(), 1, "{message}");
    assert!(
        message.contains("kubectl rivven recover x -n default")
            && !message.contains("--from-backup")
    );
}
